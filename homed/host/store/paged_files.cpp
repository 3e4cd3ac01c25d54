// SPDX-License-Identifier: Apache-2.0
#include "homed/host/store/paged_files.h"

#include <fcntl.h>
#include <poll.h>
#include <sys/eventfd.h>
#include <sys/syscall.h>
#include <sys/uio.h>

#include <cstring>

#include "homed/host/net/deputy.h"
#include "lib/os/proc.h"

namespace omig::host {
namespace {

template <typename T>
T start_of(std::span<const u8> bytes) {
  T value{};
  std::memcpy(&value, bytes.data(), std::min(bytes.size(), sizeof value));
  return value;
}

// Gives the calling thread a table of descriptors of its own, with only these two.
bool keep_only(int one, int other) {
  const auto low = static_cast<unsigned>(std::min(one, other));
  const auto high = static_cast<unsigned>(std::max(one, other));
  if (close_range(high + 1, ~0U, CLOSE_RANGE_UNSHARE) != 0) return false;
  close_range(STDERR_FILENO + 1, low - 1, 0);
  close_range(low + 1, high - 1, 0);
  return true;
}

}  // namespace

PagedFiles::PagedFiles(FuseMount mount, WorkerPool& workers, Fetch fetch)
    : mount_(std::move(mount)), workers_(workers), fetch_(std::move(fetch)) {}

bool PagedFiles::is_usable() {
  std::call_once(starting_, [this] { is_served_ = mount_ && start(); });
  return is_served_;
}

Fd PagedFiles::open(const struct stat& at_home, const Proof& proof) {
  constexpr size_t kMostRecent = 32;
  if (!is_usable()) return {};
  Version version{{at_home.st_dev, at_home.st_ino}};
  if (proof.is_settled)
    version.settled_ctime = {at_home.st_ctim.tv_sec, at_home.st_ctim.tv_nsec};
  else
    version.name = reinterpret_cast<uintptr_t>(proof.name.get());
  const bool is_proven = proof.is_settled || proof.name;
  Fd oldest;  // It is closed without the lock, because the server may have to answer that.
  // Only a version that is known by its name can be passed to drop_pages().
  const auto turn = version.name != 0 ? std::unique_lock(dropping_) : std::unique_lock<std::mutex>();
  std::unique_lock lock(mutex_);
  const u64 number = numbers_.try_emplace(version, ++last_number_).first->second;
  File& file = files_[number];
  file.version = version;
  file.name = proof.name;
  // A smaller size could be the older one, and would take written pages from private mappings.
  file.size = std::max<u64>(file.size, at_home.st_size);
  file.is_stale |= !is_proven;
  ++file.references;
  lock.unlock();
  Fd opened = open_number(number);
  if (struct stat status{}; device_number_ == 0 && fstat(opened.get(), &status) == 0) device_number_ = status.st_dev;
  lock.lock();
  forget(number, 1);
  if (is_proven && opened && std::ranges::count(recent_, number, &std::pair<u64, Fd>::first) == 0)
    recent_.emplace_back(number, fcntl(opened.get(), F_DUPFD_CLOEXEC, 0));
  if (recent_.size() > kMostRecent) {
    oldest = std::move(recent_.front().second);
    recent_.pop_front();
  }
  return opened;
}

Fd PagedFiles::open_number(u64 number) const {
  return Fd(openat(mount_.root.get(), std::to_string(number).c_str(), O_RDONLY | O_CLOEXEC));
}

// The kernel drops them in the open that finds the file stale, so no other open must take that from this one.
bool PagedFiles::drop_pages(FileId id) {
  const std::lock_guard turn(dropping_);
  std::unique_lock lock(mutex_);
  if (id.first != device_number_ || !files_.contains(id.second)) return false;
  files_[id.second].is_stale = true;
  lock.unlock();
  return open_number(id.second).valid();
}

bool PagedFiles::contains(int fd) const {
  struct stat status{};
  return device_number_ != 0 && fstat(fd, &status) == 0 && status.st_dev == device_number_;
}

bool PagedFiles::start() {
  wakeup_ = Fd(eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK));
  std::promise<bool> promise;
  std::future<bool> has_started = promise.get_future();
  if (!wakeup_ || !workers_.try_submit([this] { fetch_reads(); })) return false;
  try {
    std::thread(&PagedFiles::serve, this, std::move(promise)).detach();
  } catch (const std::system_error&) {  // At a limit of processes files are copied whole.
    return false;
  }
  const bool is_served = has_started.get();
  mount_.device.reset();
  return is_served;
}

// A thread of the host that waits for an answer cannot be killed until the device is closed, and it would keep the
// device open if it shared this thread's descriptors. For the same reason this thread must not start others.
// The thread sanitizer assumes one table of descriptors, so the device is used through syscall(), which it ignores.
void PagedFiles::serve(std::promise<bool> has_started) {
  const bool is_alone = keep_only(device_, wakeup_.get());
  has_started.set_value(is_alone);
  std::vector<u8> message(2 * FUSE_MIN_READ_BUFFER);
  std::array<pollfd, 2> waits{{{device_, POLLIN, 0}, {wakeup_.get(), POLLIN, 0}}};
  while (is_alone && (waits[0].revents & POLLERR) == 0) {
    poll(waits.data(), waits.size(), -1);
    if (eventfd_t count = 0; waits[1].revents != 0) eventfd_read(wakeup_.get(), &count);
    const ssize_t got = waits[0].revents != 0 ? syscall(SYS_read, device_, message.data(), message.size()) : 0;
    const std::lock_guard lock(mutex_);
    if (got >= static_cast<ssize_t>(sizeof(fuse_in_header)))
      take(start_of<fuse_in_header>(message), std::span(message).first(got).subspan(sizeof(fuse_in_header)));
    for (const Read& done : std::exchange(fetched_, {}))
      reply_in_pieces(done.unique, done.bytes.pieces.empty() ? EIO : 0, done.bytes.pieces);
  }
}

// The mutex is held.
void PagedFiles::take(const fuse_in_header& header, std::span<const u8> body) {
  switch (header.opcode) {
    case FUSE_INIT: {
      constexpr u32 kMinor = 31;
      const fuse_init_out init{.major = FUSE_KERNEL_VERSION,
                               .minor = kMinor,
                               .max_readahead = kReadAhead,
                               .flags = FUSE_ASYNC_READ,
                               .max_write = kPageSize};
      return reply(header.unique, 0, bytes_of(init));
    }
    case FUSE_LOOKUP:
      return describe(header, leading_integer<u64>({reinterpret_cast<const char*>(body.data()), body.size()}));
    case FUSE_GETATTR: return describe(header, header.nodeid);
    case FUSE_OPEN: {
      const bool is_stale = !files_.contains(header.nodeid) || std::exchange(files_[header.nodeid].is_stale, false);
      const fuse_open_out opened{.open_flags = FOPEN_NOFLUSH | (is_stale ? 0U : FOPEN_KEEP_CACHE)};
      return reply(header.unique, 0, bytes_of(opened));
    }
    case FUSE_READ: {
      const auto asked = start_of<fuse_read_in>(body);
      const FileId file{device_number_, header.nodeid};
      to_fetch_.push_back({header.unique, {file, asked.offset, asked.size, static_cast<pid_t>(header.pid)}});
      return asked_.notify_one();
    }
    case FUSE_FORGET: return forget(header.nodeid, start_of<fuse_forget_in>(body).nlookup);
    case FUSE_BATCH_FORGET:
      for (size_t at = sizeof(fuse_batch_forget_in); at < body.size(); at += sizeof(fuse_forget_one)) {
        const auto one = start_of<fuse_forget_one>(body.subspan(at));
        forget(one.nodeid, one.nlookup);
      }
      return;
    case FUSE_INTERRUPT: return;  // A page fault is not interrupted by a signal.
    case FUSE_RELEASE: return reply(header.unique, 0);
    default: return reply(header.unique, ENOSYS);
  }
}

// The kernel may keep none of this, so each open brings it the present size.
void PagedFiles::describe(const fuse_in_header& header, u64 number) {
  const auto file = files_.find(number);
  if (file == files_.end()) return reply(header.unique, ENOENT);
  const fuse_attr attributes{.ino = number, .size = file->second.size, .mode = S_IFREG | S_IRUSR, .nlink = 1};
  if (header.opcode == FUSE_GETATTR) return reply(header.unique, 0, bytes_of(fuse_attr_out{.attr = attributes}));
  ++file->second.references;
  reply(header.unique, 0, bytes_of(fuse_entry_out{.nodeid = number, .attr = attributes}));
}

void PagedFiles::reply(u64 unique, int error, std::span<const u8> body) const {
  reply_in_pieces(unique, error, std::array{std::string_view(reinterpret_cast<const char*>(body.data()), body.size())});
}

// The write fails if the request has been withdrawn.
void PagedFiles::reply_in_pieces(u64 unique, int error, std::span<const std::string_view> pieces) const {
  fuse_out_header header{sizeof header, -error, unique};
  std::vector<iovec> parts{{&header, sizeof header}};
  for (const std::string_view piece : pieces) {
    parts.push_back({const_cast<char*>(piece.data()), piece.size()});
    header.len += piece.size();
  }
  syscall(SYS_writev, device_, parts.data(), parts.size());
}

// The mutex is held.
void PagedFiles::forget(u64 number, u64 count) {
  const auto file = files_.find(number);
  if (file == files_.end() || (file->second.references -= count) != 0) return;
  numbers_.erase(file->second.version);
  files_.erase(file);
}

// A fetch may wait for long, so the last idle fetcher first starts another. At a limit of processes it goes on alone.
void PagedFiles::fetch_reads() {
  constexpr u32 kMostIdle = 2;
  for (std::unique_lock lock(mutex_);; ++idle_fetchers_) {
    asked_.wait(lock, [this] { return !to_fetch_.empty(); });
    Read read = std::move(to_fetch_.front());
    to_fetch_.pop_front();
    const bool is_last = idle_fetchers_ == 1;
    if (!is_last) --idle_fetchers_;
    lock.unlock();
    if (is_last && !workers_.try_submit([this] { fetch_reads(); })) {
      const std::lock_guard again(lock);
      --idle_fetchers_;
    }
    read.bytes = fetch_(read.request);
    lock.lock();
    fetched_.push_back(std::move(read));
    lock.unlock();
    eventfd_write(wakeup_.get(), 1);  // The server would otherwise wake only to wait for the lock.
    lock.lock();
    if (idle_fetchers_ >= kMostIdle) return;
  }
}

}  // namespace omig::host
