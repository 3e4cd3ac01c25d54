// SPDX-License-Identifier: Apache-2.0
#include "homed/host/fileserver/access_list.h"

namespace omig::host {

std::optional<u64> AccessList::find(NameItem::Kind kind, std::string_view path) const {
  const auto found = positions_.find({kind, path});
  return found != positions_.end() ? std::optional(found->second) : std::nullopt;
}

AccessList::Entry* AccessList::add(NameItem::Kind kind, std::string_view path) {
  using enum NameItem::Kind;
  constexpr size_t kLongestPath = 512;  // A whole list then fits into one message.
  if ((kind != look_up && kind != list && kind != fetch) || !path.starts_with('/') || path.size() > kLongestPath ||
      find(kind, path))
    return nullptr;
  if (entries_.size() == kMostEntries) {
    positions_.erase({entries_.front().kind, entries_.front().path});
    entries_.pop_front();
    ++begin_;
  }
  entries_.push_back({kind, std::string(path)});
  positions_[{kind, entries_.back().path}] = end() - 1;
  return &entries_.back();
}

void AccessList::add_encoded(std::string_view bytes) {
  for (const NameItem& item : decode_items(bytes).value_or(NameMessage())) add(item.kind, item.path);
}

std::string AccessList::encode_from(u64 position) const {
  NameMessage items;
  for (position = std::max(position, begin_); position < end(); ++position)
    items.push_back({entries_[position - begin_].kind, entries_[position - begin_].path});
  return encode_items(items);
}

}  // namespace omig::host
