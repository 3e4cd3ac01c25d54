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

enum class FileKind { other, pipe, socket };

// A stat might wait for a file server, and the link's text says enough.
FileKind kind_behind(const std::string& link) {
  std::array<char, 8> start{};
  if (readlink(link.c_str(), start.data(), start.size()) <= 0) return FileKind::other;
  const std::string_view text(start.data(), start.size());
  if (text.starts_with("pipe:")) return FileKind::pipe;
  return text.starts_with("socket:") ? FileKind::socket : FileKind::other;
}

}  // namespace

bool reads_from_stream(pid_t pid) {
  const std::string input = proc_file(pid, "fd/0");
  if (const FileKind kind = kind_behind(input); kind != FileKind::pipe) return kind == FileKind::socket;
  const Fd named(open(input.c_str(), O_PATH | O_CLOEXEC));
  const std::string own = "/proc/self/fd/" + std::to_string(named.get());
  const Fd pipe(kind_behind(own) == FileKind::pipe ? open(own.c_str(), O_RDONLY | O_NONBLOCK | O_CLOEXEC) : -1);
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
  return kind_behind(proc_file(pid, "fd/1")) != FileKind::other;
}

}  // namespace omig
