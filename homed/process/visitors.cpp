// SPDX-License-Identifier: Apache-2.0
#include "homed/process/visitors.h"

#include <unistd.h>

#include <algorithm>
#include <cstdlib>
#include <filesystem>
#include <ranges>
#include <utility>

#include "lib/os/cpu_clock.h"
#include "lib/os/log.h"

namespace omig {

namespace {

constexpr i64 kAskEvery_ms = 500;
constexpr milliseconds kAskTimeout{5'000};
constexpr i64 kUnlistedFor_ms = 8'000;  // a host that does not answer that long: its guests are not counted
constexpr i64 kSilentAfter_ms = 2'000;

// Folds what its host has counted since the last list into the rates.
void count(Visitor& v, u64 cpu_ms, u64 calls, u64 bytes, i64 now_ms) {
  const i64 elapsed_ms = v.listed_ms == 0 ? 0 : now_ms - v.listed_ms;
  if (elapsed_ms > 0) {
    const auto per_s = [&](u64 now, u64 before) {
      return 1000.0 * static_cast<double>(now - std::min(now, before)) / static_cast<double>(elapsed_ms);
    };
    const double used = per_s(cpu_ms, v.cpu_ms) / 1000;
    v.calls_per_s += 0.5 * (per_s(calls, v.calls) - v.calls_per_s);
    v.bytes_per_s += 0.5 * (per_s(bytes, v.call_bytes) - v.bytes_per_s);
    v.cpu_per_s += 0.5 * (used - v.cpu_per_s);
    if (v.local_pid == 0) v.meter.sample(used, elapsed_ms);
    v.since_ms += static_cast<u64>(elapsed_ms);
  }
  v.cpu_ms = cpu_ms;
  v.calls = calls;
  v.call_bytes = bytes;
  v.listed_ms = now_ms;
}

// A host of an earlier release does not tell these, and its guests are judged by their rates alone.
void count_totals(Visitor& v, const Json& guest) {
  if (!guest.contains("work_ms")) return;
  const auto count = [&](const char* key) { return static_cast<double>(field<u64>(guest, key, 0)); };
  if (v.since_ms < 2 * cluster::kWarmUp_ms) v.first_misses = field<u64>(guest, "call_misses", 0);
  const double waits = count("call_waits") + count("call_misses") - static_cast<double>(v.first_misses) +
                       cluster::kWaitsPerChild * count("only_children");
  v.totals = {.calls = {waits, count("calls_local"), count("call_bytes") - count("fault_bytes")},
              .work_s = count("work_ms") / 1000,
              .elapsed_s = count("since_ms") / 1000,
              .waited_s = count("home_wait_ms") / 1000};
}

// A busy home may take longer than a scan to send a library or a mapped file, and the node would then seem idle.
void note_misses(Visitor& v, u64 misses, i64 now_ms) {
  constexpr u64 kFewMisses = 4;
  if (misses < std::exchange(v.misses, misses) + kFewMisses) return;
  v.loads_until_ms = now_ms + 2 * kAskEvery_ms;
  v.meter.note_steady_thread();
}

// A pool's resource tracker wakes for a message about each task, and must not keep a worker from its node for that.
bool has_hardly_run(const Visitor& v, u64 cpu_ms, i64 now_ms) {
  constexpr i64 kMostPercent = 2;
  const i64 elapsed_ms = v.listed_ms == 0 ? 0 : now_ms - v.listed_ms;
  return 2 * elapsed_ms >= kAskEvery_ms && 100 * static_cast<i64>(cpu_ms - v.cpu_ms) < kMostPercent * elapsed_ms;
}

// Returns 0 on a kernel without these statistics.
u64 runnable_ns_of(pid_t pid) {
  const std::string times = read_kernel_file(proc_file(pid, "schedstat")).value_or("");
  return leading_integer<u64>(times) + leading_integer<u64>(std::string_view(times).substr(times.find(' ') + 1));
}

constexpr std::array<std::pair<const char*, u64 GuestTotals::*>, 5> kTotals{{{"calls_local", &GuestTotals::calls_local},
                                                                             {"calls_home", &GuestTotals::calls_home},
                                                                             {"home_wait_ms", &GuestTotals::home_wait_ms},
                                                                             {"cache_hits", &GuestTotals::cache_hits},
                                                                             {"cache_misses", &GuestTotals::cache_misses}}};

// Adds what a host has counted since it was last asked.
void add_news(const Json& told, GuestTotals* of_host, GuestTotals* all) {
  for (const auto& [name, member] : kTotals) {
    const u64 now = std::max(field<u64>(told, name, 0), of_host->*member);
    all->*member += now - std::exchange(of_host->*member, now);
  }
}

}  // namespace

Json to_json(const GuestTotals& totals) {
  Json json = Json::object();
  for (const auto& [name, member] : kTotals) json[name] = totals.*member;
  return json;
}

Visitors::Visitors(asio::io_context& io, std::string state_dir, std::string own_name)
    : io_(io), directory_(std::move(state_dir) + "/hosts"), own_name_(std::move(own_name)) {}

void Visitors::find_hosts() {
  std::vector<pid_t> files;
  std::error_code error;
  for (const auto& file : std::filesystem::directory_iterator(directory_, error)) {
    const pid_t pid = std::atoi(file.path().stem().c_str());
    if (file.path().extension() == ".json" && pid > 0) files.push_back(pid);
  }
  if (error == std::errc::too_many_files_open || error == std::errc::too_many_files_open_in_system) return;
  std::erase_if(hosts_, [&](const auto& item) { return std::ranges::find(files, item.first) == files.end(); });
  for (const pid_t pid : files) {
    const std::string path = directory_ + "/" + std::to_string(pid) + ".json";
    const auto stat = read_stat(pid);
    const bool hidden = !stat && (kill(pid, 0) == 0 || errno == EPERM);  // /proc with hidepid: hosts are not dumpable
    if (!hidden && (!stat || stat->name != "omig-host")) {
      // It was killed before it could clean up (and its number may be another process' by now).
      unlink(path.c_str());
      hosts_.erase(pid);
      continue;
    }
    if (hosts_.contains(pid)) continue;
    const Json json = json_from(read_text_file(path, 1 << 16).value_or(""));
    if (!json.is_object()) continue;  // being written; next time
    Host host;
    const auto at = Endpoint::parse(text_field(json, "address") + ":" + std::to_string(field<u32>(json, "port", 0)));
    if (!at || !hex_decode(text_field(json, "token"), host.address.token.data(), host.address.token.size())) {
      log("hosts/{}.json: not understood, ignored", pid);
      continue;
    }
    host.address.at = *at;
    host.has_one_visit = !json.contains("socket");
    host.is_own = text_field(json, "home_node") == own_name_;
    host.line = std::make_shared<HostLine>(io_.get_executor(), host.address);
    hosts_[pid] = host;
  }
}

void Visitors::scan(i64 now_ms) {
  constexpr i64 kFindEvery_ms = 2'000;
  // A new host shows by its first visit, and one that has ended by its silence.
  if (now_ms - found_ms_ >= kFindEvery_ms ||
      std::ranges::any_of(visits_, [&](const auto& visit) { return !hosts_.contains(visit.second); }) ||
      std::ranges::any_of(hosts_, [](const auto& host) { return !host.second.has_answered; })) {
    found_ms_ = now_ms;
    find_hosts();
  }
  for (auto& [pid, host] : hosts_) {
    if (host.asking || now_ms - host.asked_ms < kAskEvery_ms) continue;
    host.asking = true;
    host.asked_ms = now_ms;
    asio::co_spawn(io_, ask(pid), asio::detached);
  }
  std::erase_if(visitors_, [&](const auto& item) {
    return !hosts_.contains(item.second.host_pid) || now_ms - item.second.listed_ms > kUnlistedFor_ms;
  });
  for (auto& [key, visitor] : visitors_) sample(visitor, now_ms);
}

void Visitors::call_hosts_at(const Endpoint& own) {
  for (auto& [pid, host] : hosts_) {
    if (host.has_one_visit || host.address.at == own) continue;
    host.address.at = own;
    host.line = std::make_shared<HostLine>(io_.get_executor(), host.address);
  }
}

awaitable<void> Visitors::refresh() {
  find_hosts();
  std::erase_if(visitors_, [&](const auto& item) { return !hosts_.contains(item.second.host_pid); });
  asio::steady_timer timer(io_);
  const auto is_asked = [this](pid_t pid) { return hosts_.contains(pid) && hosts_.at(pid).asking; };
  std::vector<pid_t> pids;
  for (const auto& [pid, host] : hosts_) pids.push_back(pid);
  for (const pid_t pid : pids) {
    if (is_asked(pid)) {  // that answer will do
      const i64 asked_ms = hosts_.at(pid).asked_ms;
      while (is_asked(pid) && hosts_.at(pid).asked_ms == asked_ms) co_await net::pause(timer, milliseconds(5));
      continue;
    }
    const auto it = hosts_.find(pid);
    if (it == hosts_.end()) continue;
    it->second.asking = true;
    it->second.asked_ms = now_ms();
    co_await ask(pid);
  }
}

awaitable<void> Visitors::list_arrivals() {
  std::map<pid_t, pid_t> unlisted = visits_;
  for (const auto& [key, visitor] : visitors_) unlisted.erase(visitor.visit);
  if (unlisted.empty()) co_return;
  find_hosts();
  std::set<pid_t> to_ask, asked;
  for (const auto& [visit, host_pid] : unlisted) to_ask.insert(host_pid);
  const i64 began_ms = now_ms();
  // The answer to a question that was already under way may be older than the arrival, so it does not count.
  const auto is_done = [&](pid_t pid) {
    const auto found = hosts_.find(pid);
    if (found == hosts_.end()) return true;
    Host& host = found->second;
    if (host.asking) return is_silent(host);
    if (!asked.insert(pid).second) return true;
    host.asking = true;
    host.asked_ms = now_ms();
    asio::co_spawn(io_, ask(pid), asio::detached);
    return false;
  };
  asio::steady_timer timer(io_);
  for (;;) {
    std::erase_if(to_ask, is_done);
    if (to_ask.empty() || now_ms() - began_ms > kSilentAfter_ms) co_return;
    co_await net::pause(timer, milliseconds(2));
  }
}

awaitable<void> Visitors::ask(pid_t host_pid) {
  const std::shared_ptr<HostLine> line = hosts_.at(host_pid).line;
  Json request;
  request["op"] = "list";
  const std::set<pid_t> to_close = std::exchange(hosts_.at(host_pid).to_close, {});
  request["closed"] = to_close.contains(host_pid);
  request["closed_visits"] = to_close;
  request["most_children"] = most_children_;
  request["changes"] = hosts_.at(host_pid).has_answered;
  const auto answer = co_await line->ask(request, kAskTimeout);
  const auto it = hosts_.find(host_pid);
  if (it == hosts_.end()) co_return;
  it->second.asking = false;
  if (answer && answer->contains("totals")) add_news(answer->at("totals"), &it->second.totals, &totals_);
  it->second.has_answered = answer && take_list(host_pid, *answer, now_ms());
}

// False: it is not understood, or takes a guest for known that is not.
bool Visitors::take_list(pid_t host_pid, const Json& answer, i64 now_ms) {
  const auto guests = answer.find("guests");
  if (guests == answer.end() || !guests->is_array()) return false;
  std::set<i32> unchanged;
  if (const auto pids = answer.find("unchanged"); pids != answer.end() && pids->is_array())
    for (const Json& pid : *pids)
      if (pid.is_number_unsigned()) unchanged.insert(pid.get<i32>());
  for (auto& [key, v] : visitors_)
    if (v.host_pid == host_pid && unchanged.erase(key.pid) != 0) count(v, v.cpu_ms, v.calls, v.call_bytes, now_ms);
  for (const Json& guest : *guests)
    if (guest.is_object()) take_guest(host_pid, guest, now_ms);
  std::erase_if(visitors_,
                [&](const auto& item) { return item.second.host_pid == host_pid && item.second.listed_ms != now_ms; });
  // An arrival may have forked and gone before it was listed. Its children show that it has come.
  std::erase_if(reservations_, [&](const auto& kept) {
    const auto is_of_visit = [&](const auto& v) { return v.second.visit == kept.second.host_pid; };
    return std::ranges::any_of(visitors_, is_of_visit);
  });
  return unchanged.empty();
}

void Visitors::take_guest(pid_t host_pid, const Json& guest, i64 now_ms) {
  std::string home = text_field(guest, "home_node");
  if (home.empty()) home = text_field(guest, "home");
  const VisitorKey key{home, field<i32>(guest, "pid", 0)};
  const pid_t visit = field<pid_t>(guest, "visit", host_pid);
  if (key.pid <= 0) return;
  auto it = visitors_.find(key);
  if (it == visitors_.end() || it->second.visit != visit) {
    Visitor fresh;
    fresh.pid = key.pid;
    fresh.home = home;
    fresh.host_pid = host_pid;
    fresh.visit = visit;
    const auto kept = reservations_.find(key);
    // A forked guest comes with no reservation; it is believed to be busy as well until it is seen idle.
    // A process becomes a guest on its own node to borrow memory, busy or not, so its first sample decides.
    if (home != own_name_) fresh.meter = cluster::DemandMeter(kept == reservations_.end() ? 1.0 : kept->second.demand);
    if (kept != reservations_.end()) fresh.usual_cpu_ms = reservations_.extract(kept).mapped().usual_cpu_ms;
    fresh.sampled_ms = now_ms;
    it = visitors_.insert_or_assign(key, fresh).first;
  }
  Visitor& v = it->second;
  v.rss_bytes = field<u64>(guest, "rss_bytes", 0);
  v.growth.sample(v.rss_bytes, now_ms);
  const bool was_idle = has_hardly_run(v, field<u64>(guest, "cpu_ms", 0), now_ms);
  count(v, field<u64>(guest, "cpu_ms", 0), field<u64>(guest, "calls", 0), field<u64>(guest, "call_bytes", 0), now_ms);
  v.calls_local = field<u64>(guest, "calls_local", 0);
  v.home_wait_ms = field<u64>(guest, "home_wait_ms", 0);
  v.threads = field<u32>(guest, "threads", 1);
  v.command = text_field(guest, "command");
  v.uid = field<uid_t>(guest, "uid", 0);
  v.since_ms = field<u64>(guest, "since_ms", 0);
  count_totals(v, guest);
  note_misses(v, field<u64>(guest, "call_misses", 0) + field<u64>(guest, "page_reads", 0), now_ms);
  v.is_loading = field(guest, "is_loading", false);
  v.is_stopped = field(guest, "is_stopped", false);
  if (field(guest, "is_blocked", false)) {
    if (!v.has_run || (was_idle && now_ms >= v.loads_until_ms)) v.meter.forget();
    v.loads_until_ms = 0;
  }
  v.image_bytes = field<u64>(guest, "image_bytes", 0);
  v.image_us = field<u64>(guest, "image_us", 0);
  v.image_holds = field<bool>(guest, "image_holds", true);
  v.borrows = field(guest, "borrows", false);
  v.moves = field<u32>(guest, "moves", 1);
  v.local_pid = field<pid_t>(guest, "guest_pid", 0);
  v.job = cluster::job_from(text_field(guest, "job"));
}

void Visitors::sample(Visitor& v, i64 now_ms) {
  if (v.local_pid == 0) return;
  const u64 cpu_ns = process_cpu_ns(v.local_pid).value_or(0);
  v.has_run = cpu_ns == 0 || cpu_ns != v.asleep_at_cpu_ns;
  const bool is_loading = v.is_loading || now_ms < v.loads_until_ms;
  if (!v.has_run && !is_loading) {  // It sleeps on, which /proc need not be read for.
    v.meter.sample(0, now_ms - std::exchange(v.sampled_ms, now_ms));
    v.meter.forget();
    return;
  }
  const auto stat = read_stat(v.local_pid);
  if (!stat) {
    // Ended: its host will say so within half a second, but the CPU is free now.
    v.local_pid = 0;
    v.meter = cluster::DemandMeter(0);
    return;
  }
  v.is_stopped &= stat->state != 'R';
  if (v.is_stopped) {
    v.meter.forget();
    v.asleep_at_cpu_ns = cpu_ns;
    v.sampled_ms = now_ms;
    return;
  }
  // A guest that stands at a fault wants the CPU as soon as its pages have come.
  const bool is_warming_up = is_loading || v.since_ms < cluster::kWarmUp_ms;
  const bool may_fault = v.borrows || is_warming_up || v.calls_per_s >= 1;
  const auto wants_cpu = [&](char state) { return state == 'R' || (may_fault && state == 't'); };
  double runnable = wants_cpu(stat->state) ? 1 : 0;
  if (stat->threads > 1) {
    runnable = 0;
    double stopped = 0;
    for (const pid_t tid : list_tids(v.local_pid)) {
      const auto thread = read_thread_stat(v.local_pid, tid);
      if (thread && wants_cpu(thread->state)) (thread->state == 'R' ? runnable : stopped) += 1;
    }
    runnable += std::min(stopped, std::max(v.meter.demand(), 1.0));  // A freeze stops the sleeping ones too.
  }
  if (v.is_loading) runnable = std::max(runnable, 1.0);
  // Every trapped call is a sleep, so a third of the time or two samples in a row must do.
  const u64 before_ns = std::exchange(v.runnable_ns, runnable_ns_of(v.local_pid));
  if (before_ns != 0 && 3 * static_cast<i64>(v.runnable_ns - before_ns) / 1'000'000 > now_ms - v.sampled_ms)
    runnable = std::max(runnable, 1.0);
  if (runnable > 0 && v.asleep_at_cpu_ns == 0) v.meter.note_steady_thread();
  v.asleep_at_cpu_ns = runnable == 0 ? cpu_ns : 0;
  v.meter.sample(is_warming_up ? std::max(runnable, std::min(v.meter.demand(), 1.0)) : runnable, now_ms - v.sampled_ms);
  v.sampled_ms = now_ms;
}

std::vector<VisitorKey> Visitors::find(i32 pid) const {
  std::vector<VisitorKey> keys;
  for (const auto& [key, visitor] : visitors_)
    if (key.pid == pid) keys.push_back(key);
  return keys;
}

const HostAddress* Visitors::host_of(pid_t host_pid) const {
  const auto it = hosts_.find(host_pid);
  return it == hosts_.end() ? nullptr : &it->second.address;
}

bool Visitors::is_silent(const Host& host) {
  return host.asking ? now_ms() - host.asked_ms > kSilentAfter_ms : host.asked_ms != 0 && !host.has_answered;
}

std::vector<pid_t> Visitors::foreign_visits() const {
  std::vector<pid_t> all;
  for (const auto& [visit, host] : visits_)
    if (hosts_.contains(host) && !hosts_.at(host).is_own) all.push_back(visit);
  for (const auto& [pid, host] : hosts_)
    if (!host.is_own && (host.has_one_visit || is_silent(host))) all.push_back(pid);
  return all;
}

std::string Visitors::why_list_is_incomplete() const {
  for (const auto& [pid, host] : hosts_) {
    const bool has_guests = host.has_one_visit || std::ranges::contains(visits_ | std::views::values, pid);
    if (has_guests && !host.is_own && is_silent(host))
      return fmt::format("omig-host {} has guests, but does not answer at {}", pid, host.address.at.text());
  }
  return "";
}

bool Visitors::visit_began(pid_t host_pid, pid_t visit) {
  return visit > 1 && !hosts_.contains(visit) && visits_.emplace(visit, host_pid).first->second == host_pid;
}

void Visitors::visit_ended(pid_t visit) {
  visits_.erase(visit);
  std::erase_if(visitors_, [&](const auto& item) { return item.second.visit == visit; });
  std::erase_if(reservations_, [&](const auto& item) { return item.second.host_pid == visit; });
}

void Visitors::forget_earlier_stay(const VisitorKey& key) {
  visitors_.erase(key);
  if (const auto kept = reservations_.find(key); kept != reservations_.end()) kept->second.host_pid = 0;
}

void Visitors::close_visit(pid_t visit) {
  const pid_t host_pid = has_visit(visit) ? visits_.at(visit) : visit;
  if (const auto it = hosts_.find(host_pid); it != hosts_.end()) it->second.to_close.insert(visit);
}

// With its init all of a sandbox dies. A host that does not answer would not tell their homes, and so dies instead.
std::vector<VisitorKey> Visitors::end_visit(pid_t visit) {
  find_hosts();  // or its number might be another process' by now
  const pid_t host_pid = has_visit(visit) ? visits_.at(visit) : visit;
  const auto host = hosts_.find(host_pid);
  if (host == hosts_.end()) return {};
  const bool whole = host->second.has_one_visit || is_silent(host->second);
  const auto init = whole ? std::nullopt : read_stat(visit);
  if (!whole && (!init || init->ppid != host_pid)) return {};  // Only its host has said that this is its init.
  if (kill(whole ? host_pid : visit, SIGKILL) != 0) return {};
  std::vector<VisitorKey> guests;
  for (const auto& [key, visitor] : visitors_)
    if (visitor.host_pid == host_pid && (whole || visitor.visit == visit)) guests.push_back(key);
  for (const VisitorKey& key : guests) visitors_.erase(key);
  return guests;
}

std::map<VisitorKey, uid_t> Visitors::just_arriving() const {
  std::map<VisitorKey, uid_t> all;
  for (const auto& [key, r] : reservations_)
    if (r.host_pid != 0 && !visitors_.contains(key)) all[key] = r.uid;
  return all;
}

}  // namespace omig
