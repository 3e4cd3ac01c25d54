// SPDX-License-Identifier: Apache-2.0
// The messages between a host's name cache and the file server at home. A message is a list of items, and its receiver
// applies all of them at once. Paths are absolute and canonical, so the root is the only one that ends with a slash.
#pragma once

#include <sys/stat.h>
#include <sys/sysmacros.h>

#include <cstring>
#include <optional>
#include <string>
#include <vector>

#include "homed/host/files/description.h"
#include "lib/link/mac.h"
#include "lib/link/sealed.h"

namespace omig::host {

struct NameItem {
  enum class Kind : u32 {
    // The host sends these, each with a NameRequest.
    join = 1,     // May this guest use the cache?
    look_up = 2,  // Describe each component of the path.
    list = 3,     // Send the entries of this directory.
    barrier = 4,  // Only report what has changed.
    confirm = 5,  // Look at the fetched files of this directory again, for changes that raise no event.
    survey = 6,   // Describe all entries of this directory.
    fetch = 7,    // Open this file, and say what it holds.

    present = 16,     // The data are NameAttributes, followed by the target of a symbolic link.
    absent = 17,      // There is no such name.
    opaque = 18,      // Changes of it would not be noticed, so whatever leads through it is asked at home.
    listing = 19,     // The data are what getdents64 returns.
    unlistable = 20,  // The directory is too large, or cannot be read.
    dropped = 21,     // Nothing holds any more of the path and all below it.
    touched = 22,     // The directory's attributes and listing do not hold any more.
    joined = 23,      // The data are a Membership, and the path is the guest's working directory or empty.
    done = 24,        // The data are the request's id. All changes before it came have been reported.
    confirmed = 25,   // The directory's files have been looked at, and those that have changed are dropped.
    content = 26,     // The data are a NameContent and perhaps the file's bytes, or empty if it cannot be opened.
  };

  Kind kind = Kind::barrier;
  std::string path;
  std::string data;

  template <typename T>
  static NameItem of(Kind kind, std::string path, const T& value) {
    return {kind, std::move(path), {reinterpret_cast<const char*>(&value), sizeof value}};
  }
  // Returns what the data begin with, or nothing if they are too short.
  template <typename T>
  std::optional<T> as() const {
    if (data.size() < sizeof(T)) return std::nullopt;
    T value;
    std::memcpy(&value, data.data(), sizeof value);
    return value;
  }
};
using NameMessage = std::vector<NameItem>;

struct NameRequest {
  u64 id = 0;
  i32 pid = 0;          // The request is for this guest.
  u32 known = 0;        // The host needs no description of so many components of the path, counting the root.
  Mac proof{};          // Only a join has it.
  u32 wants_bytes = 0;  // Only a fetch has it. The bytes come if there are at most NameContent::kMostSentAlong.
  u32 is_wide = 0;      // Only a confirm has it. All directories of the program's prefetch list are confirmed.
};

struct NameAttributes {
  struct statx status {};
  i32 read_error = 0;  // These are what access(2) fails with, or 0.
  i32 execute_error = 0;
};

inline u64 device_of(const struct statx& status) { return makedev(status.stx_dev_major, status.stx_dev_minor); }

inline std::string directory_of(const std::string& path) {
  return path.substr(0, std::max<size_t>(path.rfind('/'), 1));
}

using Sha256 = std::array<u8, 32>;

struct NameContent {
  static constexpr u64 kMostSentAlong = 32 << 10;  // More would take longer than another round trip.
  static constexpr u64 kMostSmall = 2 << 20;       // A larger file is probably data that is read once.
  static constexpr u64 kMostBytes = 512 << 20;     // The store must have room for other files too.

  Described opened;
  Sha256 hash{};  // It is valid only if the file is settled.
};

struct Membership {
  i32 pid = 0;
  i32 spare_descriptors = 0;  // The process could open at least so many more.
  u64 cwd_device = 0;
  u64 cwd_inode = 0;
};

std::string encode_items(std::span<const NameItem> items);
// Returns nothing if the bytes are not a list of items.
std::optional<NameMessage> decode_items(std::string_view bytes);

// One end of a session. It never blocks. One thread may send while another receives.
class NameStream {
 public:
  NameStream(Fd connection, Seals seals, bool is_server);

  int fd() const { return connection_.get(); }
  // These return false if the stream is of no more use, which it also is if the other end falls far behind.
  bool send(const NameMessage& message);
  bool flush();
  bool has_unsent() const { return !unsent_.empty(); }
  // Appends the messages that have come whole.
  bool receive(std::vector<NameMessage>* messages);

 private:
  bool open_records();

  Fd connection_;
  Seal out_, in_;
  const size_t most_message_bytes_;
  std::vector<u8> unsent_, sealed_;
  std::string plain_;
};

}  // namespace omig::host
