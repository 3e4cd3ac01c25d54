// SPDX-License-Identifier: Apache-2.0
#include "lib/mfs/server.h"

#include <fmt/format.h>
#include <grp.h>
#include <poll.h>
#include <sys/prctl.h>
#include <sys/sendfile.h>
#include <sys/stat.h>

#include <climits>
#include <csignal>

#include "lib/link/conversation.h"
#include "lib/link/keepalive.h"
#include "lib/mfs/exported_files.h"
#include "lib/os/error_text.h"

namespace omig::mfs {
namespace {

bool become_user(const nlohmann::json& grant) {
  const auto uid = field<uid_t>(grant, "uid", 0);
  const auto gid = field<gid_t>(grant, "gid", 0);
  const auto groups = grant.value("groups", std::vector<gid_t>());
  return setgroups(groups.size(), groups.data()) == 0 && setresgid(gid, gid, gid) == 0 &&
         setresuid(uid, uid, uid) == 0 && geteuid() != 0;
}

bool is_withdrawn(const Fd& homed) {
  pollfd end{homed.get(), POLLIN, 0};
  return poll(&end, 1, 0) > 0;
}

// TLS may have read ahead, so the socket cannot tell whether a call has come.
std::optional<Call> next_call(Conversation& client, const Fd& homed, bool may_idle) {
  constexpr std::chrono::seconds kLookEvery{2};
  CallHead head{};
  size_t got = 0;
  for (auto idle = kLookEvery; (got = client.read_some(&head, sizeof head, kLookEvery)) == 0; idle += kLookEvery)
    if (errno != ETIMEDOUT || is_withdrawn(homed) || (!may_idle && idle >= kIdleLimit)) return std::nullopt;
  if (!client.read(reinterpret_cast<char*>(&head) + got, sizeof head - got) || head.path_bytes >= PATH_MAX ||
      head.data_bytes > kMostTransferBytes)
    return std::nullopt;
  Call call{head.op, std::string(head.path_bytes, '\0'), head.args, std::string(head.data_bytes, '\0'), head.handle};
  // A client that has closed has reported a failure to its program, which may have written newer bytes since.
  if (!client.read(call.path.data(), call.path.size()) ||
      !client.read(call.data.data(), call.data.size(), kIdleLimit) || is_withdrawn(homed) || client.has_peer_closed())
    return std::nullopt;
  return call;
}

bool send_reply(Conversation& client, const Reply& reply) {
  const ReplyHead head{reply.result, reply.data.size()};
  return reply.data.empty()
             ? client.write(&head, sizeof head)
             : client.write_later(&head, sizeof head) && client.write(reply.data.data(), reply.data.size(), kIdleLimit);
}

bool send_plain(int socket, int file, const Call& call) {
  if (call.args[1] > kMostTransferBytes || !is_within_machine(socket)) return false;
  auto at = static_cast<off_t>(call.args[0]);
  for (u64 left = call.args[1]; left > 0;) {
    pollfd room{socket, POLLOUT, 0};
    if (const ssize_t sent = sendfile(socket, file, &at, left); sent > 0)
      left -= sent;
    else if (sent == 0 || errno != EAGAIN || poll(&room, 1, kIdleLimit / milliseconds(1)) != 1)
      return false;
  }
  return true;
}

}  // namespace

int run_server(Fd connection, const Fd& homed) {
  const auto grant =
      message_from([&](void* data, size_t bytes) { return read_exactly(homed.get(), data, bytes); }, kMaxMessageBytes);
  const auto ticket = grant ? Ticket::from_json(grant->value("ticket", nlohmann::json())) : std::nullopt;
  if (!ticket || (geteuid() == 0 && !become_user(*grant)) || prctl(PR_SET_DUMPABLE, 0) != 0 ||
      prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0) {
    fmt::print(stderr, "omig-host: cannot serve exports with their user's rights: {}\n", error_text());
    return 1;
  }
  std::signal(SIGPIPE, SIG_IGN);
  umask(0);  // The client's kernel has applied its own.
  set_keepalive(connection.get());
  std::string ignored;
  Conversation client = Conversation::answer(std::move(connection), *ticket, kPeerTimeout, &ignored);
  ExportedFiles files(text_field(*grant, "directories"), text_field(*grant, "purpose") != "mount");
  while (const std::optional<Call> call = client ? next_call(client, homed, files.has_open_files()) : std::nullopt) {
    const bool is_sent = call->op == Op::read_plain ? send_plain(client.fd(), files.current_file(call->handle), *call)
                                                    : send_reply(client, files.execute(*call));
    if (!is_sent) break;
  }
  return 0;
}

}  // namespace omig::mfs
