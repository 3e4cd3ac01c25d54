// SPDX-License-Identifier: Apache-2.0
// The host may revoke a delegation, a handler or another thread may use it, and the process may move, between any two
// instructions here. So each call takes effect by one compare-and-swap, and takes its usual way if that fails.
#include "preload/delegated_calls.h"

#include "preload/access_log.h"
#include "preload/engine/sys.h"
#include "preload/next_function.h"
#include "preload/searched_names.h"

namespace omig {
namespace {

using direct::DelegatedFile;
using engine::addr;
using engine::sys;

// Before glibc 2.33 some of these do not exist, and neither do they in musl.
Next<long(int, void*, u64)> next_read{"read"};
Next<long(int, void*, u64, long)> next_pread{"pread"}, next_pread64{"pread64"};
Next<int(const char*, int, ...)> next_open{"open"}, next_open64{"open64"};
Next<int(int)> next_close{"close"}, next_isatty{"isatty"};
Next<long(int, long, int)> next_lseek{"lseek"}, next_lseek64{"lseek64"};
Next<int(int, void*)> next_fstat{"fstat"}, next_fstat64{"fstat64"};
Next<int(const char*, void*)> next_stat{"stat"}, next_stat64{"stat64"};
Next<int(int, int, void*)> next_fxstat{"__fxstat"}, next_fxstat64{"__fxstat64"};
Next<int(int, const char*, void*)> next_xstat{"__xstat"}, next_xstat64{"__xstat64"};

void copy(void* to, const volatile u8* from, u64 bytes) {
  asm volatile("rep movsb" : "+D"(to), "+S"(from), "+c"(bytes) : : "memory");
}

// A call that fails to commit may then return fewer bytes, or an error, and must have left the rest of its buffer
// alone. So an answer waits here for the commit. A thread or handler that finds this in use takes the usual way.
// This section comes last, so that all other variables share one page, which is all that a start has to touch.
// NOLINTNEXTLINE(modernize-avoid-c-arrays): There is no C++ library here.
[[gnu::section(".lbss")]] u8 staged[direct::DelegationArea::kWindowBytes];
bool is_staging;

bool copy_out(void* to, const volatile u8* from, u64 bytes, const auto& commit) {
  if (bytes > sizeof staged || !is_accessible(to, bytes, direct::kPopulateWrite) ||
      __atomic_test_and_set(&is_staging, __ATOMIC_ACQUIRE))
    return false;
  copy(staged, from, bytes);
  const bool is_committed = commit();
  if (is_committed) copy(to, staged, bytes);
  __atomic_clear(&is_staging, __ATOMIC_RELEASE);
  return is_committed;
}

// One call on the delegated file. What is read from `file` meanwhile counts only if commit() succeeds.
class Transaction {
 public:
  // The state comes first, because a handler that forks leaves the child without an area of its own.
  explicit Transaction(int fd)
      : state_(has_delegation_area() ? file.state : 0),
        is_valid_((state_ & DelegatedFile::kValid) != 0 && may_be_delegated(fd)) {}

  bool is_valid() const { return is_valid_ && file.state == state_; }
  bool is_whole() const { return is_valid_ && file.is_whole != 0; }
  bool may_seek() const { return is_valid_ && file.may_seek != 0; }
  u64 offset() const { return file.base + (state_ & DelegatedFile::kPosition); }
  bool commit() { return replace(state_); }
  bool commit_offset(u64 to) {
    const u64 position = to - file.base;
    return position <= DelegatedFile::kPosition && replace((state_ & ~DelegatedFile::kPosition) | position);
  }
  bool commit_close() { return replace((state_ & ~DelegatedFile::kValid) | DelegatedFile::kClosed); }

  volatile DelegatedFile& file = delegation_area().file;

 private:
  bool replace(u64 state) {
    return __atomic_compare_exchange_n(&file.state, &state_, state | DelegatedFile::kUsed, false, __ATOMIC_SEQ_CST,
                                       __ATOMIC_SEQ_CST);
  }

  u64 state_;
  const bool is_valid_;
};

// Returns null unless one extent has all of these bytes.
const volatile u8* find_in_window(u64 offset, u64 bytes) {
  if (bytes == 0) return delegation_area().window;
  for (const volatile DelegatedFile::Extent& extent : delegation_area().file.extents)
    if (extent.has(offset, bytes)) return delegation_area().window + extent.in_window + (offset - extent.offset);
  return nullptr;
}

// Returns -1 if the call has to take its usual way.
long read_at(const Transaction& call, void* bytes, u64 count, u64 at, const auto& commit) {
  constexpr u64 kMostCount = 1U << 30, kEndOfAddresses = 0x7ffffffff000;  // The kernel refuses a range beyond that.
  const u64 size = call.file.size;
  if (count - 1 >= kMostCount || addr(bytes) > kEndOfAddresses - count || at > size) return -1;
  act_on_cancellation();
  const u64 taken = count < size - at ? count : size - at;
  const volatile u8* const from = taken == count || call.may_seek() ? find_in_window(at, taken) : nullptr;
  return from != nullptr && call.is_valid() && copy_out(bytes, from, taken, [&] { return commit(taken); })
             ? static_cast<long>(taken)
             : -1;
}

long pread_with(decltype(next_pread)& next, int fd, void* bytes, u64 count, long at) {
  if (Transaction call(fd); call.may_seek() && next.is_glibcs())
    if (const long got = read_at(call, bytes, count, at, [&](u64) { return call.commit(); }); got >= 0) return got;
  return next.get() != nullptr ? next.get()(fd, bytes, count, at)
                               : result(sys(__NR_pread64, fd, addr(bytes), count, at));
}

bool stat_directly(int fd, void* status) {
  Transaction call(fd);
  return call.is_whole() && copy_out(status, call.file.status, direct::kStatusBytes, [&] { return call.commit(); });
}

bool is_same_path(const char* path, const volatile direct::DelegatedName& name) {
  for (u64 i = 0; i < sizeof name.path && path[i] == name.path[i]; ++i)
    if (path[i] == 0) return true;
  return false;
}

bool stat_directly(const char* path, void* status) {
  if (!has_delegation_area() || delegation_area().names[0].serial == 0 ||
      !is_accessible(path, 1, direct::kPopulateRead) || length_of_path(path) == 0)
    return false;
  for (const volatile direct::DelegatedName& name : delegation_area().names)
    if (const u64 serial = name.serial; serial != 0 && is_same_path(path, name))
      return copy_out(status, name.status, direct::kStatusBytes,
                      [&] { return name.serial == serial && has_delegation_area(); });
  return false;
}

long stat_by_kernel(int fd, void* status) { return result(sys(__NR_fstat, fd, addr(status))); }
long stat_by_kernel(const char* path, void* status) { return result(sys(__NR_stat, addr(path), addr(status))); }

bool is_absent(int /*fd*/) { return false; }
bool is_absent(const char* path) { return end_of_absent_name(path, false) != 0; }

void log_stat(int /*fd*/) {}
void log_stat(const char* path) { log_access(direct::AccessLog::kStat, path); }

// Programs that were built for a glibc before 2.33 also pass the version of their struct.
int stat_with(auto& next, auto file, void* status, auto... version) {
  if (next.is_glibcs() && ((version == 1) && ...)) {
    if (stat_directly(file, status)) return 0;
    if (is_absent(file)) return static_cast<int>(result(-ENOENT));
  }
  const int error =
      next.get() != nullptr ? next.get()(version..., file, status) : static_cast<int>(stat_by_kernel(file, status));
  if (error == 0) log_stat(file);
  return error;
}

// Only home knows how far a seek may lead beyond the end. One to before the start wraps around, and counts as that.
long seek_with(decltype(next_lseek)& next, int fd, long distance, int whence) {
  constexpr u32 kFromStart = 0, kFromCurrent = 1, kFromEnd = 2;
  if (Transaction call(fd); call.may_seek() && static_cast<u32>(whence) <= kFromEnd && next.is_glibcs()) {
    const u64 from = whence == kFromStart ? 0 : whence == kFromCurrent ? call.offset() : call.file.size;
    if (const u64 to = from + distance; to <= call.file.size && call.commit_offset(to)) return static_cast<long>(to);
  }
  return next.get() != nullptr ? next.get()(fd, distance, whence) : result(sys(__NR_lseek, fd, distance, whence));
}

int open_with(decltype(next_open)& next, const char* path, int flags, u32 mode) {
  constexpr int kOnlyReading = 02304400;  // O_CLOEXEC, O_DIRECTORY, O_LARGEFILE, O_NONBLOCK and O_NOCTTY
  const bool only_reads = (flags & ~kOnlyReading) == 0;
  if (only_reads && next.is_glibcs() && is_absent(path)) {
    act_on_cancellation();
    return static_cast<int>(result(-ENOENT));
  }
  const int fd = next.get() != nullptr ? next.get()(path, flags, mode)
                                       : static_cast<int>(result(sys(__NR_open, addr(path), flags, mode)));
  if (fd >= 0 && only_reads) log_access(direct::AccessLog::kOpen, path);
  return fd;
}

}  // namespace

bool is_accessible(const void* memory, u64 bytes, u64 advice) {
  const u64 page = page_down(addr(memory)), length = addr(memory) - page + bytes;
  const bool is_beside_frame = page == page_down(addr(__builtin_frame_address(0))) && length <= kPageSize;
  return bytes == 0 || is_beside_frame || sys(__NR_madvise, page, length, advice) == 0;
}

u64 length_of_path(const char* path) {
  constexpr u64 kPathMax = 4096;
  for (u64 length = 0; length < kPathMax; ++length) {
    if (length != 0 && addr(path + length) % kPageSize == 0 && !is_accessible(path + length, 1, direct::kPopulateRead))
      break;
    if (path[length] == 0) return length;
  }
  return 0;
}

long read_directly(int fd, void* bytes, u64 count) {
  Transaction call(fd);
  if (!call.is_valid() || !next_read.is_glibcs()) return -1;
  const u64 at = call.offset();
  return read_at(call, bytes, count, at, [&](u64 taken) { return call.commit_offset(at + taken); });
}

#pragma GCC visibility push(default)
extern "C" {

long read(int fd, void* bytes, u64 count) {
  if (const long got = read_directly(fd, bytes, count); got >= 0) return got;
  return next_read.get() != nullptr ? next_read.get()(fd, bytes, count)
                                    : result(sys(__NR_read, fd, addr(bytes), count));
}

int close(int fd) {
  if (Transaction call(fd); call.is_whole() && next_close.is_glibcs()) {
    act_on_cancellation();
    if (call.commit_close()) return 0;
  }
  return next_close.get() != nullptr ? next_close.get()(fd) : static_cast<int>(result(sys(__NR_close, fd)));
}

int isatty(int fd) {
  constexpr u64 kGetWindowSize = 0x5413;
  if (Transaction call(fd); call.is_valid() && next_isatty.is_glibcs() && call.commit()) {
    result(-ENOTTY);
    return 0;
  }
  u64 size = 0;
  return next_isatty.get() != nullptr ? next_isatty.get()(fd)
                                      : int{result(sys(__NR_ioctl, fd, kGetWindowSize, addr(&size))) == 0};
}

// The mode comes in the same register whether the function is variadic or not.
int open(const char* path, int flags, u32 mode) { return open_with(next_open, path, flags, mode); }
int open64(const char* path, int flags, u32 mode) { return open_with(next_open64, path, flags, mode); }

long pread(int fd, void* bytes, u64 count, long at) { return pread_with(next_pread, fd, bytes, count, at); }
long pread64(int fd, void* bytes, u64 count, long at) { return pread_with(next_pread64, fd, bytes, count, at); }
long lseek(int fd, long distance, int whence) { return seek_with(next_lseek, fd, distance, whence); }
long lseek64(int fd, long distance, int whence) { return seek_with(next_lseek64, fd, distance, whence); }
int fstat(int fd, void* status) { return stat_with(next_fstat, fd, status); }
int fstat64(int fd, void* status) { return stat_with(next_fstat64, fd, status); }
int stat(const char* path, void* status) { return stat_with(next_stat, path, status); }
int stat64(const char* path, void* status) { return stat_with(next_stat64, path, status); }

// NOLINTBEGIN(bugprone-reserved-identifier,readability-identifier-naming): These are the C library's names.
int __fxstat(int version, int fd, void* status) { return stat_with(next_fxstat, fd, status, version); }
int __fxstat64(int version, int fd, void* status) { return stat_with(next_fxstat64, fd, status, version); }
int __xstat(int version, const char* path, void* status) { return stat_with(next_xstat, path, status, version); }
int __xstat64(int version, const char* path, void* status) { return stat_with(next_xstat64, path, status, version); }
// NOLINTEND(bugprone-reserved-identifier,readability-identifier-naming)
}
#pragma GCC visibility pop

}  // namespace omig
