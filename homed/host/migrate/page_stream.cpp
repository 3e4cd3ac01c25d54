// SPDX-License-Identifier: Apache-2.0
#include "homed/host/migrate/page_stream.h"

namespace omig::host {
namespace {

// A source that compares pages, or freezes very many threads, may be silent for long.
constexpr milliseconds kStreamTimeout{60'000};

bool place_pages(const BatchDecoder::Pages& pages, pid_t pid, const Ranges& areas) {
  const auto is_inside = [&](const wire::PageRun& run) {
    const u64 end = run.address + run.bytes;
    return end > run.address && boost::icl::contains(areas, Range(run.address, end));
  };
  return std::ranges::all_of(pages.runs, is_inside) && write_pages(pid, pages.runs, pages.bytes);
}

}  // namespace

StreamKey StreamKey::of(const Conversation& peer, u64 earlier_moves, wire::Cipher cipher) {
  constexpr u64 kNoNumberOfMoves = u64{1} << 63;
  return {peer.link_token(earlier_moves | kNoNumberOfMoves), cipher};
}

bool PageStreamWriter::write(std::span<const u8> message) {
  sealing_.clear();
  seal_.seal(message, &sealing_);
  if (Patience patience(kStreamTimeout); !socket_.finish_send(patience)) return false;
  std::swap(sealing_, sending_);
  socket_.begin_send(sending_);
  return true;
}

std::optional<u64> PageStreamWriter::put(const PageRuns& batch) {
  if (!write(encoder_.encode_for(socket_.fd(), batch))) return std::nullopt;
  return sending_.size();
}

bool PageStreamWriter::mark(StreamMark mark) {
  const auto byte = static_cast<u8>(mark);
  Patience patience(kStreamTimeout);
  return write({&byte, 1}) && socket_.finish_send(patience);
}

std::optional<std::span<const u8>> PageStreamReader::read() {
  wire::RecordHead head;
  Patience patience(kStreamTimeout);
  const auto fill = [&](void* data, size_t bytes) {
    return socket_.transfer_all(RingSocket::Direction::in, {static_cast<u8*>(data), bytes}, patience);
  };
  if (!fill(&head, sizeof head) || head.bytes > wire::kMostBatchMessage ||
      !fill(record_.data(), head.bytes + wire::kTagBytes) || !seal_.open(head, record_.data()))
    return std::nullopt;
  return std::span<const u8>(record_).first(head.bytes);
}

std::optional<StreamMark> PageStreamReader::receive(pid_t pid, const Ranges& areas) {
  while (const auto message = read()) {
    if (message->size() == 1) {
      const StreamMark mark{message->front()};
      return mark == StreamMark::round || mark == StreamMark::end ? std::optional(mark) : std::nullopt;
    }
    const std::optional<BatchDecoder::Pages> pages = decoder_.decode(*message);
    if (!pages || !place_pages(*pages, pid, areas)) break;
  }
  return std::nullopt;
}

}  // namespace omig::host
