// SPDX-License-Identifier: Apache-2.0
#include "homed/host/ptrace/thread_slot.h"

#include "homed/host/ptrace/proc.h"
#include "homed/host/ptrace/timed_wait.h"
#include "homed/host/ptrace/trace.h"
#include "lib/base/clocks.h"
#include "lib/image/sigframe.h"
#include "preload/engine/head.h"

namespace omig::host {

bool write_slot(pid_t pid, u32 slot, image::Thread thread) {
  const u64 at = slot_address(slot);
  Rest rest{};
  wait_for_the_rest(&thread, monotonic_ns(), at + kSlotRest, &rest);
  SlotBlock block{};
  block.tid = thread.tid;
  block.in_use = 1;
  block.rseq = thread.rseq;
  block.rseq_bytes = thread.rseq_bytes;
  block.rseq_signature = thread.rseq_signature;
  block.robust_list = thread.robust_list;
  block.robust_bytes = thread.robust_bytes;
  block.cut_short = thread.cut_short;
  block.done_bytes = thread.done_bytes;
  block.link_fd = -1;
  block.slot = slot;
  const std::vector<u8> frame = make_signal_frame(thread, at + kSlotFrame);
  return frame.size() <= kFrameMaxBytes && write_memory(pid, at, &block, sizeof block) &&
         write_memory(pid, at + kSlotRest, &rest, sizeof rest) &&
         write_memory(pid, at + kSlotFrame, frame.data(), frame.size());
}

}  // namespace omig::host
