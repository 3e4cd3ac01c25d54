// SPDX-License-Identifier: Apache-2.0
#include "lib/cluster/heartbeats.h"

#include <algorithm>
#include <bit>
#include <cmath>

#include "lib/cluster/seed.h"

namespace omig::cluster {
namespace {

i64 age_ms_of(const Heartbeat& heartbeat) { return 10 * i64{heartbeat.age_10ms}; }

Heartbeat heartbeat_of(const Seen& seen, i64 now_ms) {
  const i64 age_10ms = std::clamp<i64>((now_ms - seen.produced_ms + 9) / 10, 0, 0xffff);
  return {static_cast<u16>(seen.entry.id), static_cast<u16>(age_10ms), digest_of(seen.entry),
          static_cast<u32>(seen.entry.seq)};
}

i32 steps_ahead(const Heartbeat& theirs, const Heartbeat& ours) { return static_cast<i32>(theirs.seq - ours.seq); }

// Sequence numbers begin anew when a node is restarted, so they decide only between entries of about the same age.
bool is_newer(const Heartbeat& theirs, const Heartbeat& ours) {
  constexpr i64 kDoubt_ms = 2'000;
  const i64 younger_by_ms = age_ms_of(ours) - age_ms_of(theirs);
  return std::abs(younger_by_ms) > kDoubt_ms ? younger_by_ms > 0 : steps_ahead(theirs, ours) > 0;
}

}  // namespace

u32 digest_of(const NodeEntry& entry) {
  constexpr u64 kQuietBytes_per_s = 4 << 20;
  u64 digest = 0;
  const auto add = [&](u64 value) { digest = mix(digest ^ value); };
  const auto add_steps = [&](double value, double step) { add(static_cast<u64>(std::llround(value / step))); };
  add(entry.incarnation);
  add(entry.endpoint.port + (u64{std::bit_cast<u32>(entry.endpoint.address)} << 16));
  add(std::hash<std::string>()(entry.identity));
  add(u64{entry.guests} << 32 | entry.away);
  add(entry.total_bytes);
  add((entry.accepts ? 1U : 0U) | (entry.quiet ? 2U : 0U) | (entry.activity.remote_admin ? 4U : 0U));
  if (entry.protects_guests) add(1);  // Older releases lack it, and so fetch such an entry each time.
  for (const double threads : {entry.runnable, entry.held, entry.reserved, entry.coming}) add_steps(threads, 0.25);
  for (const double exact : {entry.cpus, entry.speed}) add_steps(exact, 0.01);
  add_steps(entry.told, 25);
  // Gossip itself uses CPU time and the network. If that changed the digests, it would feed itself.
  if (entry.load() >= 0.125) add_steps(entry.utilisation, 0.1);
  add_steps(static_cast<double>(entry.free_bytes), 1 + static_cast<double>(entry.total_bytes) / 32);
  const NodeActivity::Traffic traffic = entry.activity.traffic.value_or(NodeActivity::Traffic());
  for (const u64 rate : {traffic.receive_bytes_per_s, traffic.transmit_bytes_per_s})
    add(std::bit_width(rate / kQuietBytes_per_s));
  for (const auto& [home, guests] : entry.activity.guest_homes) add(u64{home} << 32 | guests);
  if (const std::optional<Processor>& cpu = entry.processor)  // Settings change these.
    add(cpu->needed.count() << 2 | (cpu->takes_lesser ? 2U : 0U) | (cpu->lends_all_cpus ? 1U : 0U));
  return static_cast<u32>(digest);
}

Heartbeat heartbeat_of_own(const NodeEntry& entry) {
  return {static_cast<u16>(entry.id), 0, digest_of(entry), static_cast<u32>(entry.seq)};
}

std::vector<Heartbeat> heartbeats_of(const Window& window, i64 now_ms) {
  std::vector<Heartbeat> heartbeats;
  heartbeats.reserve(window.all().size());
  for (const auto& [id, seen] : window.all()) heartbeats.push_back(heartbeat_of(seen, now_ms));
  return heartbeats;
}

std::string encode_heartbeats(const std::vector<Heartbeat>& heartbeats) {
  static_assert(sizeof(Heartbeat) == 12);
  return hex_encode(heartbeats.data(), heartbeats.size() * sizeof(Heartbeat));
}

std::vector<Heartbeat> decode_heartbeats(std::string_view text) {
  std::vector<Heartbeat> heartbeats(std::min(text.size() / (2 * sizeof(Heartbeat)), kMaxWindow));
  if (!hex_decode(text, heartbeats.data(), heartbeats.size() * sizeof(Heartbeat))) heartbeats.clear();
  return heartbeats;
}

Differences take_heartbeats(Window& window, std::vector<Heartbeat> theirs, i64 now_ms) {
  if (!std::ranges::is_sorted(theirs, {}, &Heartbeat::id)) std::ranges::sort(theirs, {}, &Heartbeat::id);
  Differences found;
  std::vector<std::pair<i64, u32>> lacking;  // Each has the age of what the other node knows, and the id.
  auto their = theirs.begin();
  const auto ask_for_those_before = [&](u32 id) {
    for (; their != theirs.end() && their->id < id; ++their) found.to_ask_for.push_back(their->id);
  };
  for (const auto& [id, seen] : window.all()) {
    ask_for_those_before(id);
    if (their == theirs.end() || their->id != id) {
      lacking.emplace_back(kForgetAfter_ms, id);
      continue;
    }
    const Heartbeat other = *their++;
    const Heartbeat ours = heartbeat_of(seen, now_ms);
    if (other.digest != ours.digest && is_newer(other, ours))
      found.to_ask_for.push_back(id);
    else if (other.digest != ours.digest)
      lacking.emplace_back(age_ms_of(other), id);
    else if (const i32 steps = steps_ahead(other, ours); steps > 0)
      window.renew(id, seen.entry.seq + static_cast<u64>(steps), now_ms - age_ms_of(other));
    else if (steps < 0)
      found.to_refresh.push_back(ours);
  }
  ask_for_those_before(~0U);
  std::ranges::sort(lacking, std::greater());
  for (const auto& [age_ms, id] : lacking) found.to_send.push_back(id);
  return found;
}

}  // namespace omig::cluster
