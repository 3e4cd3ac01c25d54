// SPDX-License-Identifier: Apache-2.0
// The names that the guests of one executable have used, in the order of their first use. Home and each host have a
// copy. Its owner locks it.
#pragma once

#include <deque>
#include <unordered_map>

#include "homed/host/fileserver/name_protocol.h"

namespace omig::host {

class AccessList {
 public:
  static constexpr size_t kMostEntries = 16'384;

  struct Entry {
    NameItem::Kind kind;  // It is `look_up`, `list` or `fetch`.
    std::string path;
    // Only hosts use these.
    u64 request = 0;   // This has last asked for it.
    i32 added_by = 0;  // This is the pid of a guest here, which has added it as it opened the file.
  };

  // An entry keeps its position until it is forgotten, which the oldest are when the list is full.
  explicit AccessList(u64 first_position = 0) : begin_(first_position) {}
  AccessList(const AccessList&) = delete;
  AccessList& operator=(const AccessList&) = delete;

  u64 begin() const { return begin_; }
  u64 end() const { return begin_ + entries_.size(); }
  Entry& at(u64 position) { return entries_.at(position - begin_); }
  std::optional<u64> find(NameItem::Kind kind, std::string_view path) const;

  // Returns null for what the list has, and for what can be no entry.
  Entry* add(NameItem::Kind kind, std::string_view path);
  // These use the format of encode_items(). Bytes of another format count as no entries.
  void add_encoded(std::string_view bytes);
  std::string encode_from(u64 position) const;

 private:
  using Key = std::pair<NameItem::Kind, std::string_view>;  // The text is that of an entry.
  struct Hash {
    size_t operator()(const Key& key) const { return std::hash<std::string_view>()(key.second); }
  };

  u64 begin_;
  std::deque<Entry> entries_;
  std::unordered_map<Key, u64, Hash> positions_;
};

}  // namespace omig::host
