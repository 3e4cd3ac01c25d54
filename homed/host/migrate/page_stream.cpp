// SPDX-License-Identifier: Apache-2.0
#include "homed/host/migrate/page_stream.h"

namespace omig::host {
namespace {

// A source that compares pages, or freezes very many threads, may be silent for long.
constexpr milliseconds kStreamTimeout{60'000};

}  // namespace

StreamKey StreamKey::of(const Conversation& peer, u64 earlier_moves, wire::Cipher cipher) {
  constexpr u64 kNoNumberOfMoves = u64{1} << 63;
  return {peer.link_token(earlier_moves | kNoNumberOfMoves), cipher};
}

bool PageStreamWriter::write(std::span<const u8> message) {
  record_.clear();
  seal_.seal(message, &record_);
  return write_all(socket_, record_.data(), record_.size(), kStreamTimeout);
}

std::optional<u64> PageStreamWriter::put(const PageBatch& batch) {
  if (!write(encoder_.encode_for(socket_, batch))) return std::nullopt;
  return record_.size();
}

bool PageStreamWriter::mark(StreamMark mark) {
  const auto byte = static_cast<u8>(mark);
  return write({&byte, 1});
}

std::optional<std::span<const u8>> PageStreamReader::read() {
  wire::RecordHead head;
  if (!read_exactly(socket_, &head, sizeof head, kStreamTimeout) || head.bytes > wire::kMostBatchMessage ||
      !read_exactly(socket_, record_.data(), head.bytes + wire::kTagBytes, kStreamTimeout) ||
      !seal_.open(head, record_.data()))
    return std::nullopt;
  return std::span<const u8>(record_).first(head.bytes);
}

bool PageStreamReader::place(const BatchDecoder::Pages& pages) const {
  const auto is_inside = [&](const wire::PageRun& run) {
    const u64 end = run.address + run.bytes;
    return end > run.address && boost::icl::contains(areas_, Range(run.address, end));
  };
  return std::ranges::all_of(pages.runs, is_inside) && write_pages(pid_, pages.runs, pages.bytes);
}

std::optional<StreamMark> PageStreamReader::receive() {
  while (const auto message = read()) {
    if (message->size() == 1) {
      const StreamMark mark{message->front()};
      return mark == StreamMark::round || mark == StreamMark::end ? std::optional(mark) : std::nullopt;
    }
    const std::optional<BatchDecoder::Pages> pages = decoder_.decode(*message);
    if (!pages || !place(*pages)) break;
  }
  return std::nullopt;
}

}  // namespace omig::host
