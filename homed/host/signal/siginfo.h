// SPDX-License-Identifier: Apache-2.0
// The kernel lets others send only some kinds of siginfo, and in every layout with a pid and a uid it replaces them
// when the sender is in another namespace. SI_SIGIO's layout has neither. So signals are queued under that code, with
// the true one in the padding behind si_code, which the kernel copies; the tracer decodes them (signals.md R0).
#pragma once

#include <csignal>
#include <utility>

#include "lib/base/types.h"

namespace omig::host {

namespace carrier {
inline constexpr int kCode = SI_SIGIO;
// The padding holds the true code XOR kMask, so that a siginfo which is not encoded has none. The two codes that would
// be mistaken are positive and far from any that a kernel uses.
inline constexpr int kMask = 0x4D0D0000;
inline constexpr int kInternal = 1;
}  // namespace carrier

inline siginfo_t encode_siginfo(siginfo_t info) {
  info.__pad0 = std::exchange(info.si_code, carrier::kCode) ^ carrier::kMask;
  return info;
}

// Returns true if it was encoded.
inline bool decode_siginfo(siginfo_t* info) {
  if (info->si_code != carrier::kCode || info->__pad0 == 0 || info->__pad0 == carrier::kInternal) return false;
  info->si_code = std::exchange(info->__pad0, 0) ^ carrier::kMask;
  return true;
}

// The host sends such a signal for its effect. The program must not see it.
inline siginfo_t internal_siginfo(int signal) {
  siginfo_t info{};
  info.si_signo = signal;
  info.si_code = carrier::kCode;
  info.__pad0 = carrier::kInternal;
  return info;
}

inline bool is_internal(const siginfo_t& info) {
  return info.si_code == carrier::kCode && info.__pad0 == carrier::kInternal;
}

}  // namespace omig::host
