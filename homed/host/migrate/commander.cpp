// SPDX-License-Identifier: Apache-2.0
// Orders from a homed, as framed JSON on a link that knew the token (docs/CONTRACTS.md).
#include <fmt/format.h>
#include <signal.h>

#include "homed/host/ptrace/proc.h"
#include "homed/host/visit.h"

namespace omig::host {

constexpr std::chrono::seconds kClosedFor{10};  // homed says it again twice a second

void Visit::commander(SealedLink link, std::string first_order) {
  const auto read = [&](void* data, size_t bytes) { return link.receive(data, bytes); };
  std::optional<nlohmann::json> order = json_from(first_order);
  for (; order && order->is_object(); order = message_from(read, wire::kMaxRecord)) {
    // Counted until it is answered: the order may be what sends the last guest away, and the host must not end before
    // whoever gave it has heard so.
    struct Counted {
      explicit Counted(std::atomic<int>& orders) : orders(orders) { ++orders; }
      ~Counted() { --orders; }
      std::atomic<int>& orders;
    } counted(orders_);
    nlohmann::json reply = obey(Order::from_json(*order));
    std::string frame = frame_json(reply);
    // More guests than a message holds: the others are told of when some of these have gone.
    for (auto guests = reply.find("guests"); frame.empty() && guests != reply.end() && guests->size() > 1;) {
      guests->erase(guests->begin() + static_cast<std::ptrdiff_t>(guests->size() / 2), guests->end());
      frame = frame_json(reply);
    }
    if (frame.empty() || !link.send(frame.data(), frame.size())) return;
  }
}

nlohmann::json Visit::obey(const Order& order) {
  const std::string& what = order.op;
  if (what == "list") {
    nlohmann::json guests = nlohmann::json::array();
    const std::lock_guard lock(mutex_);
    // It lapses. An order that ends it could come from the guest's user too, who knows the token.
    if (order.closed) closed_until_ = SteadyClock::now() + kClosedFor;
    for (const auto& [pid, guest] : guests_) {
      const auto since = std::chrono::duration_cast<milliseconds>(SteadyClock::now() - guest->since).count();
      guests.push_back({{"pid", pid},
                        {"guest_pid", guest->pid},
                        {"home_node", options_.home_name},
                        {"moves", options_.moves},
                        {"threads", guest->threads.size()},
                        {"cpu_ms", cpu_ms(guest->pid)},
                        {"all_cpu_ms", guest->cpu.shown(process_cpu(guest->pid)).total_ns() / 1'000'000},
                        {"rss_bytes", rss_bytes(guest->lead)},
                        {"state", std::string(1, task_state(guest->lead))},
                        {"calls", guest->calls.load()},
                        {"call_bytes", guest->call_bytes.load()},
                        {"command", guest->command},
                        {"uid", guest->home_uid},
                        {"job", guest->job},
                        {"image_bytes", guest->image_bytes.load()},
                        {"image_us", guest->image_us.load()},
                        {"image_holds", !guest->past_image},
                        {"since_ms", since}});
    }
    return {{"ok", true}, {"guests", guests}};
  }
  const auto guest = find_guest(order.pid);
  if (!guest) return {{"ok", false}, {"reason", fmt::format("no guest {} here", order.pid)}};
  if (what == "home") return go_home(guest).to_json();
  if (what == "migrate") {
    if (!order.target) return {{"ok", false}, {"reason", "migrate: no address, or no ticket"}};
    return go_on(guest, *order.target).to_json();
  }
  if (what == "ended") {
    guest->ear.expect_nobody();
    return {{"ok", true}};
  }
  if (what == "stop" || what == "continue") {
    follow_home(*guest, what == "stop");
    return {{"ok", true}};
  }
  if (what == "job") {
    {
      const std::lock_guard lock(mutex_);
      guest->job = order.job;
    }
    protect(*guest);
    return {{"ok", true}};
  }
  if (what == "directed") {
    fetch_directed(*guest, order.tid, order.mask);
    return {{"ok", true}};
  }
  if (what == "scheduling") {
    for (const auto& [tid, as_at_home] : order.threads) schedule(*guest, tid, as_at_home);
    return {{"ok", true}};
  }
  return {{"ok", false}, {"reason", fmt::format("unknown order {}", what)}};
}

}  // namespace omig::host
