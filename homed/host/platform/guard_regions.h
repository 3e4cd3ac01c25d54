// SPDX-License-Identifier: Apache-2.0
// Guard regions (MADV_GUARD_INSTALL) on a kernel that may lack them. glibc 2.42 puts one below each thread's stack, and
// uses a page without access where the kernel refuses. Only those guards may therefore be replaced by such pages.
#pragma once

#include "homed/host/memory/pages.h"
#include "homed/host/store/files.h"
#include "lib/base/error.h"
#include "preload/engine/head.h"

namespace omig::host {

// The guest is stopped, and has all its pages.
Expected<> install_guards(pid_t guest, const EngineHead& engine, std::span<const image::Vma> vmas, const Ranges& guards,
                          const std::string& node);

// Shared memory that travels would lose a guard, and the bytes behind it.
bool may_touch_shared_mapping(pid_t tid, u64 start, u64 bytes);

// The thread waits in a call of madvise. Returns true if glibc has called that function, and not the program.
bool is_glibcs_own_madvise(pid_t tid, const FileCatalogue& files);

}  // namespace omig::host
