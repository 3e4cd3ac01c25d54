// SPDX-License-Identifier: Apache-2.0
#include "homed/process/proc.h"

#include <elf.h>
#include <signal.h>
#include <sys/uio.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <climits>

#include "preload/engine/head.h"

namespace omig {

// A first thread that has ended before the others has no memory any more: theirs is the process'.
bool read_process_memory(pid_t pid, u64 address, void* data, size_t bytes) {
  const iovec local{data, bytes};
  const iovec remote{reinterpret_cast<void*>(address), bytes};
  const auto read_by = [&](pid_t tid) {
    return process_vm_readv(tid, &local, 1, &remote, 1, 0) == static_cast<ssize_t>(bytes);
  };
  if (read_by(pid)) return true;
  return errno == ESRCH && std::ranges::any_of(list_tids(pid), [&](pid_t tid) { return tid != pid && read_by(tid); });
}

u64 descendants_rss_bytes(pid_t pid) {
  u64 sum = 0;
  for (const pid_t child : list_children(pid, pid))
    if (const auto stat = read_stat(child)) sum += stat->rss_bytes + descendants_rss_bytes(child);
  return sum;
}

std::string executable_of(pid_t pid) {
  std::array<char, PATH_MAX> path{};
  const ssize_t length = readlink(proc_file(pid, "exe").c_str(), path.data(), path.size());
  return length > 0 ? std::string(path.data(), static_cast<size_t>(length)) : "";
}

u64 stop_number(pid_t pid) {
  u64 sum = 1;
  for (const pid_t tid : list_tids(pid))
    sum += leading_integer<u64>(status_field(read_thread_status(pid, tid), "voluntary_ctxt_switches"));
  return sum;
}

std::vector<DirectedSignals> directed_signals(pid_t pid, const std::vector<pid_t>& tids) {
  constexpr u64 kNotFetched = 1ull << (SIGKILL - 1) | 1ull << (SIGSTOP - 1);
  std::vector<DirectedSignals> found;
  for (const pid_t tid : tids) {
    const u64 mask = leading_integer<u64>(status_field(read_thread_status(pid, tid), "SigPnd"), 16);
    if ((mask & ~kNotFetched) != 0) found.push_back({tid, mask & ~kNotFetched});
  }
  return found;
}

Linking linking_of(pid_t pid) {
  std::array<Elf64_auxv_t, 64> entries{};
  read_file(proc_file(pid, "auxv")).copy(reinterpret_cast<char*>(entries.data()), sizeof entries);
  const auto* const loader = std::ranges::find(entries, AT_BASE, &Elf64_auxv_t::a_type);
  if (loader == entries.end()) return Linking::unknown;
  return loader->a_un.a_val != 0 ? Linking::dynamic : Linking::static_program;
}

std::string command_line(pid_t pid) {
  std::string text = read_file(proc_file(pid, "cmdline"), 16 << 10);
  while (!text.empty() && text.back() == '\0') text.pop_back();
  for (char& c : text)
    if (static_cast<unsigned char>(c) < ' ') c = ' ';
  if (!text.empty()) return text;
  const auto stat = read_stat(pid);
  return stat ? "[" + stat->name + "]" : "";
}

bool has_engine(pid_t pid) {
  u64 magic = 0;
  if (read_process_memory(pid, kEngineHeadAddress, &magic, sizeof(magic)))
    return (magic & kEngineHeadMarkMask) == kEngineHeadMark;
  if (errno != EPERM) return false;
  const auto maps = read_text_file(proc_file(pid, "maps"));
  return maps && maps->find("\n480000000000-") != std::string::npos;
}

std::optional<Anchor> read_anchor(pid_t pid) {
  Anchor anchor;
  if (!read_process_memory(pid, kAnchorAddress, &anchor, sizeof(anchor)) || anchor.magic != kAnchorMagic) return std::nullopt;
  anchor.node[sizeof(anchor.node) - 1] = '\0';
  anchor.came_home_for[sizeof(anchor.came_home_for) - 1] = '\0';
  return anchor;
}

bool set_host_in_anchor(pid_t pid, const Token& token, Endpoint host) {
  const std::optional<Anchor> anchor = read_anchor(pid);
  if (!anchor || anchor->where != Where::away || !std::ranges::equal(anchor->token, token)) return false;
  auto ipv6 = host.ipv6.value_or(std::array<u8, sizeof anchor->host_ipv6>{});
  u32 port = host.port;
  const auto at = [](size_t offset) { return reinterpret_cast<void*>(kAnchorAddress + offset); };
  const std::array local{iovec{host.address.data(), host.address.size()}, iovec{&port, sizeof port},
                         iovec{ipv6.data(), ipv6.size()}};
  const std::array remote{iovec{at(offsetof(Anchor, host_address)), host.address.size()},
                          iovec{at(offsetof(Anchor, host_port)), sizeof port},
                          iovec{at(offsetof(Anchor, host_ipv6)), ipv6.size()}};
  // The first thread may have ended.
  return std::ranges::any_of(list_tids(pid), [&](pid_t tid) {
    return process_vm_writev(tid, local.data(), local.size(), remote.data(), remote.size(), 0) > 0;
  });
}

}  // namespace omig
