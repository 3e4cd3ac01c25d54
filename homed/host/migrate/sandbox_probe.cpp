// SPDX-License-Identifier: Apache-2.0
#include "homed/host/migrate/sandbox_probe.h"

#include <netinet/in.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/un.h>

#include <cerrno>

#include "homed/host/ptrace/proc.h"
#include "lib/os/proc.h"

namespace omig::host {
namespace {

constexpr int kProbeSocketType = SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC;

template <typename Address>
bool is_denied_to_process(pid_t pid, FrozenProcess& process, u64 gadget, u64 family, const Address& address) {
  const long page =
      process.inject(gadget, SYS_mmap, {0, kPageSize, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, ~0ULL, 0});
  if (page < 0) return false;
  const auto at = static_cast<u64>(page);
  const long fd = write_memory(pid, at, &address, sizeof address)
                      ? process.inject(gadget, SYS_socket, {family, kProbeSocketType, 0})
                      : -1;
  const bool is_denied =
      fd >= 0 && process.inject(gadget, SYS_connect, {static_cast<u64>(fd), at, sizeof address}) == -EACCES;
  if (fd >= 0) process.inject(gadget, SYS_close, {static_cast<u64>(fd)});
  process.inject(gadget, SYS_munmap, {at, kPageSize});
  return is_denied;
}

// A route of the type `prohibit` gives the same error to everybody.
bool is_denied_to_mover(const sockaddr_in& address) {
  const Fd probe(socket(AF_INET, kProbeSocketType, 0));
  return connect(probe.get(), reinterpret_cast<const sockaddr*>(&address), sizeof address) != 0 && errno == EACCES;
}

// The broker is always a mover of the process' own user.
bool has_broker(pid_t pid, FrozenProcess& process, const EngineHead& head, const std::string& state_dir) {
  const std::string path = state_dir + "/homed.sock";
  sockaddr_un address{.sun_family = AF_UNIX};
  return (head.abilities & wire::kAbleToUseBroker) != 0 && effective_uid(read_status(pid)) == geteuid() &&
         path.copy(std::data(address.sun_path), sizeof address.sun_path - 1) == path.size() &&
         !is_denied_to_process(pid, process, head.home_gadget, AF_UNIX, address);
}

}  // namespace

Expected<> check_may_connect(pid_t pid, FrozenProcess& process, const EngineHead& head, u16 port,
                             const std::string& state_dir) {
  // A process must give up new privileges before it can take any rules.
  if (status_field(read_status(pid), "NoNewPrivs") != "1") return {};
  // TCP refuses a multicast address, but only after the security modules have judged the port.
  const sockaddr_in address{.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_ALLHOSTS_GROUP)}};
  if (!is_denied_to_process(pid, process, head.home_gadget, AF_INET, address) || is_denied_to_mover(address) ||
      has_broker(pid, process, head, state_dir))
    return {};
  return failure("its own sandbox (Landlock) forbids TCP and keeps it from homed, so it stays at home until it ends");
}

}  // namespace omig::host
