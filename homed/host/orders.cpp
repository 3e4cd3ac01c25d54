// SPDX-License-Identifier: Apache-2.0
#include "homed/host/orders.h"

#include <fmt/format.h>

#include "homed/host/signal/signal_relay.h"

namespace omig::host {
namespace {

using Json = nlohmann::json;

Json refusal(ErrorCode code, std::string reason) { return move_report(failure(code, std::move(reason))); }

constexpr u64 kNsPerMs = 1'000'000;

Json totals() {
  return {{"calls_local", host_counters.calls.local.load()},
          {"calls_home", host_counters.calls.home.load()},
          {"home_wait_ms", host_counters.calls.home_wait_ns / kNsPerMs},
          {"cache_hits", host_counters.cache_hits.load()},
          {"cache_misses", host_counters.cache_misses.load()}};
}

Json waits_by_count(const Guest& guest) {
  std::multimap<u64, Json, std::greater<>> by_count;
  for (const auto& [what, count] : guest.calls.waits())
    by_count.emplace(count, Json{{"call", what.first}, {"reason", what.second}, {"count", count}});
  Json waits = Json::array();
  for (const auto& [count, wait] : by_count) waits.push_back(wait);
  return waits;
}

// A guest that waits for its stopped deputy takes the signal only after the reply, and so sleeps on.
bool is_stopped_at_home(Guest& guest) { return guest.signals->job_control().is_stopped_at_home(); }

Json describe(const Visit& visit, Guest& guest) {
  const image::CpuTime here = process_cpu(guest.pid);
  const ProcStat lead = read_raw_stat(guest.lead()).value_or(ProcStat());
  return {
      {"pid", guest.home_pid.value},
      {"guest_pid", guest.pid},
      {"visit", visit.id()},
      {"home_node", visit.facts().home_name},
      {"moves", visit.facts().moves},
      {"threads", guest.thread_count()},
      {"cpu_ms", here.total_ns() / kNsPerMs},
      {"all_cpu_ms", guest.cpu.shown(here).total_ns() / kNsPerMs},
      {"rss_bytes", lead.rss_bytes},
      {"state", std::string(1, lead.state)},
      {"is_blocked", std::ranges::all_of(guest.threads(), [](const auto& each) { return each->awaits_reply.load(); })},
      {"is_stopped", is_stopped_at_home(guest) || (lead.state == 't' && guest.signals->job_control().may_be_stopped())},
      {"is_loading", guest.cache.descriptors.has_local_calls()},
      {"calls", guest.calls.home.load()},
      {"calls_local", guest.calls.local.load()},
      {"home_wait_ms", guest.calls.home_wait_ns / kNsPerMs},
      {"call_bytes", guest.call_bytes.load()},
      {"work_ms", guest.calls.work_ms(here.user_ns, here.system_ns)},
      {"only_children", guest.calls.only_children.load()},
      {"call_waits", guest.calls.call_waits.load()},
      {"call_misses", guest.calls.call_misses.load()},
      {"page_reads", guest.calls.page_reads.load()},
      {"fault_bytes", guest.calls.fault_bytes.load()},
      {"command", guest.command},
      {"uid", visit.facts().home_uid},
      {"job", guest.job()},
      {"borrows", guest.borrowed.is_on()},
      {"image_bytes", guest.protection.image_bytes.load()},
      {"image_us", guest.protection.image_us.load()},
      {"image_holds", !guest.protection.past_image},
      {"since_ms", (SteadyClock::now() - guest.since) / milliseconds(1)}};
}

// homed repeats this twice a second. It lapses by itself, for an order to end it could come from the guest's user too.
void close_visits(const Json& message, const Order& order, const OrderDesk::Visits& visits) {
  constexpr std::chrono::seconds kClosedFor{10};
  if (message.contains("most_children")) Births::set_most_children(field<u32>(message, "most_children", 0));
  const Json named = message.value("closed_visits", Json::array());
  for (const auto& visit : visits)
    if (order.closed || std::find(named.begin(), named.end(), visit->id()) != named.end())
      visit->births().refuse_forks_for(kClosedFor);
}

Json obey_for(const Json& message, const Order& order, Visit& visit, Guest& guest) {
  const std::string& op = order.op;
  const u64 may_grow_bytes = order.may_grow_bytes.value_or(kUsualGrowthBytes);
  if (op == "home") return move_report(visit.migrator().go_home(guest, may_grow_bytes));
  if (op == "migrate")
    return order.target ? move_report(visit.migrator().go_on(guest, *order.target, may_grow_bytes))
                        : refusal(ErrorCode::invalid, "migrate: no address, or no ticket");
  if (op == "usage") return {{"ok", true}, {"usage", guest.job_meter.unreported(process_cpu(guest.pid)).to_report()}};
  if (op == "ended") {
    guest.signals->link().connection().expect_nobody();
  } else if (op == "stop") {
    if (const std::optional<u64> continues = guest.signals->job_control().follow_stop(order.continues))
      return {{"ok", true}, {"continues", *continues}};
  } else if (op == "continue") {
    guest.signals->job_control().follow_continue();
  } else if (op == "recall") {
    if (!visit.migrator().give_back(guest, lending::Recall::from_json(message)))
      return refusal(ErrorCode::busy, "busy: it cannot be stopped to write its pages back, try again");
  } else if (op == "lending_over") {
    guest.borrowed.end();
  } else if (op == "job") {
    visit.protector().change_job(guest, order.job);
  } else if (op == "directed") {
    // Until then, what waits at home may be the original of what has come with the image.
    if (visit.is_serving()) guest.signals->fetch_directed(HomeTid{order.tid}, order.mask);
  } else if (op == "scheduling") {
    for (const auto& [tid, as_at_home] : order.threads)
      if (const auto thread = guest.thread(HomeTid{tid}); thread && !guest.is_ending()) {
        schedule_as(thread->tid, as_at_home);
        thread->leave_lineage();
      }
    if (!order.limits.empty() && !guest.is_ending() && !guest.account.follow_home(guest, order.limits))
      return refusal(ErrorCode::busy, "busy: it has just set a limit itself, try again");
    guest.signals->request_scan();
  } else {
    return refusal(ErrorCode::unknown, "unknown order " + op);
  }
  return {{"ok", true}};
}

}  // namespace

// A process that has left and come again may be in two visits for a moment, and the one that is ending does not count.
Json OrderDesk::obey(const Json& message, const Visits& visits) {
  const Order order = Order::from_json(message);
  if (order.op == "list") return list(message, order, visits);
  for (const bool ending : {false, true})
    for (const auto& visit : visits)
      if (const auto guest = visit->processes().find_guest(HomeTid{order.pid}); guest && guest->is_ending() == ending)
        return obey_for(message, order, *visit, *guest);
  return refusal(ErrorCode::no_guest, fmt::format("no guest {} here", order.pid));
}

// With "changes" a guest is described only if it has run since the last list on this connection, so that sleeping
// guests cost next to nothing. Memory can be swapped out without that, so each is described again now and then.
Json OrderDesk::list(const Json& message, const Order& order, const Visits& visits) {
  constexpr size_t kMostDescribed = 1'500;  // A message holds that many. The others follow in the next list.
  constexpr std::chrono::seconds kAtLeastEvery{60};
  close_visits(message, order, visits);
  const bool changes_only = field(message, "changes", false);
  const auto now = SteadyClock::now();
  std::map<HomeTid, Entry> listed;
  Json described = Json::array();
  Json unchanged = Json::array();
  for (const auto& visit : visits) {
    for (const auto& guest : visit->processes().guests()) {
      if ((order.pid != 0 && guest->home_pid.value != order.pid) || guest->is_ending()) continue;
      const Listed state{guest->pid,
                         process_cpu_ns(guest->pid).value_or(0),
                         guest->calls.home,
                         guest->protection.image_us,
                         guest->protection.past_image,
                         guest->cache.descriptors.has_local_calls(),
                         is_stopped_at_home(*guest),
                         guest->job()};
      auto known = listed_.extract(guest->home_pid);
      const bool is_same = known && known.mapped().listed == state && now - known.mapped().at < kAtLeastEvery;
      if ((!changes_only || !is_same) && described.size() < kMostDescribed) {
        described.push_back(describe(*visit, *guest));
        if (order.pid != 0)
          described.back().update({{"waits", waits_by_count(*guest)},
                                   {"cache_off", guest->cache.names.why_off()},
                                   {"direct_off", guest->cache.contents.direct().why_off()},
                                   {"direct_bytes", guest->cache.contents.direct().bytes()}});
        listed[guest->home_pid] = {state, now};
      } else if (known) {
        unchanged.push_back(guest->home_pid.value);
        listed.insert(std::move(known));
      }
    }
  }
  listed_ = std::move(listed);
  return {{"ok", true}, {"guests", std::move(described)}, {"unchanged", std::move(unchanged)}, {"totals", totals()}};
}

}  // namespace omig::host
