// SPDX-License-Identifier: Apache-2.0
// Reads that jump about in a file which the guest is writing (files/output_block.h).
#pragma once

#include "homed/host/syscall/cached_calls.h"

namespace omig::host::cached {

bool reads_own_output(const Request& request, const OpenFile& file, const Contents::Range& range);
// Returns the range's bytes up to the file's end, or nothing if that takes a worker or has failed.
std::optional<std::string> read_own_output(Request& request, DescriptorTable::Locked file,
                                           const Contents::Range& range);

}  // namespace omig::host::cached
