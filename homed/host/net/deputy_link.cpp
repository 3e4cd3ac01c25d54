// SPDX-License-Identifier: Apache-2.0
#include "homed/host/net/deputy_link.h"

#include <fmt/format.h>
#include <poll.h>
#include <sys/prctl.h>
#include <sys/syscall.h>

#include <cstring>

#include "homed/host/net/channel.h"
#include "homed/host/net/counters.h"
#include "lib/image/usage.h"
#include "lib/wire/access.h"

namespace omig::host {
namespace {

u32 aligned(size_t offset) { return static_cast<u32>((offset + 7) & ~size_t{7}); }

void set_seq(u8* frame, u64 seq) { std::memcpy(frame + offsetof(wire::Frame, seq), &seq, sizeof seq); }

// These calls of the host's own leave a checkpoint valid, although their rows do not say so. While home has one, the
// host's signals go only to the file server.
bool is_harmless(u32 nr, const std::array<u64, 6>& args) {
  switch (nr) {
    case wire::kReadFileCall:
    case wire::kDigestFileCall:
    case SYS_rt_tgsigqueueinfo: return true;
    case wire::kAccessCall:
      return wire::Access{args[0]} == wire::Access::gather || wire::Access{args[0]} == wire::Access::digest;
    case SYS_prctl: return args[0] == PR_SET_NAME;
    case SYS_waitid: return args[3] == image::kChildProbeFlags;
    default: return false;
  }
}

}  // namespace

// Inputs come first in the deputy's scratch memory, so that only they travel.
syscalls::Bytes encode_call(u32 nr, std::span<const Argument> arguments, u64 seq, u32 flags) {
  std::array<u64, 6> values{};
  std::vector<u8> input;
  std::vector<wire::Reloc> relocs;
  std::vector<wire::Out> outs;
  for (u32 i = 0; i < arguments.size(); ++i) {
    const Argument& argument = arguments[i];
    values.at(i) = argument.value;
    if (!argument.is_pointer || !argument.output.empty() || argument.room_bytes != 0) continue;
    const u32 at = aligned(input.size());
    input.resize(at);
    input.insert(input.end(), argument.input.begin(), argument.input.end());
    relocs.push_back({i, at});
    if (const auto& inner = argument.inner_pointer)
      relocs.push_back({wire::kRelocScratch | (at + inner->where), at + inner->target});
  }
  u32 scratch = aligned(input.size() + 1);  // An empty input still needs an address within it.
  for (u32 i = 0; i < arguments.size(); ++i) {
    const Argument& argument = arguments[i];
    flags |= argument.call_flags;
    const auto bytes = static_cast<u32>(argument.output.size() + argument.room_bytes);
    if (bytes == 0) continue;
    if (bytes >= kPageSize) scratch = page_up(scratch);  // Direct I/O needs that.
    relocs.push_back({i, scratch});
    if (argument.room_bytes == 0) outs.push_back({scratch, bytes, argument.counted_by_result ? 1U : 0U});
    scratch = aligned(scratch + bytes);
  }
  if (is_harmless(nr, values)) flags |= wire::kCallHarmless;
  if (nr == SYS_memfd_create) flags |= wire::kCallOpens;
  syscalls::Prepared prepared;
  syscalls::build_call(nr, values.data(), input, relocs, outs, scratch, &prepared);
  prepared.edit_call([&](wire::Call& call) { call.flags |= flags; });
  prepared.frame().seq = seq;
  return std::move(prepared.message);
}

bool decode_outputs(i64 result, std::span<const Argument> arguments, std::span<const u8> output) {
  if (result < 0) return true;
  for (const Argument& argument : arguments) {
    if (argument.output.empty()) continue;
    const u64 promised = argument.counted_by_result ? static_cast<u64>(result) : argument.output.size();
    u32 length = 0;
    if (promised > argument.output.size() || output.size() < sizeof length + promised) return false;
    std::memcpy(&length, output.data(), sizeof length);
    if (length != promised) return false;
    std::memcpy(argument.output.data(), output.data() + sizeof length, length);
    output = output.subspan(sizeof length + length);
  }
  return output.empty();
}

void DeputyLink::send_fence() {
  if (const u64 batch = owner_.flush_posts(); batch != 0) send_frame(link_, wire::kFence, batch, nullptr, 0);
}

long DeputyLink::execute(u32 nr, std::span<const Argument> arguments) {
  send_fence();
  note_wait(WaitReason::deputy);
  syscalls::Bytes frame = encode_call(nr, arguments);
  wire::Reply reply;
  std::vector<u8> output;
  do {
    const u64 seq = next_seq();  // Each attempt has its own, because an abort names the one that it means.
    set_seq(frame.data(), seq);
    if (!link_.send(frame.data(), frame.size()) || !receive_reply(link_, seq, &reply, &output)) {
      owner_.on_deputy_lost();
      return -EPIPE;
    }
    owner_.on_reply(reply);
  } while ((reply.flags & (wire::kReplyNotRun | wire::kReplyAborted)) != 0);
  if (decode_outputs(reply.ret, arguments, output)) return reply.ret;
  fmt::print(stderr, "omig-host: a deputy's answer to call {} is not what its result promises\n", nr);
  owner_.on_deputy_lost();
  return -EPIPE;
}

std::vector<long> DeputyLink::execute_all(std::span<const DeputyCall> calls) {
  constexpr size_t kMostAtOnce = 128;  // Their frames must fit into the sockets while nobody reads the replies.
  std::vector<long> results;
  while (results.size() < calls.size()) {
    const auto batch = calls.subspan(results.size(), std::min(kMostAtOnce, calls.size() - results.size()));
    std::ranges::copy(execute_batch(batch), std::back_inserter(results));
  }
  return results;
}

// A call that was not run is repeated behind the others.
std::vector<long> DeputyLink::execute_batch(std::span<const DeputyCall> calls) {
  note_wait(WaitReason::deputy);
  std::vector<syscalls::Bytes> frames;
  for (const auto& [nr, arguments, flags] : calls) frames.push_back(encode_call(nr, arguments, 0, flags));
  std::vector<long> results(calls.size(), -EPIPE);
  std::vector<size_t> not_run;
  std::vector<u8> output;
  const std::vector<u64> seqs = send_calls(frames);
  for (size_t i = 0; i < calls.size(); ++i) {
    wire::Reply reply;
    const bool has_come = receive_reply(link_, seqs[i], &reply, &output);
    if (has_come) owner_.on_reply(reply);
    if (has_come && (reply.flags & (wire::kReplyNotRun | wire::kReplyAborted)) != 0) {
      not_run.push_back(i);
    } else if (has_come && decode_outputs(reply.ret, calls[i].arguments, output)) {
      results[i] = reply.ret;
    } else {
      owner_.on_deputy_lost();
      return results;
    }
  }
  for (const size_t i : not_run) results[i] = execute(calls[i].nr, calls[i].arguments);
  return results;
}

void DeputyLink::post_all(std::span<const PlainCall> calls) {
  std::vector<syscalls::Bytes> frames;
  for (const auto& [nr, a] : calls) {
    const std::array<Argument, 6> arguments{a[0], a[1], a[2], a[3], a[4], a[5]};
    frames.push_back(encode_call(nr, arguments, 0, wire::kCallUnanswered));
  }
  has_posted_ = has_posted_ || !frames.empty();
  send_calls(frames);
}

void DeputyLink::post(u32 nr, std::initializer_list<Argument> arguments) {
  has_posted_ = true;
  const syscalls::Bytes frame = encode_call(nr, arguments, 0, wire::kCallUnanswered);
  send_calls({&frame, 1});
}

void DeputyLink::await_posted() {
  if (has_posted_.exchange(false)) call(SYS_getppid, {});
}

std::optional<wire::Reply> DeputyLink::request(wire::Type type, std::span<const u8> body) {
  send_fence();
  const u64 seq = next_seq();
  return send_frame(link_, type, seq, body.data(), body.size()) ? await_reply(seq) : std::nullopt;
}

bool DeputyLink::tell(wire::Type type, std::span<const u8> body) {
  send_fence();
  return send_frame(link_, type, next_seq(), body.data(), body.size());
}

void DeputyLink::await_end(milliseconds limit) {
  pollfd end{link_.get(), POLLRDHUP, 0};
  poll(&end, 1, static_cast<int>(limit.count()));
}

// A send that fails shows as a reply that does not come.
u64 DeputyLink::send(wire::Type type, std::span<const u8> body) {
  send_fence();
  const u64 seq = next_seq();
  send_frame(link_, type, seq, body.data(), body.size());
  return seq;
}

std::vector<u64> DeputyLink::send_calls(std::span<const syscalls::Bytes> calls) {
  send_fence();
  std::vector<u64> seqs;
  std::vector<u8> all;
  for (const syscalls::Bytes& call : calls) {
    all.insert(all.end(), call.begin(), call.end());
    set_seq(all.data() + all.size() - call.size(), seqs.emplace_back(next_seq()));
  }
  link_.send(all.data(), all.size());
  return seqs;
}

std::optional<wire::Reply> DeputyLink::await_reply(u64 seq) {
  wire::Reply reply;
  std::vector<u8> ignored;
  return receive_reply(link_, seq, &reply, &ignored) ? std::optional(reply) : std::nullopt;
}

}  // namespace omig::host
