// SPDX-License-Identifier: Apache-2.0
#include "homed/host/ptrace/inject.h"

#include <errno.h>
#include <fcntl.h>
#include <fmt/format.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <algorithm>
#include <cstring>
#include <set>

#include "homed/host/fault.h"
#include "homed/host/ptrace/freeze.h"
#include "homed/host/ptrace/proc.h"
#include "lib/abi/delegation.h"
#include "lib/base/paths.h"

namespace omig::host {
namespace {

// Code of the program's own with which calls can be executed in it.
struct Gadgets {
  u64 call = 0;  // syscall; ret
  u64 back = 0;  // mov $15,%rax; syscall: every C library returns from signal handlers by it
  u64 any = 0;   // just a syscall
};

// The second byte of `syscall` is by far the rarest of these.
void look_for(std::string_view code, u64 at, Gadgets* found) {
  using namespace std::string_view_literals;
  for (size_t last = 0; (last = code.find('\x05', last + 1)) != std::string_view::npos;) {
    if (code[last - 1] != '\x0f') continue;
    const size_t call = last - 1;
    if (found->any == 0) found->any = at + call;
    if (found->call == 0 && code.substr(last + 1).starts_with('\xc3')) found->call = at + call;
    for (const std::string_view load : {"\x48\xc7\xc0\x0f\x00\x00\x00"sv, "\xb8\x0f\x00\x00\x00"sv})
      if (found->back == 0 && code.substr(0, call).ends_with(load)) found->back = at + call - load.size();
  }
}

Gadgets find_gadgets(pid_t pid) {
  constexpr u64 kPiece = 1 << 20, kOverlap = 16;
  Gadgets found;
  std::string code(kPiece, '\0');
  std::vector<MapsLine> lines = read_maps(pid);
  // The dynamic loader has both, and is far smaller than the libraries of a compiler that it may be loading.
  std::ranges::stable_sort(lines, {}, [](const MapsLine& line) {
    return std::pair(line.inode == 0, line.end - line.start);
  });
  for (const MapsLine& line : lines) {
    if ((line.prot & PROT_EXEC) == 0 || line.path == "[vsyscall]") continue;
    // A static program has its C library last, and Go has its runtime first, so the search goes inward from both ends.
    const u64 pieces = (line.end - line.start - 1) / (kPiece - kOverlap) + 1;
    for (u64 turn = 0; turn < pieces; ++turn) {
      const u64 at = line.start + (turn % 2 == 0 ? turn / 2 : pieces - 1 - turn / 2) * (kPiece - kOverlap);
      const u64 bytes = std::min(kPiece, line.end - at);
      if (read_memory(pid, at, code.data(), bytes)) look_for(std::string_view(code).substr(0, bytes), at, &found);
      if (found.call != 0 && found.back != 0) return found;
    }
  }
  return found;
}

// ThreadSanitizer and MemorySanitizer reserve this range, and more, only to keep the program out of it.
bool is_reserved_by_sanitizer(const MapsLine& line) {
  return line.start <= 0x400000000000 && line.end >= 0x500000000000 && line.prot == PROT_NONE && line.inode == 0;
}

// They also end a program that has the engine before they have started. Their shadow memory shows that they have,
// and libomig.so starts them itself.
bool awaits_sanitizer(pid_t pid) {
  constexpr u64 kLeastShadowBytes = 1ULL << 40;
  const std::string head = read_file(proc_file(pid, "exe"), 512 << 10);
  const auto names = [&](const std::string& symbol) { return head.find('\0' + symbol + '\0') != std::string::npos; };
  if (!names("__msan_init") && !names("__tsan_init")) return false;
  const std::vector<MapsLine> lines = read_maps(pid);
  if (std::ranges::any_of(lines, is_reserved_by_sanitizer)) return false;
  return std::ranges::any_of(lines, [](const MapsLine& line) { return line.path.ends_with("/libomig.so"); }) ||
         std::ranges::none_of(lines, [](const MapsLine& line) { return line.end - line.start >= kLeastShadowBytes; });
}

Expected<> freeze_and_inject(pid_t pid, FrozenProcess& process) {
  const std::string path = find_binary("omig-engine");
  struct stat st {};
  if (path.empty() || stat(path.c_str(), &st) != 0) {
    return failure(ErrorCode::no_engine, "it is not preloaded, and omig-engine is not installed next to omig-host");
  }
  const Gadgets gadgets = find_gadgets(pid);
  if (gadgets.any == 0) {
    return failure(ErrorCode::no_engine, "it is not preloaded, and its code cannot be read");
  }
  if (auto frozen = process.freeze(pid, kFreezeLimit); !frozen) return frozen;
  if (auto captured = process.capture(EngineHead{}); !captured) return captured;
  // A second look: it may have executed something else, or been given the engine, before it stopped.
  u8 code[2] = {};
  u64 magic = 0;
  if (read_memory(pid, kEngineHeadAddress, &magic, sizeof magic)) return {};
  if (awaits_sanitizer(pid)) return failure(ErrorCode::busy, "busy: its sanitizer has not started yet, try again");
  if (is_loader_starting(pid, process.threads().front().regs.rip))
    return failure(ErrorCode::busy, "busy: its loader is just starting, try again");
  const bool safe = gadgets.call != 0 && gadgets.back != 0;
  const u64 call = safe ? gadgets.call : gadgets.any;
  if (!read_memory(pid, call, code, sizeof code) || code[0] != 0x0f || code[1] != 0x05) {
    return another_program();
  }
  process.return_by(safe ? gadgets.back : 0);
  const auto run = [&](long nr, std::initializer_list<u64> args) { return process.inject(call, nr, args); };
  for (const MapsLine& line : read_maps(pid)) {
    if (is_reserved_by_sanitizer(line))
      run(SYS_munmap, {kEngineBase, kEngineEnd - kEngineBase});
    else if (line.start <= kAnchorAddress && line.end > kEngineBase && line.start != kAnchorAddress &&
             (line.start != kEngineBase || line.end > kAnchorAddress))
      return failure(fmt::format("it has mapped memory where the engine works, at {:x}", line.start));
  }
  constexpr u64 kPrivateFixedNoReplace = MAP_PRIVATE | MAP_FIXED_NOREPLACE;
  // The program may be about to load libomig.so, which needs the delegation area on every node.
  constexpr u64 kBytes = direct::kAnchorAndDelegationBytes;
  const long page = run(
      SYS_mmap, {kAnchorAddress, kBytes, PROT_READ | PROT_WRITE, kPrivateFixedNoReplace | MAP_ANONYMOUS, ~0ull, 0});
  if (page != static_cast<long>(kAnchorAddress) && page != -EEXIST) {
    return failure(fmt::format("cannot map the engine into it: {}", strerror(static_cast<int>(-page))));
  }
  // Its page for the way in: the path, then nothing again.
  std::string text(kPageSize, '\0');
  path.copy(text.data(), kPageSize - 1);
  long fd = -EFAULT, mapped = -EFAULT;
  if (write_memory(pid, kAnchorAddress, text.data(), text.size()))
    fd = run(SYS_openat, {static_cast<u64>(AT_FDCWD), kAnchorAddress, O_RDONLY | O_CLOEXEC});
  fault_point("inject-opened");
  if (fd >= 0) {
    const u64 bytes = page_up(static_cast<u64>(st.st_size));
    mapped =
        run(SYS_mmap, {kEngineBase, bytes, PROT_READ | PROT_EXEC, kPrivateFixedNoReplace, static_cast<u64>(fd), 0});
    run(SYS_close, {static_cast<u64>(fd)});
  }
  const std::string empty(kPageSize, '\0');
  write_memory(pid, kAnchorAddress, empty.data(), empty.size());
  if (mapped == static_cast<long>(kEngineBase)) return {};
  if (page != -EEXIST) run(SYS_munmap, {kAnchorAddress, kBytes});
  // Its constructor (preload/libomig.cpp) has reserved the place, and was stopped before it used it.
  if (mapped == -EEXIST) return failure(ErrorCode::busy, "busy: it is just getting its engine, try again");
  if (fd < 0)
    return failure(ErrorCode::no_engine, fmt::format("it is not preloaded, and it cannot open {}: {}", path,
                                                     strerror(static_cast<int>(-fd))));
  return failure(fmt::format("cannot map the engine into it: {}", strerror(static_cast<int>(-mapped))));
}

}  // namespace

bool is_loader_starting(pid_t pid, std::optional<u64> stopped_at) {
  std::set<std::pair<u64, u64>> files;
  bool has_loader = false;
  for (const MapsLine& line : read_maps(pid)) {
    if (line.inode != 0) files.emplace(line.device, line.inode);
    if (!stopped_at || (line.start <= *stopped_at && *stopped_at < line.end))
      has_loader |= line.path.find("/ld-linux") != std::string::npos || line.path.find("/ld-2.") != std::string::npos;
  }
  return has_loader && files.size() <= 2;
}

Expected<> inject_engine(pid_t pid, FrozenProcess& process) {
  if (process.is_frozen()) return freeze_and_inject(pid, process);
  FrozenProcess for_a_moment;
  return freeze_and_inject(pid, for_a_moment);
}

}  // namespace omig::host
