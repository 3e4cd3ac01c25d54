// SPDX-License-Identifier: Apache-2.0
// Parts of seccomp filters that notify the host when a call's argument may point into given ranges. They are coarse,
// and the host looks closer.
#pragma once

#include <linux/filter.h>
#include <linux/seccomp.h>

#include <array>
#include <cstddef>
#include <vector>

#include "lib/base/types.h"

namespace omig::host {

namespace bpf {

inline sock_filter statement(u16 code, u32 value = 0) { return {code, 0, 0, value}; }
inline sock_filter jump(u16 test, u32 value, size_t if_true, size_t if_false) {
  return {static_cast<u16>(BPF_JMP | test | BPF_K), static_cast<u8>(if_true), static_cast<u8>(if_false), value};
}
inline sock_filter load_word(size_t offset) { return statement(BPF_LD | BPF_W | BPF_ABS, static_cast<u32>(offset)); }
inline sock_filter load_number() { return load_word(offsetof(seccomp_data, nr)); }
inline sock_filter notify_host() { return statement(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF); }
inline size_t offset_of_argument(u32 index) { return offsetof(seccomp_data, args) + index * sizeof(u64); }
// Returns the start of a filter. It leaves the call's number in the accumulator.
std::vector<sock_filter> prologue();

}  // namespace bpf

// What an argument of a call, which the guest's kernel would execute, points to.
struct PointerArgument {
  u32 nr = 0;
  u32 address = 0;  // This is the index of the argument.
  u32 length = 0;   // So is this. It is 0 for a small structure.
};

class AddressFilter {
 public:
  void add(u64 start, u64 end);
  // Closes the smallest gaps until a filter can hold the ranges. They must have been added in ascending order.
  void coarsen();

  bool is_empty() const { return spans_.empty(); }
  // The instructions expect the call's number in the accumulator, and fall through with it.
  void append_check(const PointerArgument& pointer, std::vector<sock_filter>* program) const;
  // Returns true if those instructions notify the host of a call with these arguments.
  bool traps(const PointerArgument& pointer, const std::array<u64, 6>& args) const;

 private:
  // Classic BPF computes with 32 bits, so addresses are counted in units of 64 KiB.
  struct Span {
    u32 first = 0, last = 0;
  };

  std::vector<Span> spans_;
};

}  // namespace omig::host
