// SPDX-License-Identifier: Apache-2.0
// A forwarded call as the engine takes it apart: frame, relocations, outs. The engine's own source, with a scratch that
// is exactly as large as it says it needs, and with system calls that do nothing but return what the input says.
#include "tests/fuzz/fuzz.h"
// After fuzz.h: the engine's source has no includes of the C library.
#include "preload/engine/call.cpp"

namespace {

struct Input {
  omig::fuzz::Bytes bytes;
  omig::i64 ret;
};
Input* input;
const omig::fuzz::Goals goals{"output"};

}  // namespace

namespace omig::engine {

long recv_exact(SlotBlock&, void* to, u64 count) { return input->bytes.take(to, count) ? 0 : kClosed; }
long drain(SlotBlock&, u64) { return 0; }
bool take_directed(SlotBlock&) { return false; }
bool call_around_ours(const wire::Call&, i64*) { return false; }
u32 signals_before(SlotBlock&) { return 0; }
bool begin_effect(const wire::Call&) { return false; }
void end_effect(const SlotBlock&, const wire::Call&, i64, u32) {}
bool did_nothing(const wire::Call&, i64) { return false; }
void end_call(SlotBlock&, i64) {}
bool is_restarting() { return false; }
long free_memory_kib(Within) { return -ENOSYS; }
long begin_stage(u64) { return 0; }
long map_on_disk(u64, u64) { return -ENOSPC; }
bool is_past_image() { return false; }
bool is_plain(u64) { return false; }
void restore_slice(u64) {}
void hide_slice(u64) {}
SharedTableLock::SharedTableLock(const wire::Call&) : is_held_(false) {}
SharedTableLock::~SharedTableLock() = default;
ExclusiveTableLock::ExclusiveTableLock() = default;
ExclusiveTableLock::~ExclusiveTableLock() = default;
void await_table_users() {}
Guard guard_range() { return {}; }
// The target "frames" has these six, with a kernel that knows the memory.
long access_memory(SlotBlock&, const wire::Call&) { return -EFAULT; }
long register_robust_words(SlotBlock&, u64, u64) { return 0; }
long digest_file(SlotBlock&, const wire::Call&) { return 0; }
void describe(const wire::Call&, i64) {}
void reread(const SlotBlock&, const wire::Call&, u64) {}
void hold_abort_signal(SlotBlock&, const void*) {}
bool has_socket_timeout(u64, u64) { return false; }
long send_reply(SlotBlock&, u64, i64, u32, u32) { return 0; }

// What goes back is read by the kernel: every byte must be there.
long send_all(SlotBlock&, Vector* parts, u64 count) {
  u64 bytes = 0;
  volatile u8 sink = 0;
  for (u64 i = 0; i < count; ++i) {
    for (u64 at = 0; at < parts[i].bytes; ++at) sink = sink ^ static_cast<const u8*>(parts[i].base)[at];
    bytes += parts[i].bytes;
  }
  goals.reached("output", bytes > sizeof(wire::Frame) + sizeof(wire::Reply));
  wire::Frame frame;
  memcpy(&frame, parts[0].base, sizeof frame);
  CLAIM(frame.bytes + sizeof frame == bytes);
  return 0;
}

extern "C" {
const u8 omig_call_begin[1] = {}, omig_call_syscall[1] = {}, omig_call_notrun[1] = {};
void omig_restorer() {}
long omig_call(SlotBlock*, const u64*, long, u64, u32* not_run) {
  *not_run = static_cast<u32>(input->ret) & 1;
  return input->ret;
}
}

}  // namespace omig::engine

int LLVMFuzzerTestOneInput(const omig::u8* data, size_t size) {
  using namespace omig;
  static Input in{{nullptr, 0}, 0};  // outlives the call, as the pointer to it does
  in = {{data, size}, 0};
  input = &in;
  in.ret = in.bytes.take<i64>();
  wire::Call call;
  fuzz::Bytes ahead = in.bytes;
  if (!ahead.take(&call, sizeof call)) return 0;
  // Kernel calls that the engine makes by itself around this one (probing, SIGTTIN, SIGPIPE) are the kernel's business.
  if (call.flags != 0 || call.nr == wire::kReadFileCall) return 0;
  // These use the anchor, which only the target "frames" has.
  if (call.nr == wire::kBeginStageCall || (call.nr == __NR_rt_sigaction && call.args[0] == engine::kAbortSignal))
    return 0;
  const u64 needed = engine::layout_bytes(call);
  if (needed > (1 << 20)) return 0;
  std::vector<u8> scratch(needed);
  static SlotBlock block;
  block = {};
  block.scratch = reinterpret_cast<u64>(scratch.data());
  block.scratch_bytes = needed;
  const u64 rest = 8ull * call.relocs + 20ull * call.outs + call.in_bytes;
  engine::serve_call(block, {wire::Type::call, static_cast<u32>(sizeof call + rest), 1});
  return 0;
}
