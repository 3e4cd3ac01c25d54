// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/output_reads.h"

#include <sys/syscall.h>

#include "homed/host/memory/page_digests.h"

namespace omig::host::cached {
namespace {

constexpr u32 kMostBlocks = wire::FileDigestRequest::kMostBlocks;

// Makes this block the file's first. Its answer is news, so home also compares the others, and does that after the read
// in case the new block tells of a change to them. The lock is released meanwhile.
bool fetch_block(Request& request, DescriptorTable::Locked& file, OutputBlock block) {
  thread_local PageDigests digests;
  std::vector<OutputBlock>& blocks = file->output_blocks;
  wire::FileDigestRequest compared{.fd = static_cast<u32>(request.args[0])};
  std::ranges::copy(digests.key(), compared.key);
  for (const OutputBlock& other : blocks)
    if (other.is_reused && other.start != block.start) compared.offsets[compared.blocks++] = other.start;
  file.lock.unlock();

  std::vector<u8> bytes(OutputBlock::kBytes), room(OutputBlock::kBytes);
  std::array<wire::PageDigest, kMostBlocks> found{};
  std::vector<DeputyCall> calls{{SYS_pread64, {compared.fd, Argument::out_up_to(bytes), bytes.size(), block.start}}};
  if (compared.blocks != 0 && request.guest().deputy.can(wire::kAbleToDigestFiles))
    calls.push_back(
        {wire::kDigestFileCall,
         {Argument::in(bytes_of(compared)), Argument::out(writable_bytes_of(&found)), Argument::out_up_to(room)}});
  News& news = request.guest().cache.news();
  const Observation asked = news.ask();
  u64 ticket = 0;
  const long got = ask_deputy(request, calls, &ticket)[0];
  if (got < 0) return false;
  news.note(ticket);
  block.seen = asked.answered(1);
  block.bytes.assign(reinterpret_cast<const char*>(bytes.data()), got);

  file.lock.lock();
  for (u32 i = 0; i < compared.blocks; ++i)
    if (const auto other = std::ranges::find(blocks, compared.offsets[i], &OutputBlock::start);
        other != blocks.end() &&
        found.at(i) == digests.of(Argument::text(other->bytes).input.first(other->bytes.size())))
      other->seen = block.seen;
  std::erase_if(blocks, [&](const OutputBlock& other) { return other.start == block.start; });
  if (blocks.size() == kMostBlocks) blocks.pop_back();
  blocks.insert(blocks.begin(), std::move(block));
  return true;
}

}  // namespace

// A long pass is better served by reading ahead.
bool reads_own_output(const Request& request, const OpenFile& file, const Contents::Range& range) {
  return request.row.nr == SYS_read && file.last_batch != 0 &&
         range.at % OutputBlock::kBytes + range.bytes <= OutputBlock::kBytes &&
         (range.at != file.read_up_to || file.sequential_bytes < OutputBlock::kBytes);
}

std::optional<std::string> read_own_output(Request& request, DescriptorTable::Locked file,
                                           const Contents::Range& range) {
  std::vector<OutputBlock>& blocks = file->output_blocks;
  const u64 within = range.at % OutputBlock::kBytes;
  const auto known = std::ranges::find(blocks, range.at - within, &OutputBlock::start);
  if (known != blocks.end() && still_holds(request, file, known->seen)) {
    known->is_reused = true;
    std::rotate(blocks.begin(), known, known + 1);
  } else if (!request.may_block ||
             !fetch_block(request, file, {.start = range.at - within, .is_reused = known != blocks.end()})) {
    return std::nullopt;
  }
  const std::string& bytes = blocks.front().bytes;
  return bytes.substr(std::min(within, bytes.size()), range.bytes);
}

}  // namespace omig::host::cached
