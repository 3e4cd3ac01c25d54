// SPDX-License-Identifier: Apache-2.0
#include "homed/cluster/file_sessions.h"

#include "homed/cluster/hello.h"

namespace omig {
namespace {

Json session_order(const FileHello& hello, const Token& token) {
  SessionNonce nonce{};
  fill_random(nonce.data(), nonce.size());
  const Token secret = hello.session_secret(token, nonce);
  return {{"op", "files"},
          {"nonce", hex_encode(nonce.data(), nonce.size())},
          {"secret", hex_encode(secret.data(), secret.size())},
          {"cipher", static_cast<u32>(hello.cipher)}};
}

// The process may have left or been forked since the last scan. Its anchor is read outside homed's own process, but a
// stranger's pid must not make homed adopt anything that it would not find by itself.
const Process* proven_guest(Daemon& d, const FileHello& hello) {
  const Process* const process = hello.pid > 0 ? d.processes.look_at(hello.pid, now_ms(), false) : nullptr;
  return process != nullptr && process->where == Where::away && hello.proves(process->token) ? process : nullptr;
}

}  // namespace

awaitable<void> pass_to_file_server(Daemon& d, tcp::socket& socket, TicketHello beginning) {
  const auto hello = co_await read_rest_of_hello<FileHello>(socket, beginning);
  if (!hello) co_return;
  const Process* const process = d.settings.cache && d.file_hellos.take(now_ms()) ? proven_guest(d, *hello) : nullptr;
  std::optional<MoverUser> user = process != nullptr ? MoverUser::of(process->pid) : std::nullopt;
  if (!user || process->job.held) co_return;
  Json order = session_order(*hello, process->token);
  order["digest_secret"] = d.credentials.digest_secret(user->uid);
  if (user->uses_homeds_rights()) user.reset();
  error_code ignored;
  d.movers.pass(user, order, Fd(socket.release(ignored)));
}

}  // namespace omig
