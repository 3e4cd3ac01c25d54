// SPDX-License-Identifier: Apache-2.0
#include "homed/host/fileserver/name_stream.h"

#include <sys/socket.h>

#include <climits>
#include <utility>

namespace omig::host {
namespace {

constexpr size_t kMostUnsentBytes = 16 << 20;
constexpr size_t kMostRequestBytes = 128 * size_t{PATH_MAX};
// The buffer doubles whenever it is filled, until it takes a whole answer to a fetch.
constexpr size_t kFirstIncomingBytes = 5 << 10, kMostIncomingBytes = Fetch::kMostBytes + wire::kMaxRecord;

}  // namespace

NameStream::NameStream(Fd connection, Seals seals, bool is_server)
    : connection_(std::move(connection)),
      out_(std::move(is_server ? seals.from_host : seals.to_host)),
      in_(std::move(is_server ? seals.to_host : seals.from_host)),
      most_message_bytes_(is_server ? kMostRequestBytes : kMostUnsentBytes),
      incoming_(kFirstIncomingBytes) {}

void NameStream::seal(std::string_view plain) {
  for (size_t at = 0; at < plain.size(); at += wire::kMaxRecord) {
    const std::string_view part = plain.substr(at, wire::kMaxRecord);
    out_.seal({reinterpret_cast<const u8*>(part.data()), part.size()}, &unsent_);
  }
}

// What fills whole records is sealed from where it is, and the rest is gathered.
bool NameStream::send(const NameMessage& message) {
  u32 length = 0;
  write_items(message, [&](std::string_view piece) { length += piece.size(); });
  std::string gathered(reinterpret_cast<const char*>(&length), sizeof length);
  write_items(message, [&](std::string_view piece) {
    const size_t odd = piece.size() % wire::kMaxRecord;
    gathered.append(piece.substr(0, odd));
    if (odd == piece.size()) return;
    seal(std::exchange(gathered, {}));
    seal(piece.substr(odd));
  });
  seal(gathered);
  return flush() && unsent_.size() <= kMostUnsentBytes;
}

bool NameStream::flush() {
  if (unsent_.empty()) return true;
  const ssize_t sent = ::send(fd(), unsent_.data(), unsent_.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
  if (sent < 0) return errno == EAGAIN || errno == EINTR;
  unsent_.erase(unsent_.begin(), unsent_.begin() + sent);
  return true;
}

bool NameStream::decode(std::string_view plain, std::vector<NameMessage>* messages) {
  while (!plain.empty()) {
    if (u32 length = 0; !decoder_) {
      const std::string_view more = plain.substr(0, sizeof length - length_.size());
      plain.remove_prefix(more.size());
      if (length_.append(more).size() < sizeof length) break;
      std::memcpy(&length, length_.data(), sizeof length);
      if (length > most_message_bytes_) return false;
      length_.clear();
      decoder_.emplace(length);
    }
    if (!decoder_->feed(&plain)) return false;
    if (!decoder_->is_complete()) break;
    messages->push_back(decoder_->take());
    decoder_.reset();
  }
  return true;
}

bool NameStream::receive(std::vector<NameMessage>* messages) {
  const ssize_t got = recv(fd(), &incoming_[sealed_bytes_], incoming_.size() - sealed_bytes_, MSG_DONTWAIT);
  if (got <= 0) return got < 0 && (errno == EAGAIN || errno == EINTR);
  if (sealed_bytes_ + got == incoming_.size()) incoming_.resize(std::min(2 * incoming_.size(), kMostIncomingBytes));
  std::span<u8> rest = std::span(incoming_).first(sealed_bytes_ + got);
  while (rest.size() >= sizeof(wire::RecordHead)) {
    const wire::RecordHead head = record_head(rest.data());
    if (head.bytes == 0) return false;
    if (rest.size() < record_bytes(head.bytes)) break;
    u8* const data = rest.data() + sizeof head;
    if (!in_.open(head, data) || !decode({reinterpret_cast<const char*>(data), head.bytes}, messages)) return false;
    rest = rest.subspan(record_bytes(head.bytes));
  }
  std::memmove(incoming_.data(), rest.data(), rest.size());
  sealed_bytes_ = rest.size();
  return true;
}

}  // namespace omig::host
