// SPDX-License-Identifier: Apache-2.0
#include "preload/engine/slice.h"

#include "lib/abi/sched_attr.h"
#include "preload/engine/state.h"

namespace omig::engine {
namespace {

SchedAttr attributes_of(u64 tid) {
  SchedAttr attributes;
  sys(__NR_sched_getattr, tid, addr(&attributes), sizeof attributes, 0);
  return attributes;
}

void set_attributes(u64 tid, const SchedAttr& attributes) { sys(__NR_sched_setattr, tid, addr(&attributes), 0); }

u32 default_slice_ns() { return load(&state().default_slice_ns); }

}  // namespace

void shorten_slice() {
  // A filter that the program has inherited may kill it for these calls.
  constexpr u64 kGetSeccomp = 21;
  if (sys(__NR_prctl, kGetSeccomp) != 0) return;
  const SchedAttr before = attributes_of(0);
  if (before.policy != 0 || before.slice_ns == 0) return;
  // Only a reset shows what the default is.
  set_attributes(0, before.with_slice(0));
  const SchedAttr usual = attributes_of(0);
  __atomic_store_n(&state().default_slice_ns, static_cast<u32>(usual.slice_ns), __ATOMIC_RELEASE);
  set_attributes(0, usual.with_slice(before.slice_ns == usual.slice_ns ? kShortSlice_ns : before.slice_ns));
}

void restore_slice(u64 tid) {
  if (default_slice_ns() == 0) return;
  const SchedAttr now = attributes_of(tid);
  if (now.slice_ns == kShortSlice_ns) set_attributes(tid, now.with_slice(0));
}

void hide_slice(u64 attributes) {
  u64& slice_ns = reinterpret_cast<SchedAttr*>(attributes)->slice_ns;
  if (slice_ns == kShortSlice_ns && default_slice_ns() != 0) slice_ns = default_slice_ns();
}

}  // namespace omig::engine
