// SPDX-License-Identifier: Apache-2.0
// Reads from a pipe that no other process reads, answered from a copy of its first bytes (files/pipe_input.h).
#pragma once

#include "homed/host/syscall/cached_calls.h"

namespace omig::host::cached {

// Returns true if the guest streams from this pipe, and could have a copy if it were its only reader.
bool wants_pipe_copy(const Guest& guest, const OpenFile& file);

// One copy, from before it is asked for until it has come. The deputy writes into this object.
class PipeCopy {
 public:
  PipeCopy(const Request& request, const DescriptorTable::Locked& pipe, std::vector<DeputyCall>* calls);
  // `knowledge` is the guest's once it has had these results.
  void finish(std::span<const long> results, u64 knowledge);

 private:
  DescriptorTable& table_;
  const FilePtr pipe_;
  const std::optional<u64> reads_before_;
  const size_t index_;
  std::string bytes_;
};

Verdict read_pipe(Request& request, DescriptorTable::Locked pipe);

}  // namespace omig::host::cached
