// SPDX-License-Identifier: Apache-2.0
// What an address space is registered for with membarrier(2). That can be asked since Linux 6.3 (include/uapi/linux/
// membarrier.h), which Debian 12's headers do not know.
#pragma once

#include <array>

#include "lib/base/types.h"

namespace omig::abi {

// Global, private, and private with serialised cores or with restarted sequences; each the command that registers.
inline constexpr u32 kRegisterGlobal = 4;
inline constexpr std::array<u32, 4> kRegistrations = {kRegisterGlobal, 16, 64, 256};

// What to ask, in this order: what is registered (6.3), and the private barriers themselves, which older kernels refuse
// to those that are not registered.
inline constexpr std::array<u32, 4> kBarrierQuestions = {512, 8, 32, 128};

// The global barrier refuses nobody, so on an older kernel only the caller can rule that registration out.
constexpr u32 registrations_from(const std::array<i64, 4>& answers, bool may_be_global = true) {
  if (answers[0] >= 0) return static_cast<u32>(answers[0]);
  u32 registered = may_be_global ? kRegisterGlobal : 0;
  for (size_t i = 1; i < answers.size(); ++i)
    if (answers[i] == 0) registered |= kRegistrations[i];
  return registered;
}

}  // namespace omig::abi
