// SPDX-License-Identifier: Apache-2.0
#include "homed/process/streams.h"

#include <fcntl.h>
#include <poll.h>
#include <unistd.h>

#include <array>

#include "homed/process/proc.h"
#include "lib/os/cpu_clock.h"

namespace omig {
namespace {

// A stat might wait for a file server, and the link's text says enough.
bool is_link_to(const std::string& link, std::string_view kind) {
  std::array<char, 8> start{};
  return readlink(link.c_str(), start.data(), start.size()) > 0 &&
         std::string_view(start.data(), start.size()).starts_with(kind);
}

}  // namespace

bool reads_from_stream(pid_t pid) {
  const std::string input = proc_file(pid, "fd/0");
  if (!is_link_to(input, "pipe:")) return is_link_to(input, "socket:");
  const Fd named(open(input.c_str(), O_PATH | O_CLOEXEC));
  const std::string own = "/proc/self/fd/" + std::to_string(named.get());
  const Fd pipe(is_link_to(own, "pipe:") ? open(own.c_str(), O_RDONLY | O_NONBLOCK | O_CLOEXEC) : -1);
  pollfd state{pipe.get(), POLLIN, 0};
  poll(&state, 1, 0);
  return state.revents != POLLHUP;
}

// Compilers and interpreters that load their files make fewer reads.
bool reads_often(pid_t pid, const Answer& io) {
  constexpr u64 kMostCpuPerRead_ns = 300'000;
  const u64 reads = io ? leading_integer<u64>(status_field(*io, "syscr")) : 0;
  return reads * kMostCpuPerRead_ns > process_cpu_ns(pid);
}

// Build tools give each job a pipe for its few messages.
bool feeds_stream(pid_t pid, const Answer& io) {
  constexpr u64 kLeastBytes = 256 << 10;
  if (!io || leading_integer<u64>(status_field(*io, "wchar")) < kLeastBytes) return false;
  const std::string output = proc_file(pid, "fd/1");
  return is_link_to(output, "pipe:") || is_link_to(output, "socket:");
}

}  // namespace omig
