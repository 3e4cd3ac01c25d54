// SPDX-License-Identifier: Apache-2.0
// All that lets the host answer one guest's calls without home (docs/internals/cache.md).
#pragma once

#include "homed/host/files/deferred_opens.h"
#include "homed/host/files/descriptor_table.h"
#include "homed/host/files/free_numbers.h"
#include "homed/host/files/name_cache.h"
#include "homed/host/files/new_file.h"
#include "homed/host/files/posted_writes.h"

namespace omig::host {

struct GuestCache {
  // A child of vfork shares its parent's `news`, because it can tell its parent things without home.
  GuestCache(NameCache* shared_names, HomeTid pid, const Token& token, std::shared_ptr<News> news,
             const StartWorker& start)
      : names(shared_names),
        member(pid, token, std::move(news)),
        opens(start),
        writes(start, member.news, [this] { return opens.settle(); }) {}

  bool is_on() const { return names != nullptr; }
  News& news() const { return *member.news; }
  // Returns true if home has done all that the guest takes for done, so that the deputy's link is free.
  bool is_flushed() const { return writes.is_drained() && opens.is_settled(); }
  void flush() {
    writes.drain();
    if (!opens.is_settled()) opens.settle();
  }
  // Leaves home with all that the guest has done to its descriptors, as a fork or a move needs it.
  void settle(Deputy& home) {
    flush();
    new_file.forget();
    descriptors.release_all(&home);
  }
  // Waits until home has done all that the guest has written, for what does not follow on the deputy's link.
  void await_writes() {
    writes.drain();
    const DeferredOpens::LinkLock link = opens.lock_link();
    new_file.confirm();
  }
  void take_reply(const wire::Reply& reply) {
    if (new_file.take_reply(reply)) news().note();
  }

  NameCache* const names;  // It is null if caching is off.
  NameMember member;
  DescriptorTable descriptors;
  FreeNumbers numbers;
  DeferredOpens opens;
  PostedWrites writes;
  NewFile new_file;
  std::atomic<i32> umask = -1;  // It is negative while it is not known.
};

}  // namespace omig::host
