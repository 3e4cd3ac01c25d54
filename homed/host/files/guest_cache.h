// SPDX-License-Identifier: Apache-2.0
// The file layer of one guest (docs/internals/cache.md). Any thread may use this class.
#pragma once

#include "homed/host/files/contents.h"
#include "homed/host/files/descriptor_table.h"
#include "homed/host/files/held_alarm.h"
#include "homed/host/files/idle_probes.h"
#include "homed/host/files/kernel_settings.h"
#include "homed/host/files/name_client.h"
#include "homed/host/files/number_locks.h"
#include "homed/host/files/quota_free_mounts.h"
#include "homed/host/files/search_path.h"
#include "homed/process/named_files.h"

namespace omig::host {

class GuestCache {
 public:
  struct Options {
    NameCache* shared = nullptr;  // It is null if caching is off.
    HomeTid pid;
    Token token{};
    std::string store, node;
    u64 first_seq = 0;
    std::shared_ptr<News> news;  // A child of vfork has its parent's, because it can tell it things without home.
    std::vector<u64> quota_free_devices;
    u32 user = 0;
  };

  GuestCache(const Options& options, Outbox::Transport transport)
      : shared(options.shared),
        shared_news(options.news),
        prefetcher(shared, options.pid, options.store),
        names(shared, options.pid, options.token, news(), prefetcher),
        contents(shared, options.pid, options.store, options.node, prefetcher),
        quota_free(options.quota_free_devices, options.user),
        outbox(options.first_seq, std::move(transport)) {}

  bool is_on() const { return shared != nullptr; }
  News& news() const { return *shared_news; }
  // Sends all that the guest takes for done. Returns what the fence before a thread's next frame waits for, or 0.
  u64 flush(bool may_block) {
    descriptors.publish_all();
    alarm.publish();
    return outbox.flush(may_block);
  }
  // Waits until home has done it, for what does not go through the deputy.
  void drain() { outbox.await(flush(true)); }
  // A parent in vfork learns of its child's end without home, and shares its news.
  void drain_for_parent() {
    drain();
    if (outbox.has_posted_writes()) news().note();
  }

  // The outcome is `miss` only without `may_block`.
  Walk look_up(const Lookup& lookup, bool may_block) {
    for (int tries = 0; tries < 3; ++tries) {
      Walk walk = names.look_up(lookup, may_block);
      // A file on NFS is stable even while it has a writer, and the tree knows nothing of posted writes.
      if (walk.attributes.is_shared != 0 && descriptors.has_posted_to(walk.attributes.status.stx_ino)) return {};
      if (walk.outcome != Walk::Outcome::miss || !may_block) return walk;
      join(NameRequest::Join::yes);
    }
    return {};
  }
  // Has the file server look at the process, which also completes the table.
  void join(NameRequest::Join mode) {
    const u64 version = descriptors.version();
    ++joins;
    drain();
    const NameMessage items = names.join(mode);
    if (!items.empty()) descriptors.adopt(version, items.front().as<Membership>().value_or(Membership()), items);
  }

  // An upgrade of the system's packages must not slow all later programs.
  void note_contention(const std::string& path) {
    if (!path.empty() && !is_installed_file(path)) shared->contended().add_parent_of(path);
  }

  NameCache* const shared;
  const std::shared_ptr<News> shared_news;
  Prefetcher prefetcher;
  NameClient names;
  Contents contents;
  QuotaFreeMounts quota_free;
  KernelSettings kernel_settings;
  Outbox outbox;
  DescriptorTable descriptors{outbox, [this](const std::string& path) { note_contention(path); }};
  HeldAlarm alarm{outbox};
  IdleProbes probes;
  struct NullOpen {
    FileFacts facts;
    Observation seen;
  };
  std::map<u32, NullOpen> null_opens;  // These are by their flags. The lock of the descriptor table protects them.
  NumberLocks number_locks;
  SearchPath search_path{names, descriptors};
  std::atomic<u64> joins = 0;  // So many have begun.
  // So many calls have gone home that a join might have saved, and the next join is due at that count.
  std::atomic<u64> avoidable_calls = 0, join_due_at = 2;
  std::atomic<u64> avoidable_probes = 0, probes_join_due_at = 2;
  // The same for trapped calls that a delegation area might have saved.
  std::atomic<u64> delegable_calls = 0, delegation_due_at = 16;
  std::mutex umask_mutex;
  std::optional<u32> umask;
  std::atomic<u64> unfinished_directory = 0;  // The guest has left most of the listing of this inode unread.
};

}  // namespace omig::host
