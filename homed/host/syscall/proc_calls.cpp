// SPDX-License-Identifier: Apache-2.0
// What a guest reads about itself in /proc. Its identity is the deputy's; its memory, signals and CPU time are the
// guest's. So the text is composed of both and put into a memfd at home, whose descriptor the program gets.
#include <fcntl.h>
#include <fmt/format.h>
#include <sys/mman.h>
#include <sys/syscall.h>

#include <charconv>
#include <climits>

#include "homed/host/files/procfs_text.h"
#include "homed/host/syscall/handlers.h"

namespace omig::host::handlers {
namespace {

bool is_composed(std::string_view name) {
  constexpr std::array<std::string_view, 8> kNames = {"maps",   "smaps", "smaps_rollup", "statm",
                                                      "status", "stat",  "cmdline",      "environ"};
  return std::ranges::find(kNames, name) != kNames.end();
}

// The deputy's would be another memory.
bool is_memory(std::string_view name) { return name == "mem" || name == "pagemap" || name == "clear_refs"; }

// Returns -1 if the text is not a number.
i32 number_in(std::string_view text) {
  i32 number = -1;
  const auto [end, error] = std::from_chars(text.begin(), text.end(), number);
  return error == std::errc{} && end == text.end() ? number : -1;
}

// A file in the guest's own directory of /proc, or in that of one of its threads.
struct OwnFile {
  std::string name;  // It is empty if the path is of no such file.
  std::shared_ptr<GuestThread> thread;
};

OwnFile find_own(const Request& request, std::string_view path) {
  const auto skip = [&path](std::string_view prefix) {
    const bool found = path.starts_with(prefix);
    if (found) path.remove_prefix(prefix.size());
    return found;
  };
  if (skip("/proc/thread-self/")) return {std::string(path), request.thread.shared_from_this()};
  if (!skip("/proc/self/") && !skip(fmt::format("/proc/{}/", request.guest().home_pid.value))) return {};
  if (!skip("task/")) return {std::string(path)};
  const size_t slash = path.find('/');
  auto thread = request.guest().thread(HomeTid{number_in(path.substr(0, slash))});
  if (!thread || slash == std::string_view::npos) return {};
  return {std::string(path.substr(slash + 1)), std::move(thread)};
}

// This node's copies of home's files get the names of those files.
std::string with_home_names(std::string_view text, const FileCatalogue& catalogue) {
  std::string result;
  while (!text.empty()) {
    const std::string_view line = text.substr(0, std::min(text.find('\n'), text.size() - 1) + 1);
    text.remove_prefix(line.size());
    const size_t name_at = line.find('/');
    const std::vector<MapsLine> parsed = name_at != std::string_view::npos ? parse_maps(line) : std::vector<MapsLine>();
    const image::File* const file = parsed.empty() ? nullptr : catalogue.find({parsed[0].device, parsed[0].inode});
    result += file != nullptr ? fmt::format("{}{}\n", line.substr(0, name_at), file->path) : std::string(line);
  }
  return result;
}

std::string compose(const Request& request, const std::string& path, const OwnFile& own) {
  constexpr size_t kMostBytes = 64U << 20;
  Guest& guest = request.guest();
  const std::string directory =
      own.thread ? fmt::format("/proc/{}/task/{}", guest.pid, own.thread->tid) : fmt::format("/proc/{}", guest.pid);
  std::string here = read_file(directory + "/" + own.name, kMostBytes);
  if (own.name == "maps" || own.name == "smaps") {
    here = without_engine(here);
    return guest.files.with_catalogue([&](const FileCatalogue& catalogue) { return with_home_names(here, catalogue); });
  }
  if (own.name == "status") return merge_status(request.home.read_file(path), here);
  if (own.name != "stat") return here;
  const image::CpuTime used =
      own.thread ? own.thread->cpu.shown(thread_cpu(guest.pid, own.thread->tid)) : guest.cpu_time();
  return merge_stat(request.home.read_file(path), here, used, children_cpu_elsewhere(request));
}

long offer_at_home(Deputy& home, const std::string& text, u64 open_flags) {
  const long fd =
      home.call(SYS_memfd_create, {Argument::text("proc"), (open_flags & O_CLOEXEC) != 0 ? MFD_CLOEXEC : 0U});
  if (fd >= 0) home.call(SYS_pwrite64, {fd, Argument::text(text), text.size(), 0});
  return fd;
}

// The entries of a directory at home that are the engine's own.
class EngineEntries {
 public:
  explicit EngineEntries(const Request& request) : home_(request.home), deputy_(request.guest().deputy) {}

  bool may_be_among(const std::vector<u8>& list) const {
    return without(list, [&](auto name) { return is_thread(name) || is_in_range(name); }).size() != list.size();
  }

  std::vector<u8> remove(const std::string& directory, const std::vector<u8>& list) const {
    if (directory.ends_with("/task")) return without(list, [&](auto name) { return is_thread(name); });
    if (!directory.ends_with("/fd") && !directory.ends_with("/fdinfo")) return list;
    return without(list, [&](auto name) { return is_descriptor(name); });
  }

 private:
  bool is_thread(std::string_view name) const { return number_in(name) == deputy_.ear_tid; }
  bool is_in_range(std::string_view name) const {
    const i64 number = number_in(name);
    return number >= deputy_.first_fd && number <= deputy_.last_fd;
  }
  // To put a descriptor in its own place is EINVAL, except for one that the engine hides (descriptors.cpp).
  bool is_descriptor(std::string_view name) const {
    const i32 fd = number_in(name);
    return is_in_range(name) && (!deputy_.can(wire::kAbleToHide) || home_.call(SYS_dup3, {fd, fd, 0}) == -EBADF);
  }

  Deputy& home_;
  const DeputyFacts& deputy_;
};

}  // namespace

Verdict open(Request& request) {
  const bool at = request.row.nr == SYS_openat;
  const u64 flags = request.args[at ? 2 : 1];
  std::string path;
  if (request.memory.read_string(GuestAddr{request.args[at ? 1 : 0]}, &path, PATH_MAX) != 0) return Verdict::forward();
  // Away the host adds what the ledger says, so libomig.so must not add it as well.
  if (flags == image::kLedgerOpenFlags && path.ends_with(fmt::format("/usage/{}", request.guest().home_pid.value)))
    return Verdict::answer(-ENOENT);
  if (at && request.int_arg(0) >= 0 && (is_memory(path) || is_composed(path))) {
    if (!request.may_block) return Verdict::needs_worker();
    path = request.home.path_of(request.fd_arg(0)) + "/" + path;
  }
  if (!path.starts_with("/proc/")) return Verdict::forward();
  const OwnFile own = find_own(request, path);
  // At home it then stays until it has closed the file (homed/process/reasons.cpp).
  if (is_memory(own.name)) return Verdict::go_home("it needs its memory as a file (/proc/self)");
  if (!is_composed(own.name)) return Verdict::forward();
  if (!request.may_block) return Verdict::needs_worker();
  return Verdict::answer(offer_at_home(request.home, compose(request, path, own), flags));
}

// A list of the program's own threads or descriptors must not show the engine's. Home is asked which directory it is
// only if the list has a number that could be one of them.
Verdict hide_engine_entries(Request& request, i64 result) {
  constexpr u64 kAtOnce = 1U << 16;
  const GuestAddr buffer{request.args[1]};
  if (result <= 0) return Verdict::answer(result);
  if (static_cast<u64>(result) > std::min(request.args[2], syscalls::kMaxTransfer))
    return Verdict::answer(-EIO);  // That is a deputy's word, not the kernel's.
  const EngineEntries engine(request);
  std::vector<u8> list(static_cast<size_t>(result));
  if (!request.memory.read(buffer, list.data(), list.size()) || !engine.may_be_among(list))
    return Verdict::answer(result);
  if (!request.may_block) return Verdict::needs_worker();
  const std::string directory = request.home.path_of(request.fd_arg(0));
  if (!directory.starts_with(fmt::format("/proc/{}/", request.guest().home_pid.value))) return Verdict::answer(result);
  // An empty list would mean the end, so after a piece that has only the engine's entries the next one is read.
  while ((list = engine.remove(directory, list)).empty()) {
    list.resize(std::min(request.args[2], kAtOnce));
    result = request.home.call(SYS_getdents64, {request.args[0], Argument::out_up_to(list), list.size()});
    if (result <= 0) return Verdict::answer(result);
    list.resize(static_cast<size_t>(result));
  }
  return Verdict::answer(request.memory.write(buffer, list.data(), list.size()) ? static_cast<i64>(list.size())
                                                                                : -EFAULT);
}

}  // namespace omig::host::handlers
