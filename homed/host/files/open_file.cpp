// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/open_file.h"

#include <linux/magic.h>
#include <sys/resource.h>
#include <sys/syscall.h>

#include "homed/process/named_files.h"
#include "lib/os/settled.h"

namespace omig::host {
namespace {

// stdio reads the last block back whenever it seeks to the end. A block that begins behind the old end holds only what
// is written now, and its window holds for as long as that end does.
void move_window_at_end(OpenFile& file, u64 written_up_to) {
  std::vector<ReadWindow>& windows = file.windows;
  const u64 start = written_up_to - written_up_to % ReadWindow::kBlockBytes;
  if (windows.empty() || start < file.end.at || windows.front().length != ReadWindow::kBlockBytes ||
      !windows.front().has_end_of_file() || windows.front().start >= start)
    return;
  if (!windows.front().is_reused) windows.erase(windows.begin());
  file.put_first({start, ReadWindow::kBlockBytes, "", file.end.seen});
}

}  // namespace

u64 credit_for(u64 free_bytes) {
  constexpr u64 kReserve = 256 << 20, kMostCredit = 256 << 20, kShares = 16;
  return free_bytes > kReserve ? std::min((free_bytes - kReserve) / kShares, kMostCredit) : 0;
}

bool FileFacts::is_memory_device(u32 minor_number) const {
  return (flags & O_PATH) == 0 && S_ISCHR(status.st_mode) && status.st_rdev == makedev(1, minor_number);
}

// FUSE may describe the file that has taken the name since, although the descriptor still reads the old one.
void FileFacts::identify(const struct stat& as, u32 open_flags) {
  has_lost_path |= status.st_ino != 0 && status.st_ino != as.st_ino;
  status = as;
  flags = open_flags & ~O_CLOEXEC;
  switch ((flags & O_PATH) != 0 ? 0 : as.st_mode & S_IFMT) {
    case S_IFREG: type = Type::file; break;
    case S_IFDIR: type = Type::directory; break;
    case S_IFIFO: type = Type::pipe; break;
    default: type = is_memory_device(3) ? Type::null : Type::other;
  }
  is_no_terminal |= type != Type::other;
  has_events_from_home |= type != Type::other || S_ISCHR(as.st_mode) || (flags & O_PATH) != 0;
  closes_at_once |=
      (type != Type::other && type != Type::file) || is_path_of_directory() || yields_zeros() || yields_random_bytes();
}

void OpenFile::take_report(const HomeDescriptor& found, std::string_view found_path) {
  identify({.st_dev = found.device, .st_ino = found.inode, .st_mode = found.mode, .st_rdev = found.special_device},
           found.flags);
  constexpr std::array<std::string_view, 3> kPlainObjects{"anon_inode:[eventfd]", "anon_inode:[eventpoll]",
                                                          "anon_inode:[pidfd]"};
  has_events_from_home |= S_ISSOCK(found.mode) || std::ranges::contains(kPlainObjects, found_path);
  described = {};
  is_created = false;  // Its owner is not known any more.
  if (found_path.starts_with('/') && !deferred) path = found_path;
}

void OpenFile::take_description(const wire::Description& description) {
  constexpr u64 kZfs = 0x2fc12fc1, kBcachefs = 0xca451a4e;
  constexpr std::array<u64, 12> kLocal{EXT4_SUPER_MAGIC,
                                       XFS_SUPER_MAGIC,
                                       BTRFS_SUPER_MAGIC,
                                       F2FS_SUPER_MAGIC,
                                       OVERLAYFS_SUPER_MAGIC,
                                       TMPFS_MAGIC,
                                       RAMFS_MAGIC,
                                       SQUASHFS_MAGIC,
                                       ISOFS_SUPER_MAGIC,
                                       EROFS_SUPER_MAGIC_V1,
                                       kZfs,
                                       kBcachefs};
  identify(std::bit_cast<struct stat>(description.status), description.open_flags);
  knows_flags = type != Type::other;
  knows_file_system = true;
  is_local |= type == Type::file && std::ranges::count(kLocal, description.fs_type) != 0;
  lacks_reflinks = description.fs_type == EXT4_SUPER_MAGIC || description.fs_type == TMPFS_MAGIC;
  const bool is_nfs = type == Type::file && description.fs_type == NFS_SUPER_MAGIC;
  is_plain |= (is_local && type == Type::file) || is_nfs || (type == Type::file && description.free_bytes != 0);
  closes_at_once |= is_local || (type == Type::file && is_read_only() && description.fs_type != FUSE_SUPER_MAGIC);
  credit = 0;
  if (!is_writable() || (flags & (O_SYNC | O_DIRECT)) != 0) return;
  if (type == Type::pipe && (flags & O_NONBLOCK) == 0 && !is_spliced) credit = description.pipe_room;
  pipe_pages = credit / (kPageSize / 2);
  if (type != Type::file || description.size_limit != RLIM_INFINITY || std::cmp_greater(status.st_size, kFarOut))
    return;
  // NFS itself reports a lack of space only at a later write, fsync or close.
  const u64 free_bytes = is_nfs ? UINT64_MAX : description.free_bytes;
  if (has_just_changed(status, description.now_s))
    credit = credit_for(free_bytes);
  else if (free_bytes != 0)
    writes_for_home = 1;  // An old file may be cached for its age alone, so a write at home must first make it young.
}

bool OpenFile::update(const wire::Description& description, u64 asked_at) {
  if (std::bit_cast<struct stat>(description.status).st_mode == 0 || updated_at > asked_at) return false;
  take_description(description);
  described = {};
  updated_at = asked_at;
  return true;
}

// A pipe's room allows for pages that are only half full, but no write of up to a page takes more than one.
void OpenFile::spend_credit(u64 bytes) {
  credit -= std::min(credit, bytes);
  pipe_pages -= std::min(pipe_pages, page_up(bytes) / kPageSize);
  if (pipe_pages != 0) credit = std::max(credit, kPageSize);
}

bool OpenFile::may_free_space() const {
  return type == Type::file && !is_only_here() && (name.expired() || !is_installed_file(path));
}

// An offset that no other process shares shows only in /proc.
std::chrono::milliseconds OpenFile::delay_of_offset() const {
  return sharing == Sharing::none && !is_only_here() ? Outbox::kLater : Outbox::kSoon;
}

// A program that writes whole buffers to a file leaves its readers behind by itself.
std::chrono::milliseconds OpenFile::delay_of_write(size_t bytes) const {
  constexpr size_t kBufferBytes = 4'096;
  return type == Type::file && bytes >= kBufferBytes ? Outbox::kLater : Outbox::kSoon;
}

// If a directory of ext4 is first read at its end, it lists nothing after a rewind.
u32 OpenFile::call_for_offset() const {
  const bool is_at_end_of_ext4 = type == Type::directory && offset == INT64_MAX;
  return has_lasting_offsets && !is_at_end_of_ext4 ? SYS_lseek : wire::kPostSkipEntries;
}

// Another process that has the open file may have set O_APPEND.
void OpenFile::note_write(const wire::PostedCall& call, std::span<const u8> bytes, u64 changed_before) {
  const std::optional<u64> at = call.nr == SYS_pwrite64 ? call.args[3] : offset;
  const auto follow = [&](Observation& seen) {
    const bool is_sure = call.nr == SYS_pwrite64 || has_offset(seen.knowledge);
    if (is_sure && seen.asked_at >= changed_before) seen.asked_at = next_tick();
  };
  if (!at || (flags & O_APPEND) != 0 || sharing == Sharing::active) {
    windows.clear();
  } else {
    move_window_at_end(*this, *at + bytes.size());
    end.at = std::max(end.at, *at + bytes.size());
    follow(end.seen);
  }
  for (ReadWindow& window : windows) {
    window.apply(*at, bytes);
    follow(window.seen);
  }
  spend_credit(bytes.size());
  if (call.nr == SYS_pwrite64) return;
  uses_at_write = uses;
  written_at = std::chrono::steady_clock::now();
  if ((flags & O_APPEND) != 0) offset.reset();
  if (offset) *offset += bytes.size();
}

void OpenFile::make_room_for(const ReadWindow& window) {
  std::erase_if(windows, [&](const ReadWindow& other) {
    return last_batch == 0 || other.length != ReadWindow::kBlockBytes || other.start == window.start;
  });
  if (windows.size() == ReadWindow::kMostBlocks) windows.pop_back();
}

void OpenFile::put_first(ReadWindow window) {
  make_room_for(window);
  windows.insert(windows.begin(), std::move(window));
}

// A call comes here twice if it needs a worker, so a run keeps the start of its last read. A new one has none.
bool OpenFile::continues_run(u64 at, u64 bytes) {
  const bool continues = std::erase_if(runs, [&](const auto& run) { return run.first == at || run.second == at; }) != 0;
  if (runs.size() == wire::FileDigestRequest::kMostBlocks) runs.erase(runs.begin());
  runs.emplace_back(continues ? at : at + bytes, at + bytes);
  return continues;
}

std::shared_ptr<const Fd> OpenFile::begin_mapping(std::shared_ptr<const Fd> copy) {
  mapped = std::move(copy);
  std::shared_ptr<Copies> held = mappers.lock();
  if (!held) mappers = held = std::make_shared<Copies>();
  held->insert(mapped);
  return {held, mapped.get()};
}

}  // namespace omig::host
