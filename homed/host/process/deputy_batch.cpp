// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/deputy_batch.h"

namespace omig::host {

// Each deputy's memory counts against a limit of address space or of data.
bool may_have_spare_deputies(const Guest& guest) {
  const image::Account limits = guest.account.get();
  return guest.can_post() && guest.deputy.can(wire::kAbleToBatchThreads) &&
         std::min(limits.address_space_bytes.soft, limits.data_bytes.soft) == RLIM_INFINITY;
}

size_t DeputyBatch::choose_size() {
  const size_t wanted = creator_.burst.next_batch(began_);
  if (wanted > 1 && may_have_spare_deputies(guest_)) making_ = guest_.idle_deputies.begin_making();
  return making_ ? wanted : 1;
}

std::optional<wire::Reply> DeputyBatch::request() {
  std::vector<u64> seqs(choose_size());
  for (u64& seq : seqs) seq = creator_.deputy.send(wire::Type::new_thread, {});
  std::optional<wire::Reply> first;
  for (const u64 seq : seqs) {
    const std::optional<wire::Reply> reply = creator_.deputy.await_reply(seq);
    if (!reply) return std::nullopt;
    is_at_limit_ |= reply->ret < 0;
    if (!first || first->ret < 0)
      first = reply;
    else if (reply->ret >= 0)
      spares_.push_back({static_cast<i32>(reply->ret)});
  }
  if (spares_.empty()) making_.reset();
  return first;
}

// At home's limit of processes, they would take the last places from others.
bool DeputyBatch::collect_spares(const std::function<std::optional<Arrival>(HomeTid)>& await_link) {
  const std::optional<IdleDeputies::Making> making = std::exchange(making_, std::nullopt);
  std::vector<IdleDeputy> made;
  for (const HomeTid tid : spares_) {
    std::optional<Arrival> arrival = await_link(tid);
    if (!arrival) continue;
    arrival->link.persist();
    const auto link = std::make_shared<DeputyLink>(std::move(arrival->link), guest_.context.facts.first_seq(), guest_);
    made.push_back({.link = link, .tid = tid, .slot = arrival->hello.slot, .lineage = lineage_});
  }
  const bool is_complete = made.size() == spares_.size();
  const auto now = SteadyClock::now();
  creator_.burst.note_batch(1 + made.size(), now - began_);
  creator_.burst.note_thread(now);
  std::erase_if(made, [&](const IdleDeputy& spare) {
    return !is_at_limit_ && guest_.idle_deputies.keep(spare, creator_.burst.ends_at());
  });
  end_deputies(made);
  return is_complete;
}

}  // namespace omig::host
