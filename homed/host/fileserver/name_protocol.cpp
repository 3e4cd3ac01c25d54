// SPDX-License-Identifier: Apache-2.0
#include "homed/host/fileserver/name_protocol.h"

#include <dirent.h>
#include <sys/socket.h>

#include <algorithm>
#include <climits>

#include "lib/os/settled.h"

namespace omig::host {
namespace {

constexpr size_t kMostUnsentBytes = 16 << 20;
constexpr size_t kMostRequestBytes = 128 * size_t{PATH_MAX};

struct ItemHead {
  NameItem::Kind kind;
  u32 path_bytes;
  u32 data_bytes;
};

template <typename T>
void append_value(std::string* bytes, const T& value) {
  bytes->append(reinterpret_cast<const char*>(&value), sizeof value);
}

constexpr size_t kNameAt = offsetof(dirent64, d_name);

template <typename T>
T field_at(std::string_view bytes, size_t offset) {
  T value{};
  std::memcpy(&value, bytes.data() + offset, sizeof value);
  return value;
}

size_t entry_length(std::string_view entries) { return field_at<u16>(entries, offsetof(dirent64, d_reclen)); }

}  // namespace

bool NameAttributes::has_settled_by(i64 now_s) const {
  return is_settled != 0 || (has_lasting_offsets != 0 && !has_just_changed(stat_of(status), now_s));
}

struct stat stat_of(const struct statx& status) {
  const auto time = [](const statx_timestamp& t) { return timespec{t.tv_sec, t.tv_nsec}; };
  return {.st_dev = device_of(status),
          .st_ino = status.stx_ino,
          .st_nlink = status.stx_nlink,
          .st_mode = status.stx_mode,
          .st_uid = status.stx_uid,
          .st_gid = status.stx_gid,
          .st_size = static_cast<off_t>(status.stx_size),
          .st_blksize = status.stx_blksize,
          .st_blocks = static_cast<blkcnt_t>(status.stx_blocks),
          .st_atim = time(status.stx_atime),
          .st_mtim = time(status.stx_mtime),
          .st_ctim = time(status.stx_ctime)};
}

std::shared_ptr<const Listing> Listing::parse(std::string bytes) {
  auto listing = std::make_shared<Listing>();
  listing->bytes_ = std::move(bytes);
  for (std::string_view rest = listing->bytes_; !rest.empty();) {
    const size_t length = rest.size() > kNameAt ? entry_length(rest) : 0;
    if (length <= kNameAt || length > rest.size()) return nullptr;
    const std::string_view padded = rest.substr(kNameAt, length - kNameAt);
    listing->names_.push_back(padded.substr(0, padded.find('\0')));
    rest.remove_prefix(length);
  }
  std::ranges::sort(listing->names_);
  return listing;
}

bool Listing::contains(std::string_view name) const { return std::ranges::binary_search(names_, name); }

std::string_view Listing::entries(size_t from, size_t room, u64* position) const {
  const std::string_view rest = std::string_view(bytes_).substr(from);
  size_t taken = 0;
  while (taken < rest.size() && taken + entry_length(rest.substr(taken)) <= room) {
    *position = field_at<u64>(rest, taken + offsetof(dirent64, d_off));
    taken += entry_length(rest.substr(taken));
  }
  return rest.substr(0, taken);
}

std::string encode_items(std::span<const NameItem> items, size_t headroom) {
  size_t size = headroom;
  for (const NameItem& item : items) size += sizeof(ItemHead) + item.path.size() + item.data.size();
  std::string bytes(headroom, '\0');
  bytes.reserve(size);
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
  std::string bytes = encode_items(message, sizeof(u32));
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
    plain_.append(reinterpret_cast<const char*>(data), head.bytes);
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
