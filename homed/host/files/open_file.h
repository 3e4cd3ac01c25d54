// SPDX-License-Identifier: Apache-2.0
// What the host knows of an open file description at home. The lock of its descriptor table protects it.
#pragma once

#include <fcntl.h>

#include <set>

#include "homed/host/files/name_tree.h"
#include "homed/host/files/news.h"
#include "homed/host/files/outbox.h"
#include "homed/host/files/read_window.h"
#include "homed/host/files/wakeup.h"
#include "lib/wire/describe.h"

namespace omig::host {

// Beyond this offset a write may exceed the largest size that its file system allows.
inline constexpr u64 kFarOut = 1ULL << 40;

// Returns how much may be posted to one file of a file system with so much room.
u64 credit_for(u64 free_bytes);

// A child of fork knows this much of it too.
struct FileFacts {
  enum class Type : u8 { unknown, file, directory, pipe, null, other };

  Type type = Type::unknown;
  struct stat status{};  // Only its device and inode hold beyond OpenFile::described.
  u32 flags = 0;
  bool is_plain = false;        // Reading and seeking have no effect, unlike in /proc, /sys and some of FUSE.
  bool closes_at_once = false;  // Its close can neither fail nor block.
  bool is_no_terminal = false;
  // It is known to be no timerfd, signalfd or inotify, which become ready by time or by what the guest does here.
  bool has_events_from_home = false;
  bool knows_file_system = false;
  bool is_local = false;        // It is on no server and not in /proc, so it cannot be polled.
  bool lacks_reflinks = false;  // Its file system cannot share blocks between files.
  bool has_lost_path = false;   // What the tree has under its path is another file, whatever the status says.
  bool has_posted_changes = false;
  bool refuses_next_lock = false;  // Home has only a private copy, on which a lock would exclude nobody.
  std::string path;                // This is empty, or a canonical path under which the cache may find it.
  NameRef name;

  void identify(const struct stat& as, u32 open_flags);
  bool may_be_in_tree() const { return type == Type::file || type == Type::directory; }
  // It can only be the start of a path, and its type is `other`.
  bool is_path_of_directory() const { return (flags & O_PATH) != 0 && S_ISDIR(status.st_mode); }
  // These are /dev/zero and /dev/urandom, which any node can stand in for.
  bool yields_zeros() const { return is_memory_device(5); }
  bool yields_random_bytes() const { return is_memory_device(9); }
  bool is_memory_device(u32 minor_number) const;
  bool is_read_only() const { return (flags & (O_ACCMODE | O_DIRECT)) == O_RDONLY; }
  bool is_readable() const { return is_read_only() || (flags & (O_ACCMODE | O_DIRECT)) == O_RDWR; }
  bool is_writable() const { return (flags & O_ACCMODE) == O_WRONLY || (flags & O_ACCMODE) == O_RDWR; }
};

// A channel is due after some trapped calls that could have used it. Each that is of no use makes the next wait longer.
struct SmallCalls {
  u64 count = 0, channel_due_at = 16;

  bool is_channel_due() const { return count >= channel_due_at; }
  void note_channel() { channel_due_at = 4 * count; }
};

struct OpenFile : FileFacts {
  enum class Sharing : u8 {
    none,    // The process has opened it here and given it to nobody.
    idle,    // No other process is known to use it, but news may tell of one.
    active,  // Only home can keep its offset.
  };
  // A relative path, with a start that home has. It still leads to the file after a rename above that start.
  struct Origin {
    HomeFd start{AT_FDCWD};
    std::string path;
  };
  // An open that the host has answered, until home has found the same file.
  struct Deferred {
    u64 generation = 0;
    u64 size = 0;
    Blocks content;
    std::shared_ptr<const Fd> stored;  // A large file has this in place of `content`.
    Origin origin;
    std::vector<wire::PostedCall> mmaps;
    u64 batch = 0;  // It is 0 until the open has been posted.
    std::shared_ptr<LateError> failure;
  };

  Sharing sharing = Sharing::active;
  std::vector<i32> numbers;
  std::optional<Deferred> deferred;
  u32 calls_at_home = 0;  // These may move its offset.
  u64 uses = 0;           // This changes whenever its offset may.
  // These are of the last posted write at its offset.
  u64 uses_at_write = 0;
  std::chrono::steady_clock::time_point written_at;

  std::optional<u64> offset;
  u64 offset_knowledge = 0;
  bool is_offset_ahead = false;  // Home has not been told of it.
  bool knows_flags = false;
  bool is_new_unix_socket = false;  // The process has made it here, and home has executed no call on it since.
  bool has_name_of_open = false;    // `name` is the very node that was opened, and no later link to the same inode.
  u64 mount_id = 0;                 // It is known only if the host has opened it.
  Observation described;
  u32 renewals_left = 0;  // Its observations are renewed with so many more round trips for other files.
  u64 updated_at = 0;     // A description that was asked for before this tick would bring old flags or credit back.

  u64 sequential_bytes = 0, read_up_to = 0;
  u64 delegated_up_to = 0;                // The bytes that were last copied for the library end here.
  u64 seeks = 0;                          // The host has answered so many seeks and preads.
  std::vector<std::pair<u64, u64>> runs;  // These are the start and end of the last pread of each recent run.
  std::vector<ReadWindow> windows;        // The one that was read last comes first.
  FileEnd end;
  std::shared_ptr<const Listing> listing;  // A directory is read from this, from byte `listed` on.
  size_t listed = 0;
  bool has_lasting_offsets = true;
  using Copies = std::set<std::shared_ptr<const Fd>>;
  std::shared_ptr<const Fd> mapped;  // All mappings of one version are of this copy.
  std::weak_ptr<Copies> mappers;     // It has expired unless a thread may be about to map that copy or an older one.
  // Returns the copy under a reference count of its own. The thread holds that until its kernel has made the mapping.
  std::shared_ptr<const Fd> begin_mapping(std::shared_ptr<const Fd> copy);

  std::shared_ptr<const KernelSetting> setting;  // The present pass reads this text.
  std::optional<u32> memory_access;              // It is /proc/self/mem, and has this access mode.

  std::shared_ptr<Wakeup> wakeup;    // It may be an eventfd that wakes an event loop.
  std::weak_ptr<OpenFile> woken_by;  // It is that loop's epoll descriptor.

  u64 credit = 0;           // So many more bytes can be posted.
  u32 writes_for_home = 0;  // So many writes go home before credit is asked for again.
  u32 refusals = 0;         // Credit has been refused so often in a row.
  u64 pipe_pages = 0;       // So many pages of a pipe are surely free while it has credit.
  bool is_spliced = false;  // A pipe's pages may be almost empty, so its bytes do not tell its room.
  bool is_created = false;  // It was opened with O_EXCL, so the process is its owner.
  bool can_shrink = false;  // Home has emptied it, so no rule forbids that.
  u64 piece_bytes = 0;      // If it is known to be a stream, a write that goes home travels in such pieces.
  SmallCalls small_writes;
  Observation written;
  u64 last_batch = 0;
  std::shared_ptr<LateError> late;

  bool is_unused_socket() const { return is_new_unix_socket && sharing == Sharing::none; }
  bool is_only_here() const { return deferred && deferred->batch == 0; }
  // Only the last close of a socket or a terminal can block, but each close of a file on a server can.
  bool can_post_close() const {
    return closes_at_once || is_unused_socket() || (type == Type::other && numbers.size() > 1);
  }
  // Nobody else could see later writes to files overtake such a wake-up, and its loop is about to take it.
  bool has_private_wakeup() const {
    return wakeup && wakeup->is_held && sharing != Sharing::active &&
           Wakeup::Clock::now() < wakeup->held_at + Outbox::kSoon;
  }
  // The last close of a file that has been removed does.
  bool may_free_space() const;
  std::chrono::milliseconds delay_of_offset() const;
  bool has_current_flags(const News& news) const {
    return knows_flags && (sharing == Sharing::none || news.holds(described));
  }
  // The guest has used its status, its room, its end or a window, and is likely to need them again soon.
  void expect_renewal() { renewals_left = 8; }
  // The guest may be shown `status` for as long as this holds.
  void note_described(const Observation& seen) {
    described = seen;
    end = {static_cast<u64>(status.st_size), seen};
  }
  void take_description(const wire::Description& description);
  // The file server has reported it among the process' descriptors.
  void take_report(const HomeDescriptor& found, std::string_view found_path);
  // Takes a later description, which was asked for at that tick. Returns false if it has failed or is out of date.
  bool update(const wire::Description& description, u64 asked_at);
  void spend_credit(u64 bytes);
  void note_owner(u32 uid, u32 gid) {
    if (uid != ~0U) status.st_uid = uid;
    if (gid != ~0U) status.st_gid = gid;
  }
  void note_spliced() {
    is_spliced = true;
    credit = pipe_pages = 0;
  }
  std::chrono::milliseconds delay_of_write(size_t bytes) const;
  // Returns the posted call that takes home's descriptor to `offset`.
  u32 call_for_offset() const;
  // A log may have been emptied during a pause, and the next line belongs in it.
  bool is_written_sequentially() const {
    return uses_at_write == uses && std::chrono::steady_clock::now() < written_at + std::chrono::seconds(1);
  }
  // Follows a posted write. `changed_before` is the tick of the process' previous change to the file.
  void note_write(const wire::PostedCall& call, std::span<const u8> bytes, u64 changed_before);
  // Only a file that the guest writes keeps several windows, each of one block.
  void make_room_for(const ReadWindow& window);
  void put_first(ReadWindow window);
  void note_read(u64 at, u64 bytes) {
    sequential_bytes = bytes + (std::exchange(read_up_to, at + bytes) == at ? sequential_bytes : 0);
  }
  // A trapped read that begins in those bytes is taken to follow others that the library has answered.
  void note_unseen_reads(u64 up_to) {
    if (read_up_to < up_to && up_to <= delegated_up_to) note_read(read_up_to, up_to - read_up_to);
  }
  // Many programs seek once or twice to learn a file's size, and then read straight on.
  bool keeps_seeking() const { return seeks > 3; }
  // Notes a pread. Returns true if it begins where a recent one has ended, as those of a merge do.
  bool continues_run(u64 at, u64 bytes);
  // `knowledge` is the guest's at the start of its call.
  bool has_offset(u64 knowledge) const {
    return offset && (sharing == Sharing::none || (sharing == Sharing::idle && offset_knowledge >= knowledge));
  }
  // A program may take the error for that of the present write, and repeat only that. So it lasts.
  int late_error_for_write() {
    if (!late || late->error == 0 || late->has_failed_write.exchange(true)) return 0;
    credit = 0;
    return late->error;
  }
  int take_late_error() {
    if (!late || late->error == 0) return 0;
    credit = 0;
    return late->error.exchange(0);
  }
};

}  // namespace omig::host
