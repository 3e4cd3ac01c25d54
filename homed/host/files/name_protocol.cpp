// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/name_protocol.h"

#include <sys/socket.h>

#include <climits>

namespace omig::host {
namespace {

constexpr size_t kMostUnsentBytes = 16 << 20;
constexpr size_t kMostRequestBytes = 2 * size_t{PATH_MAX};

struct ItemHead {
  NameItem::Kind kind;
  u32 path_bytes;
  u32 data_bytes;
};

template <typename T>
void append_value(std::string* bytes, const T& value) {
  bytes->append(reinterpret_cast<const char*>(&value), sizeof value);
}

}  // namespace

std::string encode_items(std::span<const NameItem> items) {
  std::string bytes;
  for (const NameItem& item : items) {
    append_value(&bytes, ItemHead{item.kind, static_cast<u32>(item.path.size()), static_cast<u32>(item.data.size())});
    bytes.append(item.path).append(item.data);
  }
  return bytes;
}

std::optional<NameMessage> decode_items(std::string_view bytes) {
  NameMessage message;
  while (!bytes.empty()) {
    ItemHead head{};
    if (bytes.size() < sizeof head) return std::nullopt;
    std::memcpy(&head, bytes.data(), sizeof head);
    bytes.remove_prefix(sizeof head);
    if (head.path_bytes >= PATH_MAX || bytes.size() < u64{head.path_bytes} + head.data_bytes) return std::nullopt;
    message.push_back({head.kind, std::string(bytes.substr(0, head.path_bytes)),
                       std::string(bytes.substr(head.path_bytes, head.data_bytes))});
    bytes.remove_prefix(head.path_bytes + head.data_bytes);
  }
  return message;
}

NameStream::NameStream(Fd connection, Seals seals, bool is_server)
    : connection_(std::move(connection)),
      out_(std::move(is_server ? seals.from_host : seals.to_host)),
      in_(std::move(is_server ? seals.to_host : seals.from_host)),
      most_message_bytes_(is_server ? kMostRequestBytes : kMostUnsentBytes) {}

bool NameStream::send(const NameMessage& message) {
  std::string bytes = std::string(sizeof(u32), '\0') + encode_items(message);
  const auto length = static_cast<u32>(bytes.size() - sizeof(u32));
  std::memcpy(bytes.data(), &length, sizeof length);
  for (std::span rest(reinterpret_cast<const u8*>(bytes.data()), bytes.size()); !rest.empty();) {
    const size_t part = std::min<size_t>(rest.size(), wire::kMaxRecord);
    out_.seal(rest.first(part), &unsent_);
    rest = rest.subspan(part);
  }
  return flush() && unsent_.size() <= kMostUnsentBytes;
}

bool NameStream::flush() {
  if (unsent_.empty()) return true;
  const ssize_t sent = ::send(fd(), unsent_.data(), unsent_.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
  if (sent < 0) return errno == EAGAIN || errno == EINTR;
  unsent_.erase(unsent_.begin(), unsent_.begin() + sent);
  return true;
}

bool NameStream::open_records() {
  std::span<u8> rest(sealed_);
  while (rest.size() >= sizeof(wire::RecordHead)) {
    const wire::RecordHead head = record_head(rest.data());
    if (head.bytes == 0) return false;
    if (rest.size() < record_bytes(head.bytes)) break;
    u8* const data = rest.data() + sizeof head;
    if (!in_.open(head, data)) return false;
    plain_.append(data, data + head.bytes);
    rest = rest.subspan(record_bytes(head.bytes));
  }
  sealed_.erase(sealed_.begin(), sealed_.end() - std::ssize(rest));
  return true;
}

bool NameStream::receive(std::vector<NameMessage>* messages) {
  u8 piece[wire::kMaxRecord];
  const ssize_t got = recv(fd(), piece, sizeof piece, MSG_DONTWAIT);
  if (got <= 0) return got < 0 && (errno == EAGAIN || errno == EINTR);
  sealed_.insert(sealed_.end(), piece, piece + got);
  if (!open_records()) return false;
  std::string_view rest = plain_;
  for (u32 length = 0; rest.size() >= sizeof length; rest.remove_prefix(sizeof length + length)) {
    std::memcpy(&length, rest.data(), sizeof length);
    if (length > most_message_bytes_) return false;
    if (rest.size() - sizeof length < length) break;
    std::optional<NameMessage> message = decode_items(rest.substr(sizeof length, length));
    if (!message) return false;
    messages->push_back(std::move(*message));
  }
  plain_.erase(0, plain_.size() - rest.size());
  return true;
}

}  // namespace omig::host
