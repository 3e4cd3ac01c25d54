// SPDX-License-Identifier: Apache-2.0
#include "homed/host/migrate/broker_orders.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cstring>

#include "homed/host/ptrace/trace.h"
#include "lib/link/peer.h"
#include "lib/os/proc.h"
#include "lib/wire/link.h"

namespace omig::host {
namespace {

// A blocking socket would hold up the mover's other orders.
Expected<> connect_socket(const nlohmann::json& order) {
  const std::optional<Endpoint> to = Endpoint::parse(text_field(order, "to"));
  const Fd socket = fd_of(field<i32>(order, "pid", 0), field<u64>(order, "fd", ~0ULL));
  struct stat status{};
  int type = 0;
  socklen_t length = sizeof type;
  if (!to || fstat(socket.get(), &status) != 0 || status.st_ino != field<u64>(order, "inode", 0) ||
      getsockopt(socket.get(), SOL_SOCKET, SO_TYPE, &type, &length) != 0 || type != SOCK_STREAM ||
      (fcntl(socket.get(), F_GETFL) & O_NONBLOCK) == 0)
    return failure("the caller has no such non-blocking stream socket, or cannot be traced");
  const sockaddr_storage address = to->to_sockaddr();
  if (connect(socket.get(), reinterpret_cast<const sockaddr*>(&address), sizeof address) == 0 || errno == EINPROGRESS)
    return {};
  return failure(fmt::format("cannot connect to {}: {}", to->text(), std::strerror(errno)));
}

Expected<> append_usage(std::string_view hex, const std::string& directory) {
  std::string body(hex.size() / 2, '\0');
  wire::Account head;
  const bool is_whole = body.size() >= sizeof head && hex_decode(hex, body.data(), body.size());
  if (is_whole) std::memcpy(&head, body.data(), sizeof head);
  if (!is_whole || head.bytes > body.size() - sizeof head) return failure("the account is malformed");
  const std::string_view rest = std::string_view(body).substr(sizeof head);
  const std::vector<std::string_view> paths = split_at(rest.substr(head.bytes), '\0');
  const auto is_inside = [&](std::string_view path) {
    return path.starts_with(directory) && path.find('/', directory.size()) == std::string_view::npos;
  };
  if (!std::ranges::all_of(paths, is_inside)) return failure("an account can go only to files in " + directory);
  for (const std::string_view path : paths) {
    // Others can write to the directory, so this neither waits nor follows a link.
    const Fd file(
        open(std::string(path).c_str(), O_WRONLY | O_CREAT | O_APPEND | O_NONBLOCK | O_NOFOLLOW | O_CLOEXEC, 0644));
    if (file && write(file.get(), rest.data(), head.bytes) < 0)
      return failure(fmt::format("cannot write {}: {}", path, std::strerror(errno)));
  }
  return {};
}

}  // namespace

Expected<> carry_out_for_deputy(const nlohmann::json& order, const std::string& state_dir) {
  return order.contains("account") ? append_usage(text_field(order, "account"), state_dir + "/usage/")
                                   : connect_socket(order);
}

}  // namespace omig::host
