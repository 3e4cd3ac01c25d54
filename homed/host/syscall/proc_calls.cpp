// SPDX-License-Identifier: Apache-2.0
// What a guest reads about itself in /proc. Its identity is the deputy's; its memory, signals and CPU time are the
// guest's. So the text is composed of both whenever the program reads it from its start (process/proc_files.h).
#include <fcntl.h>
#include <fmt/format.h>
#include <sys/mman.h>
#include <sys/syscall.h>

#include <charconv>
#include <climits>

#include "homed/host/platform/adaptation.h"
#include "homed/host/syscall/buffers.h"
#include "homed/host/syscall/cached_calls.h"
#include "homed/host/syscall/handlers.h"
#include "homed/host/syscall/hidden_deputies.h"
#include "homed/host/syscall/memory_file.h"
#include "homed/host/syscall/procfs_text.h"

namespace omig::host::handlers {
namespace {

bool is_composed(std::string_view name) { return !name.contains('/') && has_composed_name(name); }

// The deputy's would be other pages.
bool is_of_pages(std::string_view name) { return name == "pagemap" || name == "clear_refs"; }

bool transfers(const syscalls::Row& row) {
  constexpr std::array<u32, 5> kWrites{SYS_write, SYS_writev, SYS_pwrite64, SYS_pwritev, SYS_pwritev2};
  return row.handler == syscalls::Handler::read || std::ranges::count(kWrites, row.nr) != 0;
}

bool is_security_label(std::string_view path) {
  return path.ends_with("/attr/current") || path.ends_with("/attr/apparmor/current");
}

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
    result +=
        file != nullptr ? fmt::format("{}{}\n", line.substr(0, name_at), as_in_maps(file->path)) : std::string(line);
  }
  return result;
}

std::optional<std::string> read_here(const Guest& guest, const OwnFile& own) {
  constexpr size_t kMostBytes = 64U << 20;
  const std::string directory =
      own.thread ? fmt::format("/proc/{}/task/{}", guest.pid, own.thread->tid) : fmt::format("/proc/{}", guest.pid);
  return read_text_file(directory + "/" + own.name, kMostBytes);
}

std::string compose(const Request& request, const std::string& path, const OwnFile& own, std::string here) {
  Guest& guest = request.guest();
  if (own.name == "maps" || own.name == "smaps") {
    here = guest.context.facts.adaptation->with_vdso_names(without_engine(here));
    return guest.files.with_catalogue([&](const FileCatalogue& catalogue) { return with_home_names(here, catalogue); });
  }
  if (own.name == "status")
    return merge_status(request.home.read_file(path), here, guest.memory_use.elsewhere().peak_kib);
  if (own.name != "stat") return here;
  const image::CpuTime used =
      own.thread ? own.thread->cpu.shown(thread_cpu(guest.pid, own.thread->tid)) : guest.cpu_time();
  const ChildrenUse children = children_elsewhere(request);
  // Only the faults of whole processes are carried from node to node.
  const image::MemoryUse faults = own.thread ? faults_in(here) : guest.memory_use.elsewhere();
  return merge_stat(request.home.read_file(path), here, used, children.cpu, faults, children.memory);
}

// Returns false if the buffers of a read cannot be written.
bool copy_out(const Request& request, std::span<const iovec> buffers, std::string_view text) {
  for (const iovec& buffer : buffers) {
    const size_t bytes = std::min(buffer.iov_len, text.size());
    if (!request.memory.write(GuestAddr{reinterpret_cast<u64>(buffer.iov_base)}, text.data(), bytes)) return false;
    text.remove_prefix(bytes);
  }
  return true;
}

// Home's text of the mappings differs from the guest's, so a move must find a pass between two lines.
std::string_view next_part(std::string_view text, u64 offset, std::span<const iovec> buffers, bool is_list) {
  const std::string_view rest = text.substr(std::min(offset, text.size()));
  size_t room = 0;
  for (const iovec& buffer : buffers) room += std::min(buffer.iov_len, rest.size());
  const std::string_view part = rest.substr(0, room);
  const size_t last_line_end = part.rfind('\n');
  return is_list && last_line_end != std::string_view::npos ? part.substr(0, last_line_end + 1) : part;
}

// Returns the first argument's file if the descriptor table has its path in /proc and its offset.
DescriptorTable::Locked kept_here(const Request& request) {
  if (!request.guest().can_post()) return {};
  auto file = cached::table_of(request).find(request.fd_arg(0));
  if (file && file->sharing == OpenFile::Sharing::none && file->offset && file->path.starts_with("/proc/")) return file;
  return {};
}

Verdict seek_composed(const Request& request) {
  const auto file = kept_here(request);
  if (!file || request.args[1] != 0 || request.args[2] > SEEK_CUR) return Verdict::forward();
  if (request.args[2] == SEEK_SET) cached::table_of(request).set_offset(file, 0);
  return Verdict::answer(static_cast<i64>(*file->offset));
}

// To seek, home's kernel produces the file from its start, which is too slow for each step through a long one.
void advance_composed(const Request& request, u64 offset, size_t bytes) {
  constexpr u64 kFarIn = 1U << 16;
  if (const auto file = kept_here(request)) return cached::table_of(request).set_offset(file, offset + bytes);
  Deputy& home = request.home;
  const HomeFd fd = request.fd_arg(0);
  std::vector<u8> ignored(offset >= kFarIn && bytes <= kFarIn ? bytes : 0);
  if (ignored.empty() || home.read(fd, std::nullopt, ignored) != std::ssize(ignored))
    home.call(SYS_lseek, {fd, offset + bytes, SEEK_SET});
}

// Whatever is wrong with the call, home's kernel says.
Verdict read_composed(Request& request, const std::string& path, const OwnFile& own, std::optional<u64> kept_offset) {
  const HomeFd fd = request.fd_arg(0);
  ProcFiles& files = request.guest().proc_files;
  const std::vector<iovec> buffers = buffers_of(request);
  const long position = kept_offset ? static_cast<long>(*kept_offset) : request.home.call(SYS_lseek, {fd, 0, SEEK_CUR});
  const std::optional<u64> wanted = offset_of_transfer(request);
  if (buffers.empty() || position < 0 || static_cast<i64>(wanted.value_or(0)) < 0) return Verdict::forward();
  const u64 offset = wanted.value_or(position);
  const bool is_of_memory = own.name == "cmdline" || own.name == "environ";
  std::shared_ptr<const std::string> text = offset != 0 && !is_of_memory ? files.text_at(fd, path, offset) : nullptr;
  // A pass that has begun elsewhere goes on in the text that home's kernel keeps for it.
  if (!text && offset != 0 && !wanted && !is_of_memory) return Verdict::forward();
  if (!text) {
    const std::optional<std::string> here = read_here(request.guest(), own);
    if (!here && (errno == EMFILE || errno == ENFILE)) return Verdict::go_home("its host has no descriptor left");
    text = std::make_shared<const std::string>(compose(request, path, own, here.value_or("")));
  }
  if (text->empty() && !is_of_memory) return Verdict::forward();
  const std::string_view part = next_part(*text, offset, buffers, own.name.ends_with("maps"));
  if (!copy_out(request, buffers, part)) return Verdict::answer(-EFAULT);
  if (!wanted && !part.empty()) advance_composed(request, offset, part.size());
  if (!is_of_memory) files.note_pass(fd, {path, text, offset + part.size()});
  return Verdict::answer(std::ssize(part));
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
  // To put a descriptor in its own place is EINVAL, except for one that the engine hides (descriptors.cpp). It may also
  // have closed one since that was listed.
  bool is_descriptor(std::string_view name) const {
    const i32 fd = number_in(name);
    const std::array probes{DeputyCall{SYS_dup3, {fd, fd, 0}}, DeputyCall{SYS_fcntl, {fd, F_GETFD}}};
    return is_in_range(name) && std::ranges::count(home_.execute_all(probes), -EBADF) != 0;
  }

  Deputy& home_;
  const DeputyFacts& deputy_;
};

}  // namespace

// Away the host adds what the ledger says, so libomig.so must not add it as well. It gets here only if it has moved
// since it found itself at home, or if it is of an older release.
bool opens_ledger(const Request& request, const std::string& path, u64 flags) {
  return flags == image::kLedgerOpenFlags && path.ends_with(fmt::format("/usage/{}", request.guest().home_pid.value));
}

Verdict open(Request& request) {
  const bool at = request.row.args[0].kind == syscalls::ShapeKind::fd;
  const u64 flags = request.args[at ? 2 : 1];
  std::string path;
  if (request.memory.read_string(GuestAddr{request.args[at ? 1 : 0]}, &path, PATH_MAX) != 0) return Verdict::forward();
  if (opens_ledger(request, path, flags)) return Verdict::answer(-ENOENT);
  if (at && request.int_arg(0) >= 0 && is_of_pages(path)) {
    if (!request.may_block) return Verdict::needs_worker();
    path = request.home.path_of(request.fd_arg(0)) + "/" + path;
  }
  const bool is_in_proc = path.starts_with("/proc/");
  const OwnFile own = is_in_proc ? find_own(request, path) : OwnFile();
  const bool writes = (flags & O_ACCMODE) != O_RDONLY;
  if (own.name == "comm" && writes)
    if (const auto renamed = own.thread ? own.thread : request.guest().thread(request.guest().home_pid))
      renamed->leave_lineage();
  // The new rules would bind the deputy's links, and would not bind the file cache.
  if (is_in_proc && writes && is_security_label(path)) return Verdict::go_home("it changes its security label");
  // At home it then stays until it has closed the file (homed/process/reasons.cpp).
  if (is_of_pages(own.name)) return Verdict::go_home("it needs its memory as a file (/proc/self)");
  request.may_open_proc_file = has_composed_name(path) && (!is_in_proc || !own.name.empty());
  return Verdict::forward();
}

Verdict use_proc_file(Request& request) {
  ProcFiles& files = request.guest().proc_files;
  const HomeFd fd = request.fd_arg(0);
  if (request.row.args[0].kind != syscalls::ShapeKind::fd || !files.is_suspected(fd)) return Verdict::forward();
  if (request.row.nr == SYS_close) files.forget(fd);
  request.may_open_proc_file = cached::duplicates(request);
  if (request.row.nr == SYS_lseek) return seek_composed(request);
  if (!transfers(request.row)) return Verdict::forward();
  if (!request.may_block) return Verdict::needs_worker();
  if (is_known_memory_file(request)) return use_memory_file(request);
  hide_idle_deputies(request);
  std::string path;
  std::optional<u64> offset;
  if (const auto file = kept_here(request)) std::tie(path, offset) = std::tie(file->path, file->offset);
  if (!offset) path = request.home.path_of(fd);
  const OwnFile own = find_own(request, path);
  if (own.name == "mem") return use_memory_file(request);
  if (is_composed(own.name))
    return request.row.handler == syscalls::Handler::read ? read_composed(request, path, own, offset)
                                                          : Verdict::forward();
  files.forget(fd);
  return Verdict::forward();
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
