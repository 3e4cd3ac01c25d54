// SPDX-License-Identifier: Apache-2.0
#include "homed/process/streams.h"

#include <fcntl.h>
#include <poll.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <filesystem>

#include "homed/process/proc.h"
#include "lib/os/cpu_clock.h"

namespace omig {
namespace {

enum class FileKind { other, pipe, socket };

// A stat might wait for a file server, and the start of the link's text says enough.
std::string name_behind(const std::string& link) {
  std::array<char, 32> text{};
  return readlink(link.c_str(), text.data(), text.size() - 1) > 0 ? text.data() : "";
}

FileKind kind_behind(const std::string& link) {
  const std::string name = name_behind(link);
  if (name.starts_with("pipe:")) return FileKind::pipe;
  return name.starts_with("socket:") ? FileKind::socket : FileKind::other;
}

std::string pipe_behind(const std::string& link) {
  const std::string name = name_behind(link);
  return name.starts_with("pipe:") ? name : "";
}

// A shell starts the stages one after the other, so only neighbours are looked at.
bool shares_pipe_with_sibling(pid_t pid, pid_t parent, const char* own_end, const char* other_end) {
  constexpr std::ptrdiff_t kMostDistance = 2;
  const std::string pipe = pipe_behind(proc_file(pid, own_end));
  if (pipe.empty()) return false;
  const std::vector<pid_t> siblings = list_children(parent, parent);
  const std::ptrdiff_t own = std::ranges::find(siblings, pid) - siblings.begin();
  return std::any_of(siblings.begin() + std::max<std::ptrdiff_t>(own - kMostDistance, 0),
                     siblings.begin() + std::min(own + kMostDistance + 1, std::ssize(siblings)),
                     [&](pid_t other) { return other != pid && pipe_behind(proc_file(other, other_end)) == pipe; });
}

// Compilers and interpreters that load their files make fewer calls.
bool calls_often(pid_t pid, const Answer& io, const char* counter) {
  constexpr u64 kMostCpuPerCall_ns = 300'000;
  const u64 calls = io ? leading_integer<u64>(status_field(*io, counter)) : 0;
  return calls * kMostCpuPerCall_ns > process_cpu_ns(pid);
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

bool has_inherited_input(pid_t pid) {
  const std::string info = read_kernel_file(proc_file(pid, "fdinfo/0")).value_or("");
  return !info.empty() && (leading_integer<u32>(status_field(info, "flags"), 8) & O_CLOEXEC) == 0;
}

bool reads_often(pid_t pid, const Answer& io) { return calls_often(pid, io, "syscr"); }
bool writes_often(pid_t pid, const Answer& io) { return calls_often(pid, io, "syscw"); }

bool writes_to_sibling(pid_t pid, pid_t parent) { return shares_pipe_with_sibling(pid, parent, "fd/1", "fd/0"); }
bool reads_from_sibling(pid_t pid, pid_t parent) { return shares_pipe_with_sibling(pid, parent, "fd/0", "fd/1"); }

bool has_own_output_pipe(pid_t pid, pid_t parent) {
  const std::string pipe = pipe_behind(proc_file(pid, "fd/1"));
  return !pipe.empty() && pipe != pipe_behind(proc_file(parent, "fd/1"));
}

// A service manager gives every program a socket for its output. Only inetd and its like give it as the input too.
bool has_own_socket(pid_t pid) {
  constexpr size_t kMostExamined = 256;
  const std::string folder = proc_file(pid, "fd/");
  std::optional<ProcStat> stat;
  // cargo leaks a pair of sockets to each of its compilers.
  const auto is_leaked = [&](int fd, const std::string& name) {
    if (!stat) stat = read_stat(pid);
    return stat && !stat->is_fork && name == name_behind(proc_file(stat->ppid, "fd/") + std::to_string(fd));
  };
  const auto is_own_socket = [&](int fd) {
    const std::string name = fd == STDOUT_FILENO || fd == STDERR_FILENO ? "" : name_behind(folder + std::to_string(fd));
    if (!name.starts_with("socket:")) return false;
    return fd == STDIN_FILENO ? name == name_behind(folder + "1") : !is_leaked(fd, name);
  };
  std::error_code error;
  size_t examined = 0;
  for (std::filesystem::directory_iterator it(folder, error), end; it != end; it.increment(error))
    if (++examined > kMostExamined || is_own_socket(leading_integer<int>(it->path().filename().native()))) return true;
  return false;
}

// Build tools give each job a pipe for its few messages.
bool feeds_stream(pid_t pid, const Answer& io) {
  constexpr u64 kLeastBytes = 256 << 10;
  if (!io || leading_integer<u64>(status_field(*io, "wchar")) < kLeastBytes) return false;
  return kind_behind(proc_file(pid, "fd/1")) != FileKind::other;
}

}  // namespace omig
