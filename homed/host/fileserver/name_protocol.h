// SPDX-License-Identifier: Apache-2.0
// The messages between a host's name cache and the file server at home. A message is a list of items, and its receiver
// applies all of them at once. Paths are absolute and canonical, so the root is the only one that ends with a slash.
#pragma once

#include <sys/stat.h>
#include <sys/sysmacros.h>

#include <csignal>
#include <cstring>
#include <optional>
#include <string>
#include <vector>

#include "homed/host/fileserver/xattrs.h"
#include "homed/host/store/file_digest.h"
#include "lib/link/mac.h"
#include "lib/link/sealed.h"

namespace omig::host {

struct NameItem {
  enum class Kind : u32 {
    // A host's message begins with a request, and questions may follow. Release 0.2.0 knows no such item, so a session
    // with it admits no guest.
    request = 8,  // The data are a NameRequest.
    look_up = 2,  // Describe the components of the path, but for as many as the u32 in the data says.
    list = 3,     // Send the entries of this directory.
    survey = 6,   // Describe them as well, unless there are more than a u32 in the data says.
    fetch = 7,    // The data are a Fetch.
    confirm = 9,  // Look for other clients' changes of the paths in the data, each of which ends with a zero.
    locate = 10,  // Say where else this shared file can be read. The data are JSON (direct_source.h).
    // Both ends send this. The path is a program's, and the data are more entries of its AccessList.
    accessed = 11,
    expedite = 12,  // A guest now waits for the prefetch whose id is in the data.

    present = 16,     // The data are NameAttributes, followed by the target of a symbolic link.
    absent = 17,      // There is no such name.
    opaque = 18,      // Changes of it would not be noticed, so whatever leads through it is asked at home.
    listing = 19,     // The data are what getdents64 returns.
    unlistable = 20,  // The directory is too large, or cannot be read.
    dropped = 21,     // Nothing holds any more of the path and all below it.
    touched = 22,     // The directory's attributes and listing do not hold any more. The data may name the only entry
                      // that has changed since the last such item.
    content = 26,     // The data are a NameContent.
    block = 27,       // The data are a u64 offset, followed by the file's bytes there.
    done = 24,        // The data are the request's id. All changes before it came have been reported.
    synced = 28,      // The same for the ticket of a deputy's sync signal.
    confirmed = 29,   // Any change of the path from before the request has been reported, whoever has made it.
    recent = 30,      // This answer may show a change that is later than confirmations which have not expired.
    used = 31,        // The data are a NameUse.

    // These answer a request that joins.
    joined = 32,      // The data are a Membership, and the path is the guest's working directory or empty.
    refused = 33,     // The data say why the guest cannot use the cache.
    descriptor = 34,  // The data are a HomeDescriptor.
    hint = 35,        // The guest is likely to read this file.
    program = 37,     // The path is that of its executable. The data are its command line, if that is long.

    source = 36,  // It answers `locate`, and is for one guest too.
  };

  Kind kind = Kind::request;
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
  bool is_link() const;
};
using NameMessage = std::vector<NameItem>;

struct NameRequest {
  enum class Join : u32 {
    no,
    yes,
    with_outputs,  // This also finds out who else uses the guest's outputs.
    all_left,      // The host will not use its tree before another guest has joined.
  };
  enum class Purpose : u32 { other, prefetch_names, prefetch_bytes, survey };

  u64 id = 0;
  i32 pid = 0;  // The request is for this guest.
  Join join = Join::no;
  Mac proof{};                       // Only a join has it.
  Purpose purpose = Purpose::other;  // Requests of different ones may overtake each other.
  u32 heeds_confinement = 0;         // Older hosts would answer opens that Landlock forbids. Only a join has this.
};

// A deputy sends this to the server's thread right after a reply, with the session's key in si_pid and a ticket in
// si_value. The host then gets its `synced` without asking. Should the server be gone, the signal harms nobody.
inline constexpr int kSyncSignal = SIGURG;

inline constexpr std::chrono::seconds kConfirmationLifetime{1};

inline constexpr size_t kMostQuestions = 64;  // The server answers a request with more as if it had none.

inline constexpr u64 kBlockBytes = 64 << 10;
inline constexpr u64 kMostSmallBytes = 2 << 20;  // A small file travels whole.
inline constexpr u64 kMostHashedBytes = 512 << 20;

struct Fetch {
  static constexpr u32 kMostBlocks = 4;
  static constexpr u64 kMostBytes = kMostBlocks * kBlockBytes;

  u64 first_block = 0;
  u32 blocks = 0;
  u32 prefers_hash = 0;  // It stands for the blocks of a small settled file, or of any if none are asked for.
};

// Reading and writeback change this part of a status without making another version of the file.
struct NameUse {
  i64 access_s = 0;
  u64 access_ns = 0, blocks = 0;

  static NameUse of(const struct statx& status) {
    return {status.stx_atime.tv_sec, status.stx_atime.tv_nsec, status.stx_blocks};
  }
  void apply_to(struct statx& status) const {
    status.stx_atime.tv_sec = access_s;
    status.stx_atime.tv_nsec = static_cast<u32>(access_ns);
    status.stx_blocks = blocks;
  }
  bool operator==(const NameUse&) const = default;
};

struct NameAttributes {
  struct statx status{};
  u64 generation = 0;  // See lib/wire/posts.h.
  i32 read_error = 0;  // These are what access(2) fails with, or 0.
  i32 execute_error = 0;
  u8 is_stable = 0;             // It cannot change unreported. Of other files only the name and the type hold.
  XattrAbsence xattrs;          // Only a stable local file has this.
  u16 is_settled = 0;           // Its inode, size and times identify its bytes for good (lib/os/settled.h).
  u16 has_lasting_offsets = 0;  // An offset in this directory means the same to every descriptor, whatever changes.
  u8 is_shared = 0;             // Other clients of its file system can change it, which only `confirm` finds out.
  u8 has_only_mounts = 0;  // Only the entries that are named in place of a link's target, as in "/a/b/", are cached.

  // A stable file that was new when it was described settles by staying as it was. `now_s` is home's time of day.
  bool has_settled_by(i64 now_s) const;
};

struct stat stat_of(const struct statx& status);

inline u64 device_of(const struct statx& status) { return makedev(status.stx_dev_major, status.stx_dev_minor); }

inline std::string directory_of(const std::string& path) {
  return path.substr(0, std::max<size_t>(path.rfind('/'), 1));
}

// Removes the first component from a path, with the slashes before it.
inline std::string_view take_component(std::string_view& path) {
  path.remove_prefix(std::min(path.find_first_not_of('/'), path.size()));
  const std::string_view name = path.substr(0, path.find('/'));
  path.remove_prefix(name.size());
  return name;
}

struct NameContent {
  FileDigest hash{};
  u32 has_hash = 0;
  u32 is_dense = 0;  // It has no holes.
};

// The descriptors that a join leaves out lie in this range. Without an end they may be anywhere.
struct UnreportedNumbers {
  u16 first = 0, end = 0;

  bool may_include(i32 number) const { return end == 0 || (number >= first && number < end); }
};

struct Membership {
  u64 cwd_device = 0, cwd_inode = 0;
  u64 size_limit = 0;   // This is its RLIMIT_FSIZE.
  i32 known_below = 0;  // All descriptors below this number are reported, and the limit allows all others below it.
  u16 has_locks = 0;
  u16 is_confined = 0;                                  // See confinement.h.
  i32 server_pid = 0, server_tid = 0, session_key = 0;  // See kSyncSignal.
  u32 uid = 0, euid = 0, gid = 0, egid = 0;
  UnreportedNumbers unreported;  // These are mostly the engine's.
};

struct HomeDescriptor {
  i32 number = 0;
  i32 first_number = 0;  // This is the lowest with the same open file description.
  u32 flags = 0, mode = 0;
  u64 inode = 0, device = 0, special_device = 0;
  u64 is_sole_user = 0;  // Whoever else has it only waits for this process.
};

// A directory's entries as getdents64 has returned them.
class Listing {
 public:
  // Programs go through a directory in one of these orders. `du` and `grep -r` take a large one by inode.
  enum class Order : u8 { sorted, listed, by_inode };
  static constexpr std::array kOrders{Order::sorted, Order::listed, Order::by_inode};
  using Place = std::pair<u64, std::string_view>;

  // The name must be one of names(), and not a copy.
  static Place place_of(std::string_view name, Order order);
  // Returns null if the bytes are no such entries.
  static std::shared_ptr<const Listing> parse(std::string bytes);

  // Returns the one of names() that is equal to this.
  std::optional<std::string_view> find(std::string_view name) const;
  bool contains(std::string_view name) const { return find(name).has_value(); }
  // Returns the entries from byte `from` on that fit into `room` bytes, and sets *position to the d_off of the last.
  std::string_view entries(size_t from, size_t room, u64* position) const;
  size_t size() const { return bytes_.size(); }
  const std::vector<std::string_view>& names() const { return names_; }

 private:
  std::string bytes_;
  std::vector<std::string_view> names_;  // They are sorted, and point into bytes_.
};

// An encoded item is this, its path and its data.
struct ItemHead {
  NameItem::Kind kind = NameItem::Kind::request;
  u32 path_bytes = 0;
  u32 data_bytes = 0;
};

void write_items(std::span<const NameItem> items, const auto& write) {
  for (const NameItem& item : items) {
    const ItemHead head{item.kind, static_cast<u32>(item.path.size()), static_cast<u32>(item.data.size())};
    write(std::string_view(reinterpret_cast<const char*>(&head), sizeof head));
    write(item.path);
    write(item.data);
  }
}

// Decodes a message of a known length as its bytes come, so that each is copied only once.
class ItemDecoder {
 public:
  explicit ItemDecoder(size_t bytes) : left_(bytes) {}

  // Removes what belongs to the message from `bytes`. Returns false if that is not a list of items.
  bool feed(std::string_view* bytes);
  bool is_complete() const { return left_ == 0; }
  NameMessage take() { return std::move(items_); }

 private:
  bool fill(std::string* field, size_t size, std::string_view* bytes);

  size_t left_;
  std::string head_bytes_;
  std::optional<ItemHead> head_;  // It is that of the last item, while that is incomplete.
  NameMessage items_;
};

std::string encode_items(std::span<const NameItem> items);
// Returns nothing if the bytes are not a list of items.
std::optional<NameMessage> decode_items(std::string_view bytes);

}  // namespace omig::host
