// SPDX-License-Identifier: Apache-2.0
// The calls that the visited kernel executes itself, and that not all supported kernels have. Every other call is
// executed at home anyway.
#pragma once

#include <array>
#include <optional>

#include "lib/base/types.h"

namespace omig::host {

// Nodes exchange these bits.
inline constexpr u32 kKernelFutex2 = 1;        // futex_wake, futex_wait and futex_requeue: Linux 6.7
inline constexpr u32 kKernelGuardRegions = 2;  // MADV_GUARD_INSTALL: 6.13
inline constexpr u32 kKernelDroppable = 4;     // MAP_DROPPABLE: 6.11
inline constexpr u32 kKernelMappingNames = 8;  // PR_SET_VMA: a choice of the kernel's configuration

inline constexpr u32 kSysFutexWake = 454, kSysFutexWait = 455, kSysFutexRequeue = 456;

// Each is tried once, with arguments that have no effect.
u32 own_kernel_abilities();

// Returns nothing if both kernels treat the call alike. Otherwise it must be given the result, or be executed at home
// if there is none.
struct UnlikeCall {
  std::optional<i64> result;
};
std::optional<UnlikeCall> unlike_call(u32 home_abilities, u32 abilities_here, u64 nr, const std::array<u64, 6>& args);

}  // namespace omig::host
