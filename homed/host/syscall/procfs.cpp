// SPDX-License-Identifier: Apache-2.0
// What a guest reads about itself in /proc. Its identity is the deputy's, its memory, signals and CPU time are the
// guest's: so the text is composed of both and put into a memfd at home, whose descriptor the program gets.
#include <errno.h>
#include <fcntl.h>
#include <fmt/format.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cstring>
#include <sstream>
#include <string_view>

#include "homed/host/files/procfs_text.h"
#include "homed/host/ptrace/proc.h"
#include "homed/host/visit.h"

namespace omig::host {
namespace {

// Copies of home's files bear the names of the files.
std::string with_home_names(const std::string& text, Guest& guest) {
  std::string result;
  std::istringstream lines(text);
  const std::lock_guard lock(guest.files_mutex);
  for (std::string line; std::getline(lines, line); result += line + "\n") {
    const size_t name_at = line.find('/');
    if (name_at == std::string::npos) continue;
    const std::vector<MapsLine> parsed = parse_maps(line + "\n");
    if (parsed.empty()) continue;
    const image::File* file = guest.files.find({parsed.front().device, parsed.front().inode});
    if (file != nullptr) line.replace(name_at, std::string::npos, file->path);
  }
  return result;
}

}  // namespace

// To put a descriptor in its own place is EINVAL, but for one that does not exist for the program
// (preload/engine/descriptors.cpp).
bool Visit::is_engines(GuestThread& t, i32 fd) {
  const u64 number = static_cast<u64>(fd);
  return home_call(t, SYS_dup3, {number, number, 0}) == -EBADF;
}

// A list of the program's own threads or descriptors: the ear and the links are not among them. Only a number of ours
// in it makes us ask which directory it is.
i64 Visit::hide_engine_entries(GuestThread& t, const u64 args[6], i64 bytes) {
  const Guest& guest = *t.guest;
  const auto number = [](std::string_view name) {
    const bool digits = !name.empty() && name.size() < 10 && name.find_first_not_of("0123456789") == name.npos;
    return digits ? std::stoll(std::string(name)) : -1;
  };
  const auto is_ear = [&](std::string_view name) { return number(name) == guest.ear_tid; };
  const auto may_be_link = [&](std::string_view name) {
    return number(name) >= guest.guard_first && number(name) <= guest.guard_last;
  };
  const auto is_link = [&](std::string_view name) {
    return may_be_link(name) && (!guest.knows(wire::kAbleToHide) || is_engines(t, static_cast<i32>(number(name))));
  };
  const wire::Reloc reloc{1, 0};
  if (bytes > 0 && static_cast<u64>(bytes) > std::min(args[2], syscalls::kMaxTransfer))
    return -EIO;  // a deputy's word, not the kernel's
  while (bytes > 0) {
    std::vector<u8> list(static_cast<size_t>(bytes));
    if (!read_memory(t.tid, args[1], list.data(), list.size())) return bytes;
    if (without(list, [&](auto name) { return is_ear(name) || may_be_link(name); }).size() == list.size()) return bytes;
    const std::string path = read_home_link(t, static_cast<i32>(args[0]));
    if (!path.starts_with(fmt::format("/proc/{}/", guest.home_pid))) return bytes;
    std::vector<u8> kept = list;
    if (path.ends_with("/task")) kept = without(list, is_ear);
    if (path.ends_with("/fd") || path.ends_with("/fdinfo")) kept = without(list, is_link);
    if (!kept.empty())
      return write_memory(t.tid, args[1], kept.data(), kept.size()) ? static_cast<i64>(kept.size()) : -EFAULT;
    // Nothing but ours in this piece: the next one, for an empty one would mean the end.
    const u32 room = static_cast<u32>(std::min<u64>(args[2], 65536));
    const wire::Out next{0, room, 1, 0, ~0u};
    std::vector<u8> output;
    bytes = home_call(t, SYS_getdents64, {args[0], 0, room}, {}, {&reloc, 1}, {&next, 1}, &output);
    if (bytes > 0 && !write_memory(t.tid, args[1], output.data(), output.size())) return -EFAULT;
  }
  return bytes;
}

// What a descriptor at home stands for; empty: it is none. (/proc/self has none once the first thread has ended.)
std::string Visit::read_home_link(GuestThread& t, i32 fd) {
  const std::string link = fmt::format("/proc/thread-self/fd/{}", fd);
  const wire::Reloc relocs[] = {{0, 0}, {1, 64}};
  const wire::Out out{64, 4096, 1, 0, ~0u};
  std::vector<u8> output;
  const long length =
      home_call(t, SYS_readlink, {0, 0, out.bytes}, {reinterpret_cast<const u8*>(link.c_str()), link.size() + 1},
                relocs, {&out, 1}, &output);
  if (length <= 0) return "";
  return {reinterpret_cast<const char*>(output.data()), output.size()};
}

std::string Visit::read_home_file(GuestThread& t, const std::string& path) {
  const wire::Reloc reloc{1, 0};
  const long fd = home_call(t, SYS_openat, {static_cast<u64>(AT_FDCWD), 0, O_RDONLY | O_CLOEXEC},
                            {reinterpret_cast<const u8*>(path.c_str()), path.size() + 1}, {&reloc, 1});
  if (fd < 0) return "";
  const wire::Out out{0, 65536, 1, 0, ~0u};
  constexpr size_t kMost = 1u << 20;
  std::string text;
  std::vector<u8> output;
  while (text.size() < kMost) {
    const long got = home_call(t, SYS_read, {static_cast<u64>(fd), 0, out.bytes}, {}, {&reloc, 1}, {&out, 1}, &output);
    if (got <= 0) break;
    text.append(reinterpret_cast<const char*>(output.data()), output.size());
  }
  home_call(t, SYS_close, {static_cast<u64>(fd)});
  return text;
}

// Which of the guest's own files a path under /proc names, and of which thread; nullptr: the process'.
std::pair<std::string, std::shared_ptr<GuestThread>> Visit::find_own(const std::shared_ptr<GuestThread>& t,
                                                                     const std::string& path) {
  const auto behind = [](const std::string& text, const std::string& start) {
    return text.starts_with(start) ? text.substr(start.size()) : std::string();
  };
  if (std::string rest = behind(path, "/proc/thread-self/"); !rest.empty()) return {rest, t};
  std::string rest = behind(path, "/proc/self/");
  if (rest.empty()) rest = behind(path, fmt::format("/proc/{}/", t->guest->home_pid));
  const std::string task = behind(rest, "task/");
  if (task.empty()) return {rest, nullptr};
  char* end = nullptr;
  const long number = strtol(task.c_str(), &end, 10);
  const auto thread = thread_of(*t->guest, static_cast<i32>(number));
  if (!thread || *end != '/') return {};
  return {end + 1, thread};
}

bool Visit::special_open(const std::shared_ptr<GuestThread>& t, const seccomp_notif& n) {
  const bool at = n.data.nr == SYS_openat;
  GuestMemory memory(*t);
  std::string path;
  if (memory.read_string(GuestAddr{at ? n.data.args[1] : n.data.args[0]}, &path, 4096) != 0) return false;
  const u64 open_flags = at ? n.data.args[2] : n.data.args[1];
  if (open_flags == image::kLedgerOpenFlags && path.ends_with(fmt::format("/usage/{}", t->guest->home_pid))) {
    answer(n.id, -ENOENT);
    return true;
  }
  static constexpr std::array kOurs = {"maps",   "smaps", "smaps_rollup", "statm",
                                       "status", "stat",  "cmdline",      "environ"};
  const auto is_ours = [](const std::string& name) { return std::ranges::find(kOurs, name) != kOurs.end(); };
  const auto is_memory = [](const std::string& name) {
    return name == "mem" || name == "pagemap" || name == "clear_refs";  // the deputy's would be another's
  };
  // Relative to a directory that may be its own of /proc.
  if (const i32 directory = at ? static_cast<i32>(n.data.args[0]) : -1;
      directory >= 0 && (is_memory(path) || is_ours(path))) {
    begin_call(*t, false);
    path = read_home_link(*t, directory) + "/" + path;
    end_call(*t);
  }
  if (!path.starts_with("/proc/")) return false;
  const auto [rest, thread] = find_own(t, path);
  if (is_memory(rest)) {  // at home it then stays until it has closed it (homed/process/reasons.cpp)
    request_home(t, n.id, "needs its memory as a file (/proc/self)");
    return true;
  }
  if (!is_ours(rest)) return false;

  const pid_t pid = t->guest->pid;
  const std::string here =
      thread ? fmt::format("/proc/{}/task/{}/{}", pid, thread->tid, rest) : fmt::format("/proc/{}/{}", pid, rest);
  std::string text = read_file(here, 64u << 20);
  begin_call(*t, false);
  if (rest == "maps" || rest == "smaps") text = with_home_names(without_engine(text), *t->guest);
  if (rest == "status") text = merge_status(read_home_file(*t, path), text);
  if (rest == "stat")
    text = merge_stat(read_home_file(*t, path), text, thread ? cpu_of(*thread) : cpu_of(*t->guest),
                      children_elsewhere(*t, 0));
  const char name[] = "proc";
  const wire::Reloc name_reloc{0, 0};
  const long fd = home_call(*t, SYS_memfd_create, {0, (open_flags & O_CLOEXEC) != 0 ? MFD_CLOEXEC : 0u},
                            {reinterpret_cast<const u8*>(name), sizeof name}, {&name_reloc, 1});
  if (fd >= 0) {
    const wire::Reloc reloc{1, 0};
    home_call(*t, SYS_write, {static_cast<u64>(fd), 0, text.size()},
              {reinterpret_cast<const u8*>(text.data()), text.size()}, {&reloc, 1});
    home_call(*t, SYS_lseek, {static_cast<u64>(fd), 0, SEEK_SET});
  }
  end_call(*t);
  answer(n.id, fd);
  return true;
}

}  // namespace omig::host
