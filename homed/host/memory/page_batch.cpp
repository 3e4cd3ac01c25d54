// SPDX-License-Identifier: Apache-2.0
#include "homed/host/memory/page_batch.h"

#include <lz4.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <unistd.h>

#include <cstring>
#include <utility>

#include "lib/abi/tcp_info.h"

namespace omig::host {
namespace {

// The runs and the head go in front of the bytes.
std::span<u8> message_around(std::span<u8> bytes, std::span<const wire::PageRun> runs, bool is_compressed) {
  const wire::PagesHead head{static_cast<u32>(runs.size()), is_compressed ? static_cast<u32>(bytes.size()) : 0};
  u8* const begin = bytes.data() - runs.size_bytes() - sizeof head;
  std::memcpy(begin, &head, sizeof head);
  std::memcpy(begin + sizeof head, runs.data(), runs.size_bytes());
  return {begin, bytes.data() + bytes.size()};
}

}  // namespace

void PageBatch::clear() {
  runs_.clear();
  bytes_ = 0;
}

Range PageBatch::add(Range range) {
  const u64 bytes = std::min<u64>(range.upper() - range.lower(), wire::kBatchBytes - bytes_);
  if (!runs_.empty() && runs_.back().address + runs_.back().bytes == range.lower())
    runs_.back().bytes += bytes;
  else
    runs_.push_back({range.lower(), bytes});
  bytes_ += bytes;
  return {range.lower() + bytes, range.upper()};
}

bool PageBatch::for_each_of(const Ranges& pages, const std::function<bool()>& use) {
  clear();
  for (Range rest : pages) {
    while (!boost::icl::is_empty(rest)) {
      rest = add(rest);
      if (bytes_ < wire::kBatchBytes) continue;
      if (!use()) return false;
      clear();
    }
  }
  return runs_.empty() || use();
}

// /proc/PID/mem is slower, but reads pages whatever their protection is, and also after that thread has ended.
void PageBatch::read(pid_t pid, const Fd& mem) {
  static_assert(sizeof(wire::PageRun) == sizeof(iovec));
  const iovec local{buffer_.data(), bytes_};
  const auto* const remote = reinterpret_cast<const iovec*>(runs_.data());
  if (process_vm_readv(pid, &local, 1, remote, runs_.size(), 0) != static_cast<ssize_t>(bytes_)) read_shared(mem);
}

void PageBatch::read_shared(const Fd& mem) {
  u8* next = buffer_.data();
  const auto read_run = [&](const wire::PageRun& run) {
    return pread(mem.get(), std::exchange(next, next + run.bytes), run.bytes, static_cast<off_t>(run.address)) ==
           static_cast<ssize_t>(run.bytes);
  };
  if (std::ranges::all_of(runs_, read_run)) return;
  keep_if([&](u64 address, std::span<const u8> page) {
    u8* const to = buffer_.data() + (page.data() - buffer_.data());
    return pread(mem.get(), to, page.size(), static_cast<off_t>(address)) == static_cast<ssize_t>(page.size());
  });
}

void PageBatch::keep_if(const Filter& is_wanted) {
  const std::vector<wire::PageRun> all = runs_;
  clear();
  const u8* page = buffer_.data();
  for (const wire::PageRun& run : all) {
    for (u64 at = run.address; at < run.address + run.bytes; at += kPageSize, page += kPageSize) {
      if (!is_wanted(at, {page, kPageSize})) continue;
      if (u8* const to = buffer_.data() + bytes_; to != page) std::memcpy(to, page, kPageSize);
      add({at, at + kPageSize});
    }
  }
}

bool write_pages(pid_t pid, std::span<const wire::PageRun> runs, std::span<const u8> bytes) {
  const iovec local{const_cast<u8*>(bytes.data()), bytes.size()};
  const auto* const remote = reinterpret_cast<const iovec*>(runs.data());
  return process_vm_writev(pid, &local, 1, remote, runs.size(), 0) == static_cast<ssize_t>(bytes.size());
}

// A receiver that cannot keep up causes a backlog too, but it closes its window.
bool BatchEncoder::is_link_the_limit(int socket) {
  constexpr u32 kBacklogBytes = 128 << 10;
  constexpr u64 kCompressedBytesPerS = 400 << 20;  // LZ4 could not keep a faster link busy.
  abi::TcpInfo info{};
  socklen_t bytes = sizeof info;
  if (getsockopt(socket, IPPROTO_TCP, abi::kTcpInfo, &info, &bytes) != 0 || bytes < sizeof info) return false;
  widest_window_ = std::max(widest_window_, info.peer_window_bytes);
  return info.unsent_bytes >= kBacklogBytes && info.peer_window_bytes > widest_window_ / 2 &&
         info.bytes_per_s < kCompressedBytesPerS;
}

std::span<u8> BatchEncoder::encode_for(int socket, const PageRuns& batch) {
  const bool skips = to_skip_ > 0;
  if (skips) --to_skip_;
  return encode(batch, !skips && is_link_the_limit(socket));
}

std::span<u8> BatchEncoder::encode(const PageRuns& batch, bool compresses) {
  constexpr u32 kMostSkipped = 16;
  const std::span<u8> plain = batch.bytes;
  if (!compresses) return message_around(plain, batch.runs, false);
  const int size = static_cast<int>(plain.size());
  const int got = LZ4_compress_default(reinterpret_cast<const char*>(plain.data()),
                                       reinterpret_cast<char*>(compressed_.data()), size, size - size / 16);
  to_skip_ = skipped_last_ = got > 0 ? 0 : std::min(2 * skipped_last_ + 1, kMostSkipped);
  if (got <= 0) return message_around(plain, batch.runs, false);
  return message_around({compressed_.data(), static_cast<size_t>(got)}, batch.runs, true);
}

std::optional<BatchDecoder::Pages> BatchDecoder::decode(std::span<const u8> message) {
  wire::PagesHead head;
  if (message.size() < sizeof head || message.size() > wire::kMostBatchMessage) return std::nullopt;
  std::memcpy(&head, message.data(), sizeof head);
  message = message.subspan(sizeof head);
  if (head.runs > runs_.size() || message.size() < head.runs * sizeof(wire::PageRun)) return std::nullopt;
  const std::span<wire::PageRun> runs(runs_.data(), head.runs);
  std::memcpy(runs.data(), message.data(), runs.size_bytes());
  message = message.subspan(runs.size_bytes());
  const u64 bytes = wire::bytes_in(runs.data(), head.runs);
  if (bytes == 0 || message.size() != (head.compressed_bytes != 0 ? head.compressed_bytes : bytes)) return std::nullopt;
  if (head.compressed_bytes == 0) return Pages{runs, message};
  const int size = static_cast<int>(bytes);
  if (LZ4_decompress_safe(reinterpret_cast<const char*>(message.data()), reinterpret_cast<char*>(plain_.data()),
                          static_cast<int>(message.size()), size) != size)
    return std::nullopt;
  return Pages{runs, {plain_.data(), bytes}};
}

}  // namespace omig::host
