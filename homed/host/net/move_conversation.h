// SPDX-License-Identifier: Apache-2.0
#pragma once

#include <functional>
#include <nlohmann/json.hpp>
#include <optional>
#include <string>
#include <vector>

#include "homed/host/memory/pages.h"
#include "homed/host/memory/segments.h"
#include "homed/host/memory/source.h"
#include "homed/host/net/messages.h"
#include "homed/host/ptrace/freeze.h"
#include "lib/link/conversation.h"

namespace omig::host {

// The conversation with the node it goes to, of a program that leaves home (depart.cpp) and of a guest that moves on
// (moves.cpp).
class MoveConversation {
 public:
  // Asks, and offers the files of `catalogue`; sends those that the target has not got and wants to keep; fills what
  // the target answered.
  bool open(const MoveTarget& to, const MoveRequest& request, FileCatalogue& catalogue,
            std::span<const image::Vma> vmas, std::vector<Preparation> preparations, std::string* reason);
  std::span<const Preparation> prepared() const { return prepared_; }
  // Large memory, while the process still runs; waits until the target has it in place and is prepared for the rest.
  // Always before ship().
  bool send_ahead(pid_t pid, WriteTracker tracker, u64 may_grow_bytes, std::string* reason, PageStatistics* statistics);
  // Ships a frozen process. `expect_ready`: until the target has it in place.
  bool ship(pid_t pid, const image::Image& image, const SegmentReader& segments, std::string* reason,
            PageStatistics* statistics);
  // Waits for the target's last word; once it is `decided` what has become of the process, not for long any more.
  bool wait_committed(std::string* reason, const std::function<bool()>& decided);
  // Before ship(): what was sent ahead may not be what it was.
  void distrust_marks() {
    if (ahead_) ahead_->distrust();
  }
  // Tells the target that the process has not left: no deputy will come, or come back.
  void call_off() { peer_.send({{"called_off", true}}); }

  std::array<u8, 4> address{};
  u16 port = 0;
  std::array<u8, wire::kTokenBytes> token{};
  std::string refusal_code;  // beside the reason, if it is the target's own

 private:
  bool answer(nlohmann::json* json, milliseconds timeout, std::string* reason);
  bool has_what_is_large(std::span<const image::File> files, std::span<const image::Vma> vmas,
                         std::string* reason) const;
  bool send_files(const nlohmann::json& list, std::span<const image::File> files, FileCatalogue& catalogue,
                  std::string* reason);
  bool send_run(u64 address, std::span<u8> bytes);
  Conversation peer_;
  std::string node_;
  std::vector<bool> files_there_;
  bool file_runs_ = false;  // it takes kRunFile
  std::vector<Preparation> prepared_;
  std::optional<PreCopy> ahead_;
};

}  // namespace omig::host
