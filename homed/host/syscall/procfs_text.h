// SPDX-License-Identifier: Apache-2.0
// How a guest's files of /proc are composed (procfs.cpp). What comes from home may be any bytes: a program decides
// what its deputy finds under such a name.
#pragma once

#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "lib/image/usage.h"

namespace omig::host {

// A list of mappings (maps, smaps) without what is the engine's.
std::string without_engine(const std::string& text);
// Home's text, with what the guest's says of memory, threads and signals. `peak_kib` is from earlier visits.
std::string merge_status(const std::string& home, const std::string& guest, u64 peak_kib = 0);
// The same of stat. `own`: all its CPU time; `children`: what they have used away from home. The faults are
// added to home's.
std::string merge_stat(const std::string& home, const std::string& guest, const image::CpuTime& own,
                       const image::CpuTime& children, const image::MemoryUse& own_faults = {},
                       const image::MemoryUse& childrens_faults = {});
// The entries of a getdents64 buffer that `ours` does not name.
std::vector<u8> without(const std::vector<u8>& list, const std::function<bool(std::string_view)>& ours);

}  // namespace omig::host
