// SPDX-License-Identifier: Apache-2.0
// Shared memory that only one process uses is that process' own memory: it can travel. This says whether that is so.
//
// Such a mapping ("segment") is writable, or could be made so, and MAP_SHARED: anonymous, a memfd, a System V segment
// that nobody else can name, or a file (but see named_files.h). Others use it if they map it or have it open. Every
// process is looked at; for one that we may not look at, see find_hidden_user.
//
// A mapping that can only be read is a copy away. Of an ordinary file (a library, a cache) that is as good. Of memory
// that others write it is not: programs talk that way.
#pragma once

#include <sys/types.h>

#include <functional>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "lib/base/types.h"

namespace omig {

// What the host keeps of a segment while it is away is all in memory, on both sides, for the time of a move.
inline constexpr u64 kMostSegmentBytes = 256ull << 20;

struct SharedMapping {
  u64 start = 0, end = 0, offset = 0;
  u64 device = 0, inode = 0;  // as /proc/PID/maps has them
  std::string path;           // with " (deleted)", if so
  bool writable = true;       // could be made so with mprotect; false: another view of a segment, or no segment
  bool remote = false;   // Its bytes stay at home (remote_mappings.h).
};

// Whether the file behind a mapping is memory that programs share (a memfd, a System V segment, a file in /dev/shm),
// from what /proc says: no file is asked.
class MemoryFiles {
 public:
  explicit MemoryFiles(pid_t pid);  // as that process has its file systems mounted
  bool contains(std::string_view path, u64 device) const;

 private:
  std::set<u64> devices_;
};

bool has_no_name(std::string_view path);
bool is_named_semaphore(pid_t pid, const SharedMapping& mapping);
std::string described(const SharedMapping& mapping);  // This is the refusal of one that cannot travel.

// Identity of the file behind it as stat(2) says it, which differs from what maps says on some file systems. Only what
// bears the name is asked, for the question may never be answered (a server that is down).
struct FileIdentity {
  u64 device = 0, inode = 0;
  std::string name;        // the last part of its path, without " (deleted)"
  bool only_read = false;  // by the process that asks: others matter if they can write
};
std::string name_of_file(std::string_view path);

struct Segment {
  FileIdentity file;
  bool named = false;  // a file that outlives the mapping: what is written to it must arrive there
};

// What is behind the mapping of process `pid`; nothing: no memory (a device, a file that was replaced under its name).
std::optional<Segment> segment_of(pid_t pid, const SharedMapping& mapping);

// Asked before each other process is looked at, which may take for ever (onlooker.h). False: it is not to be looked at.
using MayLook = std::function<bool(pid_t)>;

// Processes that cannot be looked at may have inherited memory from one of its users if they descend from it, or if
// they bear the same name, as a forked sibling does. Returns such a one.
std::optional<pid_t> find_hidden_user(const std::vector<pid_t>& hidden, const std::vector<pid_t>& users);

// Why these shared mappings of `pid` keep it at home, or nothing: they are its own.
std::optional<std::string> why_shared(pid_t pid, const std::vector<SharedMapping>& mappings,
                                      const MayLook& may_look = {});

// Of a process that is away: why what was its own when it left is so no longer. Somebody at home has opened a file that
// it maps, or attached a segment.
std::optional<std::string> why_shared_by_now(pid_t pid, const MayLook& may_look = {});

// A first thread that has ended shows no mappings and no descriptors in /proc. This is a thread that does.
struct LivingThread {
  pid_t tid = 0;
  std::optional<std::string> maps;  // It is missing if the process may not be looked at.
};
LivingThread living_thread_of(pid_t pid);

// The descriptors of `pid` that refer to one of the files.
std::vector<i32> descriptors_of(pid_t pid, const std::vector<FileIdentity>& files);

}  // namespace omig
