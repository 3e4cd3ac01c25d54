// SPDX-License-Identifier: Apache-2.0
#include "homed/migrate/callbacks.h"

#include <poll.h>

#include "homed/cluster/hello.h"
#include "lib/link/callback.h"

namespace omig {

awaitable<void> Callbacks::accept(tcp::socket& socket, TicketHello beginning,
                                  const std::map<pid_t, Process>& processes) {
  const auto hello = co_await read_rest_of_hello<CallbackHello>(socket, beginning);
  if (!hello) co_return;
  const auto found = processes.find(hello->pid);
  if (found == processes.end() || found->second.where != Where::away || !hello->proves(found->second.token)) co_return;
  error_code ignored;
  connections_[found->second.token] = Fd(socket.release(ignored));
}

// A host says nothing before it has an order, so any input is the end of the connection.
void Callbacks::sweep() {
  std::erase_if(connections_, [](const auto& each) {
    pollfd input{each.second.get(), POLLIN, 0};
    return poll(&input, 1, 0) != 0;
  });
}

// An order goes the second way only if it has not been sent on the first, so it is carried out at most once.
awaitable<std::optional<Json>> Callbacks::command(HostAddress host, Json order, milliseconds timeout) {
  constexpr milliseconds kCallsWithin{3'000};  // The homed there may have died just now.
  constexpr milliseconds kLookEvery{10};
  const auto executor = co_await asio::this_coro::executor;
  const i64 give_up_ms = now_ms() + std::min(timeout, kCallsWithin).count();
  asio::steady_timer timer(executor);
  for (int looks = 0;; ++looks) {
    HostLine line(executor, host);
    sweep();
    auto kept = connections_.extract(host.token);
    if (kept) line.use(std::move(kept.mapped()));
    constexpr int kLooksPerConnect = 25;  // That homed may also come back.
    if (kept || looks % kLooksPerConnect == 0) {
      std::optional<Json> answer = co_await line.ask(order, timeout);
      if (answer || line.has_connected()) co_return answer;
    }
    if (now_ms() >= give_up_ms) co_return std::nullopt;
    co_await net::pause(timer, kLookEvery);
  }
}

}  // namespace omig
