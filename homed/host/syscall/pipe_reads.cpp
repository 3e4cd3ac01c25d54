// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/pipe_reads.h"

#include <sys/syscall.h>

namespace omig::host::cached {

// A protected guest could not read the same bytes again.
bool wants_pipe_copy(const Guest& guest, const OpenFile& file) {
  return file.type == FileType::pipe && file.is_read_only() && file.pipe_input.is_streaming() &&
         guest.deputy.can(wire::kAbleToPeek) && !guest.protection.is_exact;
}

PipeCopy::PipeCopy(const Request& request, const DescriptorTable::Locked& pipe, std::vector<DeputyCall>* calls)
    : table_(table_of(request)),
      pipe_(pipe.file),
      reads_before_(table_.clear_pipe_input(pipe)),
      index_(calls->size()),
      bytes_(pipe->pipe_input.begin_copy(), '\0') {
  const Argument buffer = Argument::out_up_to({reinterpret_cast<u8*>(bytes_.data()), bytes_.size()});
  calls->push_back({wire::kPeekPipeCall, {pipe->numbers.front(), buffer, bytes_.size()}});
}

void PipeCopy::finish(std::span<const long> results, u64 knowledge) {
  const auto pipe = table_.lock(pipe_);
  if (results[index_] <= 0 || !reads_before_ || table_.clear_pipe_input(pipe) != reads_before_) return;
  bytes_.resize(results[index_]);
  ++pipe->uses;  // Another thread may be handing out bytes of the last copy.
  pipe->pipe_input.set(std::move(bytes_), knowledge);
}

// Home executes every read that is short, waits or fails.
Verdict read_pipe(Request& request, DescriptorTable::Locked pipe) {
  const u64 wanted = request.args[2];
  PipeInput& input = pipe->pipe_input;
  if (request.row.nr != SYS_read || wanted == 0 || wanted > PipeInput::kLargestRead || pipe->sharing != Sharing::idle ||
      pipe->calls_at_home != 0 || !wants_pipe_copy(request.guest(), *pipe.file))
    return Verdict::forward();
  pipe->expect_description();
  if (!input.has(wanted, request.knowledge)) {
    if (!request.may_block) return Verdict::needs_worker();
    pipe.lock.unlock();
    describe(request, pipe.file, true);
    pipe.lock.lock();
  }
  if (!input.has(wanted, request.knowledge)) {
    input.note_miss();
    return Verdict::forward();
  }
  const std::string bytes = input.next(wanted);
  const u64 uses = pipe->uses;
  pipe.lock.unlock();
  if (!request.memory.write(GuestAddr{request.args[1]}, bytes.data(), wanted)) return Verdict::forward();
  pipe.lock.lock();
  if (pipe->uses != uses || !input.has(wanted, request.knowledge)) return Verdict::forward();
  table_of(request).post_pipe_read(pipe, wanted);
  request.guest().call_bytes += wanted;
  return Verdict::answer(static_cast<i64>(wanted));
}

}  // namespace omig::host::cached
