// SPDX-License-Identifier: Apache-2.0
// The calls by which one user works on the files that another node exports (docs/internals/mfs.md). They travel in a
// TLS connection that a ticket has opened, one at a time.
#pragma once

#include <array>
#include <chrono>
#include <string>

#include "lib/base/types.h"

namespace omig::mfs {

// The comments name the arguments. A result below 0 is an errno.
enum class Op : u32 {
  // These take a handle.
  read = 1,  // offset, bytes
  write,     // offset, an Appending; the data
  sync,
  close,
  // These take a handle or a path.
  stat,       // It returns a struct stat.
  truncate,   // size
  set_mode,   // mode
  set_owner,  // user, group
  set_times,  // two timespecs
  open,       // flags, mode. It returns a handle. Older servers take only a path.
  // These take a path.
  open_version,  // a Proof; the data are a fingerprint. Reads fail with ESTALE once the file has another.
  access,        // mode
  list,          // It returns entries: a byte with 1 + d_type, the name and a zero.
  read_link,
  space,           // It returns a struct statvfs.
  make_directory,  // mode
  remove,          // the flags of unlinkat
  symlink,         // The data are the target.
  link,            // The data are the new path.
  rename,          // the flags of renameat2. The data are the new path.
  // This takes a handle, an offset and a length. It is served only within one machine, and has no reply: just those
  // bytes follow, outside TLS, or else the connection ends. They are of the right version if a later read succeeds.
  read_plain,
  flush,  // This takes a handle. It returns the error that closing a descriptor would, and keeps the handle.
};

// `fcntl` can change O_APPEND after the open. Older clients do not tell.
enum class Appending : u64 { as_opened, no, yes };

struct Call {
  Op op = Op::stat;
  std::string path;  // It is absolute, as on the exporting node.
  std::array<u64, 4> args{};
  std::string data;
  u32 handle = 0;
};

struct Reply {
  i64 result = 0;
  std::string data;
};

// The path and the data follow their heads.
struct CallHead {
  Op op;
  u32 handle, path_bytes, data_bytes;
  std::array<u64, 4> args;
};
struct ReplyHead {
  i64 result;
  u64 data_bytes;
};

inline constexpr u64 kMostTransferBytes = 2 << 20;
inline constexpr u64 kMostReplyBytes = 32 << 20;
inline constexpr std::chrono::seconds kIdleLimit{60};  // A server without open files ends then.

// Returns true if both ends of a connection have one address, so that its packets do not leave the machine.
bool is_within_machine(int socket);

enum class Proof : u8 {
  version,  // The file is known to be the same, so its size and times are enough.
  identity  // Its inode number, and the handle by which its server knows it, count too.
};
// Returns a text that is equal on two nodes only for the same bytes, or an empty one if nothing can show that.
std::string fingerprint(int fd, Proof proof);

}  // namespace omig::mfs
