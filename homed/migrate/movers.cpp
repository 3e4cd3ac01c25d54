// SPDX-License-Identifier: Apache-2.0
#include "homed/migrate/movers.h"

#include <fmt/format.h>
#include <sys/socket.h>

#include <csignal>
#include <cstring>

#include "homed/process/proc.h"
#include "lib/base/paths.h"
#include "lib/os/datagram.h"

namespace omig {
namespace {

constexpr std::chrono::seconds kMoverIdleLimit{60};
// With subordinate ids, one user can run programs under thousands of uids.
constexpr size_t kMostIdleMovers = 32;
constexpr size_t kMostAnswerBytes = 64 << 10;

std::vector<std::string> mover_command(const std::string& program, const std::string& state_dir,
                                       const std::optional<MoverUser>& user) {
  std::vector<std::string> words{program, "mover", "--fd", "3", "--state-dir", state_dir};
  if (!user) return words;
  words.insert(words.end(), {"--uid", std::to_string(user->uid), "--gid", std::to_string(user->gid)});
  for (const gid_t group : user->groups) words.insert(words.end(), {"--group", std::to_string(group)});
  return words;
}

}  // namespace

struct Movers::Mover {
  struct Order {
    Order(asio::io_context& io, milliseconds timeout) : deadline(io, timeout) {}

    asio::steady_timer deadline;  // It is cancelled when the answer comes or the mover ends.
    std::optional<Json> answer;
  };

  Mover(asio::io_context& io, Fd fd) : socket(io, fd.release()), idle(io) {}

  // The mover stays as a file server for as long as hosts use it.
  void retire() {
    constexpr std::string_view kOrder = R"({"op":"retire"})";
    send(socket.native_handle(), kOrder.data(), kOrder.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
    socket.close();
  }

  asio::posix::stream_descriptor socket;  // Closing it makes the mover end.
  asio::steady_timer idle;
  std::optional<MoverUser> user;
  pid_t pid = 0;
  bool is_hung = false;
  std::map<u64, std::shared_ptr<Order>> orders;  // Those that wait for their answers, by id.
};

bool MoverUser::uses_homeds_rights() const { return geteuid() != 0 || uid == 0; }

std::optional<MoverUser> MoverUser::of(pid_t pid) {
  const std::string status = read_status(pid);
  const std::vector<u32> uids = status_ids(status, "Uid");
  const std::vector<u32> gids = status_ids(status, "Gid");
  if (uids.size() < 2 || gids.size() < 2) return std::nullopt;
  return MoverUser{uids[1], gids[1], status_ids(status, "Groups")};
}

void Movers::forget(const Mover& mover) {
  if (const auto it = movers_.find(mover.user); it != movers_.end() && it->second.get() == &mover) movers_.erase(it);
}

void Movers::make_room() {
  if (movers_.size() < kMostIdleMovers) return;
  std::erase_if(movers_, [](const auto& entry) {
    Mover& mover = *entry.second;
    if (mover.orders.empty()) mover.retire();
    return mover.orders.empty();
  });
}

Expected<std::shared_ptr<Movers::Mover>> Movers::find_or_start(const std::optional<MoverUser>& user) {
  if (const auto it = movers_.find(user); it != movers_.end()) return it->second;
  make_room();
  const std::string program = find_binary("omig-host");
  if (program.empty())
    return failure("omig-host is not installed (looked in $OMIG_LIBEXEC, next to homed and in /usr/lib/omig)");
  std::array<int, 2> ends{};
  if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends.data()) != 0)
    return failure(fmt::format("omig-host mover: socketpair: {}", std::strerror(errno)));
  const Fd theirs(ends[1]);
  const auto mover = std::make_shared<Mover>(io_, Fd(ends[0]));
  const Children::Started started = children_.start(mover_command(program, state_dir_, user), {&ends[1], 1}, -1, true);
  if (started.pid < 0) return failure("omig-host mover: " + started.error);
  mover->user = user;
  mover->pid = started.pid;
  asio::co_spawn(io_, receive_answers(mover), asio::detached);
  return movers_[user] = mover;
}

awaitable<void> Movers::receive_answers(std::shared_ptr<Mover> mover) {
  std::string packet(kMostAnswerBytes, '\0');
  for (;;) {
    const auto [error, bytes] = co_await mover->socket.async_read_some(asio::buffer(packet), kCompletion);
    if (error) break;
    Json answer = json_from(std::string_view(packet).substr(0, bytes));
    const auto order = mover->orders.find(field<u64>(answer, "id", 0));
    if (order == mover->orders.end()) continue;
    order->second->answer = std::move(answer);
    order->second->deadline.cancel();
  }
  forget(*mover);
  mover->socket.close();
  for (const auto& [id, order] : mover->orders) order->deadline.cancel();
}

// homed, and not the mover, decides when the mover is idle, so that no order can cross its end.
void Movers::after_order(const std::shared_ptr<Mover>& mover) {
  if (!mover->orders.empty()) return;
  if (mover->is_hung) {
    if (children_.running(mover->pid)) kill(mover->pid, SIGKILL);
    mover->socket.close();
    return;
  }
  mover->idle.expires_after(kMoverIdleLimit);
  mover->idle.async_wait([this, weak = std::weak_ptr(mover)](const error_code& cancelled) {
    const auto idle = weak.lock();
    if (cancelled || !idle || !idle->orders.empty()) return;
    forget(*idle);
    idle->retire();
  });
}

void Movers::pass(const std::optional<MoverUser>& user, const Json& order, Fd connection) {
  const auto mover = find_or_start(user);
  if (!mover) return;
  const std::string packet = order.dump();
  const int fd = connection.get();
  send_datagram((*mover)->socket.native_handle(), packet.data(), packet.size(), {&fd, connection ? 1U : 0U},
                MSG_DONTWAIT);
  after_order(*mover);
}

awaitable<Expected<Json>> Movers::ask(std::optional<MoverUser> user, Json order, milliseconds timeout) {
  const auto found = find_or_start(user);
  if (!found) co_return failure(found.error());
  const std::shared_ptr<Mover>& mover = *found;
  const u64 id = ++last_id_;
  order["id"] = id;
  const std::string packet = order.dump(-1, ' ', false, Json::error_handler_t::replace);
  // Any other error means that the mover has ended, which receive_answers() is about to notice.
  if (send(mover->socket.native_handle(), packet.data(), packet.size(), MSG_DONTWAIT | MSG_NOSIGNAL) < 0 &&
      errno != EPIPE && errno != ECONNRESET)
    co_return failure(ErrorCode::busy, "busy: too many processes of its user are being moved; try again");

  const auto waiting = std::make_shared<Mover::Order>(io_, timeout);
  mover->orders[id] = waiting;
  co_await waiting->deadline.async_wait(kCompletion);
  mover->orders.erase(id);
  const bool timed_out = !waiting->answer && mover->socket.is_open();
  if (timed_out) {
    mover->is_hung = true;
    forget(*mover);
  }
  after_order(mover);
  if (waiting->answer) co_return std::move(*waiting->answer);
  if (timed_out) co_return failure("the move did not finish in time (mover timeout); see host.log");
  co_return failure(fmt::format("omig-host mover ended without an answer, see {}/host.log", state_dir_));
}

}  // namespace omig
