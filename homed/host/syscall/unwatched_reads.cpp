// SPDX-License-Identifier: Apache-2.0
// Reads of a file that no watch covers. What the deputy reads ahead for them is only an observation.
#include <sys/syscall.h>

#include "homed/host/memory/page_digests.h"
#include "homed/host/syscall/buffers.h"
#include "homed/host/syscall/cached_calls.h"

namespace omig::host::cached {
namespace {

constexpr u32 kMostWindows = wire::FileDigestRequest::kMostBlocks;
constexpr u64 kRenewableBytes = wire::FileDigestRequest::kBlockBytes;

// stdio reads a file back whenever it seeks in one that it writes, and a linker does so for each piece of each section.
// That gets aligned windows, as does a merge of runs in a temporary file. A pass over the file gets growing ones.
ReadWindow choose_window(const Request& request, const OpenFile& file, const Contents::Range& range) {
  constexpr u64 kFirstBytes = 64 << 10;
  const bool moves = !offset_of_transfer(request);
  const u64 within = range.at % kRenewableBytes;
  if (file.last_batch != 0 && within + range.bytes <= kRenewableBytes &&
      (range.at != file.read_up_to || file.sequential_bytes < kRenewableBytes))
    return {range.at - within, kRenewableBytes};
  u64 ahead = kFirstBytes;
  if (!file.windows.empty()) {
    const u64 used = range.at - file.windows.front().start;
    const u64 after_jump = moves ? 0 : std::min(4 * range.bytes, kFirstBytes);
    ahead = used <= file.windows.front().bytes.size() ? std::min(2 * used, kMostReadOnLoop) : after_jump;
  }
  return {range.at, std::max(range.bytes, ahead)};
}

// Makes this window the file's first. Its answer is news, so in a file that the guest writes home also compares the
// others, and does that after the read in case the new window tells of a change to them.
bool fetch(Request& request, DescriptorTable::Locked& file, ReadWindow window) {
  thread_local PageDigests digests;
  std::vector<ReadWindow>& windows = file->windows;
  const auto is_superseded = [&](const ReadWindow& other) {
    return file->last_batch == 0 || other.length != kRenewableBytes || other.start == window.start;
  };
  wire::FileDigestRequest compared{.fd = static_cast<u32>(request.args[0])};
  std::ranges::copy(digests.key(), compared.key);
  for (const ReadWindow& other : windows)
    if (other.is_reused && !is_superseded(other) && request.guest().deputy.can(wire::kAbleToDigestFiles))
      compared.offsets[compared.blocks++] = other.start;
  file.lock.unlock();

  window.bytes.resize(window.length);
  const Argument buffer = Argument::out_up_to({reinterpret_cast<u8*>(window.bytes.data()), window.length});
  std::vector<DeputyCall> calls{{SYS_pread64, {compared.fd, buffer, window.length, window.start}}};
  std::vector<u8> room(compared.blocks != 0 ? kRenewableBytes : 0);
  std::array<wire::PageDigest, kMostWindows> found{};
  if (compared.blocks != 0)
    calls.push_back(
        {wire::kDigestFileCall,
         {Argument::in(bytes_of(compared)), Argument::out(writable_bytes_of(&found)), Argument::out_up_to(room)}});
  const long got = observe(request, calls, &window.seen)[0];
  if (got < 0) return false;
  window.bytes.resize(got);

  file.lock.lock();
  std::erase_if(windows, is_superseded);
  for (u32 i = 0; i < compared.blocks; ++i)
    if (const auto other = std::ranges::find(windows, compared.offsets[i], &ReadWindow::start);
        other != windows.end() &&
        found.at(i) == digests.of(Argument::text(other->bytes).input.first(other->bytes.size())))
      other->seen = window.seen;
  if (windows.size() == kMostWindows) windows.pop_back();
  windows.insert(windows.begin(), std::move(window));
  return true;
}

}  // namespace

std::optional<std::string> read_from_window(Request& request, DescriptorTable::Locked file,
                                            const Contents::Range& range) {
  std::vector<ReadWindow>& windows = file->windows;
  const auto known =
      std::ranges::find_if(windows, [&](const ReadWindow& each) { return each.covers(range.at, range.bytes); });
  if (known != windows.end() && still_holds(request, file, known->seen)) {
    known->is_reused = true;
    std::rotate(windows.begin(), known, known + 1);
  } else {
    ReadWindow window = choose_window(request, *file.file, range);
    window.is_reused = known != windows.end() || offset_of_transfer(request);  // Such a pread is part of a run.
    if (!request.may_block || !fetch(request, file, std::move(window))) return std::nullopt;
  }
  const ReadWindow& window = windows.front();
  return window.bytes.substr(std::min(range.at - window.start, window.bytes.size()), range.bytes);
}

}  // namespace omig::host::cached
