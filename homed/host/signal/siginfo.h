// SPDX-License-Identifier: Apache-2.0
// The kernel lets others send only some kinds of siginfo, and in every layout with a pid and a uid it replaces them
// when the sender is in another namespace. SI_SIGIO's layout has neither. So signals are queued under that code, with
// the true one in si_errno, which no signal that we carry uses; the tracer decodes them on delivery (SIGNALS.md R0).
#pragma once

#include <csignal>

#include "lib/base/types.h"

namespace omig::host {

namespace carrier {
inline constexpr int kCode = SI_SIGIO;
inline constexpr u32 kTag = 0x4D0D0000, kTagMask = 0xffff0000;
inline constexpr int kCodeShift = 0x8000;
inline constexpr int kInternal = 0x4D0E0000;
}  // namespace carrier

inline siginfo_t encode_siginfo(siginfo_t info) {
  info.si_errno = static_cast<int>(carrier::kTag | (static_cast<u32>(info.si_code + carrier::kCodeShift) & 0xffff));
  info.si_code = carrier::kCode;
  return info;
}

// Returns true if it was encoded.
inline bool decode_siginfo(siginfo_t* info) {
  const u32 carried = static_cast<u32>(info->si_errno);
  if (info->si_code != carrier::kCode || (carried & carrier::kTagMask) != carrier::kTag) return false;
  info->si_code = static_cast<int>(carried & 0xffff) - carrier::kCodeShift;
  info->si_errno = 0;
  return true;
}

// The host sends such a signal for its effect. The program must not see it.
inline siginfo_t internal_siginfo(int signal) {
  siginfo_t info{};
  info.si_signo = signal;
  info.si_code = carrier::kCode;
  info.si_errno = carrier::kInternal;
  return info;
}

inline bool is_internal(const siginfo_t& info) {
  return info.si_code == carrier::kCode && info.si_errno == carrier::kInternal;
}

}  // namespace omig::host
