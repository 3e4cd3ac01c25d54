// SPDX-License-Identifier: Apache-2.0
// The host's side of a guest's delegation area (docs/internals/delegation.md). The guest can write all of it, so only
// one word is ever read back. Any thread may use this class.
#pragma once

#include <sys/stat.h>

#include <memory>
#include <mutex>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "homed/host/files/delegation_window.h"
#include "lib/abi/delegation.h"
#include "lib/os/fd.h"

namespace omig::host {

class Delegation {
 public:
  struct Grant {
    HomeFd fd;
    DelegationWindow::Source source;
    u64 pieces_at = 0;
    std::vector<std::string_view> pieces;  // These bytes of the file are added to those that the window has.
    struct stat status{};
    bool may_seek = false, is_whole = false;
    u64 knowledge = 0;  // The guest had this before the file was looked up (news.h).
  };
  struct Directory {
    direct::SearchedDirectory searched{};
    std::string entries;  // They are as in the area.
  };
  struct Use {
    u64 offset = 0;
    bool is_used = false, is_closed = false;
  };

  // Returns null if there is no memory. The guest is to map `memory`.
  static std::shared_ptr<Delegation> create(Fd* memory);
  explicit Delegation(direct::DelegationArea* area);
  ~Delegation();

  // Returns how many bytes are worth copying for reads of that size behind one at `at`, or 0 if the guest leaves its
  // grants unused.
  u64 room_for(const DelegationWindow::Source& source, u64 at, u64 call_bytes);
  bool has_bytes(const DelegationWindow::Source& source, u64 at, u64 bytes);
  // The last one must have been taken back. These three return false if the guest has learned more meanwhile.
  bool grant(const Grant& grant, u64 offset);
  bool grant_name(std::string_view path, const struct stat& status, u64 knowledge);
  bool grant_directories(std::span<const Directory* const> directories, u64 knowledge);
  bool has_directories();

  Use use();
  Use take_back();
  // These two leave the use for take_back().
  void revoke_file();
  void revoke_before(u64 knowledge);
  void revoke_directories();
  void revoke_names();  // This includes directories.

 private:
  u64 invalidate_file();
  Use use_in(u64 state) const;

  std::mutex mutex_;  // Protects the following fields, and what the host writes to the area.
  direct::DelegationArea& area_;
  DelegationWindow window_;
  u32 serial_ = 0;
  u64 least_knowledge_ = 0;
  u64 base_ = 0;
  bool is_whole_ = false, has_directories_ = false;
  u32 unused_grants_ = 0, calls_to_skip_ = 0;
  size_t names_ = 0;  // So many have been granted since the last were revoked.
};

}  // namespace omig::host
