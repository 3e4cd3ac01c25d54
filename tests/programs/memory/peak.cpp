// SPDX-License-Identifier: Apache-2.0
// The peak of memory and the count of page faults cover all nodes, for the process and for its parent. A user would
// see time(1) report a few megabytes for a program that has needed gigabytes.
#include <sys/mman.h>
#include <sys/resource.h>

#include <array>

#include "tests/programs/program.h"

namespace {

void use_for_a_moment(long mib) {
  const size_t bytes = static_cast<size_t>(mib) << 20;
  void* const memory = mmap(nullptr, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  CHECK_EQ(madvise(memory, bytes, MADV_NOHUGEPAGE), 0);
  for (size_t at = 0; at < bytes; at += 4096) static_cast<volatile char*>(memory)[at] = 1;
  CHECK_EQ(munmap(memory, bytes), 0);
}

// The kernel counts resident pages only roughly.
void check_peak(const char* what, long kib, long mib) {
  if (kib < (mib - 2) * 1024 || kib > (mib + 12) * 1024) FAIL("%s is %ld KiB after using %ld MiB", what, kib, mib);
}

void check_usage(const rusage& usage, long peak_mib, long all_mib) {
  check_peak("ru_maxrss", usage.ru_maxrss, peak_mib);
  if (usage.ru_minflt < all_mib * 256) FAIL("%ld faults for %ld MiB", usage.ru_minflt, all_mib);
}

rusage usage_of(int who) {
  rusage usage{};
  CHECK_EQ(getrusage(who, &usage), 0);
  return usage;
}

long field_of(const char* path, const char* name) {
  static char text[8192];  // NOLINT(modernize-avoid-c-arrays): slurp takes one.
  slurp(path, text);
  CHECK(strstr(text, name) != nullptr);
  return strtol(strstr(text, name) + strlen(name), nullptr, 10);
}

}  // namespace

int main() {
  long all_mib = 0;
  for (const long mib : {30, 50, 70, 90}) {
    ready_and_wait();
    rusage of_child{};
    const pid_t pid = child([&] {
      use_for_a_moment(mib + 20);
      return mib == 50 ? raise(SIGUSR1) : 0;
    });
    CHECK_EQ(wait4(pid, nullptr, 0, &of_child), pid);
    check_usage(of_child, mib + 20, mib + 20);
    use_for_a_moment(mib);
    all_mib += mib;
    for (int look = 0; look < 2; ++look) {
      check_usage(usage_of(RUSAGE_SELF), mib, all_mib);
      check_usage(usage_of(RUSAGE_CHILDREN), mib + 20, all_mib);
      check_peak("VmHWM", field_of("/proc/self/status", "VmHWM:"), mib);
      if (look == 0) ready_and_wait();
    }
  }
  return 0;
}
