// SPDX-License-Identifier: Apache-2.0
// All that lets the host answer one guest's calls without home (docs/internals/cache.md).
#pragma once

#include "homed/host/files/descriptor_table.h"
#include "homed/host/files/name_cache.h"
#include "homed/host/files/posted_writes.h"

namespace omig::host {

struct GuestCache {
  // A child of vfork shares its parent's `news`, because it can tell its parent things without home.
  GuestCache(NameCache* shared_names, HomeTid pid, const Token& token, std::shared_ptr<News> news,
             PostedWrites::Start start)
      : names(shared_names), member(pid, token, std::move(news)), writes(std::move(start)) {}

  bool is_on() const { return names != nullptr; }
  News& news() const { return *member.news; }
  // Leaves home with all that the guest has done to its descriptors, as a fork or a move needs it.
  void settle(Deputy& home) {
    writes.drain();
    descriptors.release_all(&home);
  }

  NameCache* const names;  // It is null if caching is off.
  NameMember member;
  DescriptorTable descriptors;
  PostedWrites writes;
};

}  // namespace omig::host
