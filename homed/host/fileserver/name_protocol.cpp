// SPDX-License-Identifier: Apache-2.0
#include "homed/host/fileserver/name_protocol.h"

#include <dirent.h>

#include <algorithm>
#include <climits>
#include <utility>

#include "lib/os/settled.h"

namespace omig::host {
namespace {

constexpr size_t kNameAt = offsetof(dirent64, d_name);

template <typename T>
T field_at(std::string_view bytes, size_t offset) {
  T value{};
  std::memcpy(&value, bytes.data() + offset, sizeof value);
  return value;
}

size_t entry_length(std::string_view entries) { return field_at<u16>(entries, offsetof(dirent64, d_reclen)); }

}  // namespace

bool NameItem::is_link() const {
  return kind == Kind::present && S_ISLNK(as<NameAttributes>().value_or(NameAttributes()).status.stx_mode);
}

bool NameAttributes::has_settled_by(i64 now_s) const {
  const struct stat version = stat_of(status);
  return is_settled != 0 ||
         (has_lasting_offsets != 0 && !has_just_changed(version, now_s) && !may_be_from_image(version));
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

Listing::Place Listing::place_of(std::string_view name, Order order) {
  if (order == Order::by_inode)
    return {field_at<u64>({name.data() - kNameAt, kNameAt}, offsetof(dirent64, d_ino)), name};
  return {order == Order::listed ? reinterpret_cast<u64>(name.data()) : 0, name};
}

std::optional<std::string_view> Listing::find(std::string_view name) const {
  const auto found = std::ranges::lower_bound(names_, name);
  return found != names_.end() && *found == name ? std::optional(*found) : std::nullopt;
}

std::string_view Listing::entries(size_t from, size_t room, u64* position) const {
  const std::string_view rest = std::string_view(bytes_).substr(from);
  size_t taken = 0;
  while (taken < rest.size() && taken + entry_length(rest.substr(taken)) <= room) {
    *position = field_at<u64>(rest, taken + offsetof(dirent64, d_off));
    taken += entry_length(rest.substr(taken));
  }
  return rest.substr(0, taken);
}

bool ItemDecoder::fill(std::string* field, size_t size, std::string_view* bytes) {
  const std::string_view piece = bytes->substr(0, size - field->size());
  field->append(piece);
  bytes->remove_prefix(piece.size());
  left_ -= piece.size();
  return field->size() == size;
}

bool ItemDecoder::feed(std::string_view* bytes) {
  while (left_ > 0 && !bytes->empty()) {
    if (!head_) {
      if (head_bytes_.size() + left_ < sizeof(ItemHead)) return false;
      if (!fill(&head_bytes_, sizeof(ItemHead), bytes)) break;
      head_ = field_at<ItemHead>(std::exchange(head_bytes_, {}), 0);
      if (head_->path_bytes >= PATH_MAX || left_ < u64{head_->path_bytes} + head_->data_bytes) return false;
      items_.push_back({head_->kind});
      items_.back().data.reserve(head_->data_bytes);
    }
    NameItem& item = items_.back();
    if (fill(&item.path, head_->path_bytes, bytes) && fill(&item.data, head_->data_bytes, bytes)) head_.reset();
  }
  return true;
}

std::string encode_items(std::span<const NameItem> items) {
  std::string bytes;
  write_items(items, [&](std::string_view piece) { bytes.append(piece); });
  return bytes;
}

std::optional<NameMessage> decode_items(std::string_view bytes) {
  ItemDecoder decoder(bytes.size());
  return decoder.feed(&bytes) ? std::optional(decoder.take()) : std::nullopt;
}

}  // namespace omig::host
