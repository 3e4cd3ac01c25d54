// SPDX-License-Identifier: Apache-2.0
#include "homed/host/platform/guard_regions.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <sys/ioctl.h>
#include <sys/syscall.h>

#include <thread>

#include "homed/host/memory/advice.h"
#include "homed/host/memory/pre_copy.h"
#include "homed/host/memory/restore.h"
#include "homed/host/platform/kernel_abilities.h"
#include "lib/os/proc.h"

namespace omig::host {
namespace {

// A thread's descriptor lies at the top of its stack, also while that waits to be used again. Three of its words in a
// row are the stack's start, its size and the size of its guard.
bool is_below_thread_stack(pid_t guest, Range guard, u64 limit) {
  constexpr u64 kNearTop = 4 * kPageSize;
  constexpr size_t kWords = kPageSize / sizeof(u64);
  std::array<u64, kWords + 2> words{};
  for (const Range& run : pages_in(guest, Ranges(Range(guard.upper(), limit)))) {
    for (u64 page = run.lower(); page < run.upper(); page += kPageSize) {
      std::copy_n(&words[kWords], 2, words.begin());
      if (!read_memory(guest, page, &words[2], kPageSize)) return false;
      for (size_t i = 0; i < kWords; ++i)
        if (words[i] == guard.lower() && words[i] + words[i + 1] - page <= kNearTop &&
            words[i + 2] == boost::icl::length(guard))
          return true;
    }
  }
  return false;
}

bool are_below_thread_stacks(pid_t guest, std::span<const image::Vma> vmas, const Ranges& guards) {
  for (auto guard = guards.begin(); guard != guards.end(); ++guard) {
    const auto vma = std::ranges::upper_bound(vmas, guard->upper(), {}, &image::Vma::end);
    if (vma == vmas.end()) return false;
    const auto next = std::next(guard);
    if (!is_below_thread_stack(guest, *guard, next == guards.end() ? vma->end : std::min(vma->end, next->lower())))
      return false;
  }
  return true;
}

// A notification can be received before its thread has gone to sleep, and /proc tells nothing until then.
std::optional<u64> stack_pointer_in_call(pid_t tid) {
  constexpr size_t kField = 7;
  constexpr int kMostLooks = 1000;
  for (int look = 0; look < kMostLooks; ++look) {
    const std::string text = read_file(proc_file(tid, "syscall"), 512);
    const std::vector<std::string_view> fields = split_at(text, ' ');
    if (fields.size() > kField) return leading_integer<u64>(fields[kField].substr(2), 16);
    if (!text.starts_with("running")) break;
    std::this_thread::sleep_for(std::chrono::milliseconds(1));
  }
  return std::nullopt;
}

}  // namespace

Expected<> install_guards(pid_t guest, const EngineHead& engine, std::span<const image::Vma> vmas, const Ranges& guards,
                          const std::string& node) {
  const bool has_kernel = (own_kernel_abilities() & kKernelGuardRegions) != 0;
  if (!has_kernel && !are_below_thread_stacks(guest, vmas, guards))
    return failure(ErrorCode::unfit_for_program,
                   fmt::format("it has guard regions (MADV_GUARD_INSTALL), which need Linux 6.13 on {}", node));
  std::vector<BatchOp> ops;
  for (const Range& guard : guards)
    ops.push_back(has_kernel
                      ? op(SYS_madvise, guard.lower(), boost::icl::length(guard), kMadvGuardInstall, 0, 0, 0, true)
                      : op(SYS_mprotect, guard.lower(), boost::icl::length(guard), PROT_NONE));
  if (const long result = run_batch(guest, engine, ops); result != 0)
    return failure(fmt::format("cannot rebuild it here: guard regions: {}", std::strerror(static_cast<int>(-result))));
  return {};
}

// Every kernel with guard regions has PROCMAP_QUERY. Reading all mappings would slow the start of each thread.
bool may_touch_shared_mapping(pid_t tid, u64 start, u64 bytes) {
  constexpr u64 kQuery = 0xc0686611, kShared = 0x08, kCoveringOrNext = 0x10;
  struct {
    u64 size, flags, address, found_start;
    std::array<u64, 9> rest;
  } query{sizeof query, kShared | kCoveringOrNext, start, 0, {}};
  const Fd maps(open(proc_file(tid, "maps").c_str(), O_RDONLY | O_CLOEXEC));
  return ioctl(maps.get(), kQuery, &query) == 0 ? query.found_start < start + bytes : errno != ENOENT;
}

// That function has no frame, so its return address is on top of the stack.
bool is_glibcs_own_madvise(pid_t tid, const FileCatalogue& files) {
  const std::optional<u64> stack = stack_pointer_in_call(tid);
  u64 caller = 0;
  if (!stack || !read_memory(tid, *stack, &caller, sizeof caller)) return false;
  return std::ranges::any_of(read_maps(tid), [&](const MapsLine& line) {
    if (caller < line.start || caller >= line.end || (line.prot & PROT_EXEC) == 0) return false;
    const image::File* const file = files.find({line.device, line.inode});
    return file != nullptr && file->path.contains("/libc.so.6");
  });
}

}  // namespace omig::host
