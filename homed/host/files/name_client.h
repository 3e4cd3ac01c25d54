// SPDX-License-Identifier: Apache-2.0
// One guest as a user of the host's tree: its membership in the session, its working directory and its lookups. Any
// thread may use this class.
#pragma once

#include "homed/host/files/confirmations.h"
#include "homed/host/files/prefetch.h"
#include "homed/host/net/deputy.h"

namespace omig::host {

struct Lookup {
  std::optional<NameRef> start;  // Without it, a relative path starts at the working directory.
  std::string_view path;
  bool follows = true;
  Need need = Need::nothing;
};

// A working directory as a walk has found it. The cache's lock protects its nodes.
struct WorkingDirectory {
  NameRef node;
  std::vector<NodePtr> detours;

  // Home may have gone another way if a detour has changed, and no event tells of another client's change.
  bool is_in_doubt() const {
    return std::ranges::any_of(detours, [](auto& each) { return each->is_dropped || each->attributes.is_shared != 0; });
  }
};

// The call by which a deputy sends the sync signal. Its arguments point into this object.
struct SyncCall {
  u64 ticket = 0;
  i32 server_pid = 0, server_tid = 0;
  siginfo_t info{};

  std::vector<Argument> arguments() const {
    return {server_pid, server_tid, kSyncSignal, Argument::in(bytes_of(info))};
  }
};

class NameClient {
 public:
  // `cache` is null if caching is off.
  NameClient(NameCache* cache, HomeTid pid, const Token& token, News& news, Prefetcher& prefetcher)
      : cache_(cache), pid_(pid), token_(token), news_(news), prefetcher_(prefetcher) {
    if (cache_ != nullptr) cache_->add_guest();
  }
  NameClient(const NameClient&) = delete;
  NameClient& operator=(const NameClient&) = delete;
  ~NameClient() {
    if (cache_ != nullptr) cache_->remove_guest();
  }

  // A `miss` means that the server has to be waited for. With `may_block` it means that the guest has to join first.
  Walk look_up(const Lookup& lookup, bool may_block);
  // Returns entries of a directory that was just looked up, in the form that a delegation area has.
  std::string plain_entries(const NameNode& directory);
  u64 invalidations() const { return cache_->invalidations(); }
  bool may_join() const;
  std::optional<Membership> membership() const;
  // The guest may have set its RLIMIT_FSIZE to this.
  void lower_size_limit(u64 bytes);
  // Returns the server's items for this guest, of which the first is `joined`, or none.
  NameMessage join(NameRequest::Join mode);
  // A child uses the tree as its parent does, and joins before it asks anything.
  void inherit(const NameClient& parent);
  // The guest gets no more answers from the tree.
  void exclude(const char* reason) { exclusion_ = reason; }
  bool is_excluded() const { return cache_ == nullptr || exclusion_ != nullptr; }
  // Landlock may forbid it to open any file, so home has to decide (homed/host/fileserver/confinement.h).
  void confine() { is_confined_ = true; }
  bool is_confined() const { return is_confined_; }
  // Returns an empty text if the guest can use the tree.
  std::string why_off() const;
  // Home may be in either directory while the result lives, so relative paths are left to it.
  std::shared_ptr<void> begin_cwd_change();
  // Its next lookup finds out where it is, unless the new directory is known.
  void note_new_cwd(WorkingDirectory directory);
  // Returns nothing unless the guest is likely to use the tree after its next reply.
  std::optional<SyncCall> sync_call();

 private:
  bool is_member() const { return session_ != 0 && session_ == cache_->session(); }
  void ask(NameCache::Lock& lock, const Walk& miss, Need need, NameMessage questions);

  NameCache* const cache_;
  const HomeTid pid_;
  const Token token_;
  News& news_;
  Prefetcher& prefetcher_;
  std::atomic<const char*> exclusion_ = nullptr;
  std::atomic<bool> is_confined_ = false;
  std::atomic<int> syncs_left_ = 0;

  // The cache's lock protects the following fields.
  u64 session_ = 0;  // It has asked to join this one.
  std::string refusal_;
  bool is_inherited_ = false;
  Membership membership_;
  std::optional<WorkingDirectory> cwd_;  // There is none if the tree cannot have it.
  u64 cwd_changes_ = 0;
  std::weak_ptr<void> cwd_change_;
  Confirmations confirmations_;
};

}  // namespace omig::host
