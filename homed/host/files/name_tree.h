// SPDX-License-Identifier: Apache-2.0
// What a host knows of home's names, and path resolution on it as path_resolution(7) describes. It does no I/O, and
// its owner locks it.
#pragma once

#include <chrono>
#include <map>
#include <memory>
#include <set>

#include "homed/host/files/description.h"
#include "homed/host/files/name_protocol.h"

namespace omig::host {

// A directory's entries as getdents64 has returned them.
class Listing {
 public:
  // The entries of a directory with a longer listing are described only one by one.
  static constexpr size_t kMostSurveyedBytes = 40 << 10;

  // Returns null if the bytes are no such entries.
  static std::shared_ptr<const Listing> parse(std::string bytes);

  bool contains(std::string_view name) const;
  // Returns the entries from byte `from` on that fit into `room` bytes, and sets *position to the d_off of the last.
  std::string_view entries(size_t from, size_t room, u64* position) const;
  size_t size() const { return bytes_.size(); }
  const std::vector<std::string_view>& names() const { return names_; }

 private:
  std::string bytes_;
  std::vector<std::string_view> names_;  // They are sorted, and point into bytes_.
};

struct NameNode;
// It expires when the name, or any above it, may stand for something else.
using NameRef = std::weak_ptr<NameNode>;

// What a lookup wants to know beyond the existence and the type of its file.
enum class Need : u8 { nothing, attributes, listing };

struct Walk {
  enum class Outcome : u8 {
    found,
    error,    // The lookup fails with `error`.
    miss,     // The server has to be sent `question`, with `known`.
    at_home,  // Only the deputy can tell.
  };

  Outcome outcome = Outcome::at_home;
  int error = 0;
  NameItem::Kind question = NameItem::Kind::look_up;
  u32 known = 0;
  std::string path;  // This is the canonical path of what was found, or the one to ask for.
  NameRef name;
  NameAttributes attributes;
  std::string target;
  std::shared_ptr<const Listing> listing;
  // The server has found this when it opened the settled file. The attributes may be newer.
  std::shared_ptr<const NameContent> content;
  bool may_fetch = false;  // It seems to be a settled file, and the server has not said otherwise.
  // The server was asked then to confirm the files of its directory. There is none if it has refused.
  std::optional<std::chrono::steady_clock::time_point> confirmed_at;
  bool can_be_deferred = false;  // See Lookup::may_defer.
};

class NameTree {
 public:
  // Takes what the server says about a name. Other items, and those about names whose directory is unknown, are
  // ignored.
  void apply(const NameItem& item);
  void clear() { root_.reset(); }
  void note_confirmed(std::string_view directory, std::optional<std::chrono::steady_clock::time_point> asked_at);
  void note_surveyed(std::string_view directory);
  // `start` counts for a relative path, which may be empty.
  Walk walk(const NameRef& start, std::string_view path, bool follows, Need need) const;

 private:
  void take_content(NameNode& node, const NameItem& item);
  Walk result_for(NameNode& node, Need need) const;

  std::shared_ptr<NameNode> root_;
  std::set<u64> unsettled_devices_;  // Files on these never count as settled.
};

}  // namespace omig::host
