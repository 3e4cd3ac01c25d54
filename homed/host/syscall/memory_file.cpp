// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/memory_file.h"

#include <fcntl.h>
#include <sys/syscall.h>

#include "homed/host/syscall/cached_calls.h"

namespace omig::host {
namespace {

// Returns the descriptor's access mode. One that was opened before an exec stands for no memory any more.
std::optional<u32> access_mode(Request& request) {
  const HomeFd fd = request.fd_arg(0);
  const cached::FilePtr file = request.guest().can_post() ? cached::table_of(request).find(fd).file : nullptr;
  if (file)
    if (const std::optional<u32> known = cached::table_of(request).lock(file)->memory_access) return known;
  std::array<u8, 1> byte{};
  if (request.home.read(fd, kAnchorAddress, byte) != 1) return std::nullopt;
  const u32 mode = request.home.call(SYS_fcntl, {fd, F_GETFL}) & O_ACCMODE;
  if (file) cached::table_of(request).lock(file)->memory_access = mode;
  return mode;
}

// To repeat a transfer at home does no harm, however far it has got here.
bool transfer(Request& request) {
  constexpr u64 kMostBytes = 16 << 20;
  const bool writes = request.row.nr == SYS_pwrite64;
  const GuestAddr buffer{request.args[1]};
  const u64 bytes = request.args[2];
  const u64 address = request.args[3];
  if ((!writes && request.row.nr != SYS_pread64) || bytes > kMostBytes || address > INT64_MAX ||
      (address < kEngineEnd && address + bytes > kEngineBase) || request.guest().remote.touches(address, bytes))
    return false;
  const std::optional<u32> mode = access_mode(request);
  if (!mode || (writes && mode != O_RDWR)) return false;
  const Fd memory(::open(proc_file(request.thread.tid, "mem").c_str(), (writes ? O_WRONLY : O_RDONLY) | O_CLOEXEC));
  std::vector<u8> data(bytes);
  const auto at = static_cast<off_t>(address);
  return writes ? request.memory.read(buffer, data.data(), bytes) &&
                      pwrite(memory.get(), data.data(), bytes, at) == std::ssize(data)
                : pread(memory.get(), data.data(), bytes, at) == std::ssize(data) &&
                      request.memory.write(buffer, data.data(), bytes);
}

}  // namespace

bool is_known_memory_file(const Request& request) {
  const auto file = cached::table_of(request).find(request.fd_arg(0));
  return request.guest().can_post() && file && file->memory_access;
}

Verdict use_memory_file(Request& request) {
  return transfer(request) ? Verdict::answer(static_cast<i64>(request.args[2]))
                           : Verdict::go_home("it needs its memory as a file (/proc/self)");
}

}  // namespace omig::host
