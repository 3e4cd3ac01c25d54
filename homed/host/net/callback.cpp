// SPDX-License-Identifier: Apache-2.0
#include "homed/host/net/callback.h"

#include <poll.h>

#include <cstring>
#include <map>
#include <thread>

#include "lib/link/callback.h"
#include "lib/link/keepalive.h"

namespace omig::host {
namespace {

constexpr milliseconds kRetryEvery{500};
constexpr milliseconds kStepLimit{3'000};

Fd call(const Endpoint& home, const CallingVisit& visit) {
  Fd connection = connect_tcp(home, kStepLimit);
  const CallbackHello hello = CallbackHello::of(visit.guest, visit.token);
  if (!connection || !write_all(connection.get(), &hello, sizeof hello, kStepLimit)) return {};
  set_keepalive(connection.get());
  return connection;
}

// Returns a commander's hello and first record, or nothing.
std::vector<u8> read_opening(int connection) {
  wire::Hello hello;
  if (!read_exactly(connection, &hello, sizeof hello, kStepLimit) || hello.role != wire::Role::commander ||
      hello.extra_bytes > wire::kMaxRecord)
    return {};
  std::vector<u8> opening(sizeof hello + record_bytes(hello.extra_bytes));
  std::memcpy(opening.data(), &hello, sizeof hello);
  if (!read_exactly(connection, &opening[sizeof hello], opening.size() - sizeof hello, kStepLimit)) return {};
  return opening;
}

// Keeps the connections of these visits only, and opens those that are missing until one cannot be opened.
void renew(const Endpoint& home, const std::vector<CallingVisit>& visits, std::map<pid_t, Fd>* connections) {
  std::map<pid_t, Fd> earlier = std::exchange(*connections, {});
  bool reachable = true;
  for (const CallingVisit& visit : visits) {
    Fd connection = std::move(earlier[visit.id]);
    if (!connection && reachable) {
      connection = call(home, visit);
      reachable = connection.valid();
    }
    if (connection) (*connections)[visit.id] = std::move(connection);
  }
}

}  // namespace

void call_home(const Endpoint& home, const std::function<std::optional<std::vector<CallingVisit>>()>& visits,
               const std::function<void(HostMessage)>& take) {
  std::map<pid_t, Fd> connections;
  while (const std::optional<std::vector<CallingVisit>> wanted = visits()) {
    renew(home, *wanted, &connections);
    std::vector<pollfd> waits;
    waits.reserve(connections.size());
    for (const auto& [visit, connection] : connections) waits.push_back({connection.get(), POLLIN, 0});
    poll(waits.data(), waits.size(), static_cast<int>(kRetryEvery.count()));
    bool refused = false;
    auto wait = waits.begin();
    for (auto& [visit, connection] : connections) {
      if ((wait++)->revents == 0) continue;
      HostMessage link{{{"op", "link"}, {"visit", visit}}, read_opening(connection.get()), std::move(connection)};
      refused = refused || link.bytes.empty();
      if (!link.bytes.empty()) take(std::move(link));
    }
    if (refused) std::this_thread::sleep_for(kRetryEvery);  // A homed of release 540c51f closes each one at once.
  }
}

}  // namespace omig::host
