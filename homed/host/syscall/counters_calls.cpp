// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/counters_calls.h"

#include <sys/file.h>
#include <sys/mman.h>
#include <sys/syscall.h>

#include <thread>

#include "homed/host/process/home_room.h"
#include "homed/host/syscall/remote_mmap.h"
#include "homed/process/named_files.h"

namespace omig::host {
namespace {

constexpr u64 kAddress = kRemoteSlotsEnd;  // No kernel chooses this by itself, so it is free on both nodes.
constexpr u32 kAccess = PROT_READ | PROT_WRITE;

struct NewCounters {
  std::unique_lock<std::mutex> growing;
  std::shared_ptr<GuestThread> thread;
  HomeFd fd;
  image::File file;
  std::vector<u64> words = std::vector<u64>(file.size_bytes / sizeof(u64));
  Fd memory = empty_copy(file.size_bytes);

  bool copy_from_home() {
    const std::span bytes(reinterpret_cast<u8*>(words.data()), file.size_bytes);
    return thread->deputy.read(fd, 0, bytes) == std::ssize(bytes) &&
           pwrite(memory.get(), bytes.data(), bytes.size(), 0) == std::ssize(bytes);
  }

  // The thread stands behind its call, with the address as the result.
  void finish() {
    Guest& guest = *thread->guest;
    const u64 bytes = file.size_bytes;
    if (!map_on_both_nodes(*thread,
                           {kAddress, bytes, kAccess, MAP_SHARED | MAP_FIXED_NOREPLACE, static_cast<u64>(fd.value), 0}))
      return resume_behind_call(*thread, kNeedsSharedMemory);
    const i32 number = guest.files.add_first_segment(file, std::move(memory), fd);
    const image::Vma view{kAddress, kAddress + bytes, 0, number, kAccess, image::kSegment, image::VmaKind::file};
    run_on_tracer(*thread, [&] { guest.jvm_counters.note_mapped(view, std::move(words)); });
    resume_behind_call(*thread, nullptr);
  }
};

}  // namespace

bool may_map_counters(const Request& request) {
  const auto& [address, bytes, prot, flags, fd, offset] = request.args;
  Guest& guest = request.guest();
  return address == 0 && bytes != 0 && bytes <= JvmCounters::kMostBytes && bytes % kPageSize == 0 && prot == kAccess &&
         flags == MAP_SHARED && offset == 0 && guest.can_post() && !guest.is_of_vfork && !guest.remote.is_on() &&
         guest.files.segments().empty() && protection_interval(guest).count() == 0 &&
         guest.cache.descriptors.is_only_descriptor(request.fd_arg(4));
}

// Home reports any error itself when the process repeats the call there.
Verdict map_counters(Request& request, const std::string& path, const struct stat& status) {
  const image::File file{path, request.args[1], "", image::File::Segment::file, status.st_dev, status.st_ino};
  const auto made = std::make_shared<NewCounters>(NewCounters{
      std::unique_lock(request.guest().remote.growing), request.thread.shared_from_this(), request.fd_arg(4), file});
  // Another thread may have made a mapping while this one waited for the lock.
  if (!may_map_counters(request) || std::cmp_not_equal(status.st_size, file.size_bytes) || !made->copy_from_home())
    return Verdict::go_home(kNeedsSharedMemory);
  return {.kind = Verdict::Kind::answer,
          .value = kAddress,
          .descriptor = std::shared_ptr<const Fd>(made, &made->memory),
          .descriptor_at = kRemoteMmapFd,
          .afterwards = [made] { made->finish(); }};
}

// A starting JVM locks the files of all others for a moment, to see whether they are stale. Away that moment lasts for
// round trips, and a JVM that finds its new file locked prints a warning on its stdout. To it, a retry is a slow call.
Verdict retry_lock_of_counters(Request& request, i64 result) {
  constexpr milliseconds kLongest{1'000}, kPause{10};
  Guest& guest = request.guest();
  const auto is_new_file = [&] {
    const auto file = guest.cache.descriptors.find(request.fd_arg(0));
    return file && file->sharing == OpenFile::Sharing::none && file->is_writable() && file->status.st_size == 0;
  };
  if (result != -EWOULDBLOCK || guest.protection.is_exact || !is_new_file()) return Verdict::answer(result);
  if (!request.may_block) return Verdict::needs_worker();
  if (!is_jvm_counters(guest.home_pid.value, request.home.path_of(request.fd_arg(0)))) return Verdict::answer(result);
  for (const auto end = SteadyClock::now() + kLongest; result == -EWOULDBLOCK && SteadyClock::now() < end;) {
    std::this_thread::sleep_for(kPause);
    result = request.home.call(SYS_flock, {request.args[0], request.args[1]});
  }
  return Verdict::answer(result);
}

}  // namespace omig::host
