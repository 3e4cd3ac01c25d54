// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/load_prefetch.h"

#include <cstring>

#include "lib/wire/access.h"

namespace omig::host {

// A value serves once and in its turn, so the thread might as well have been that fast. Only what the process has
// learned or written meanwhile could show that it was not.
std::optional<u64> LoadPrefetch::begin(const Step& step) {
  constexpr size_t kMostContexts = 256;
  if (next_loads_.size() >= kMostContexts) next_loads_.clear();
  if (step.loaded_bytes != 0 && step.address % sizeof(u64) + step.loaded_bytes <= sizeof(u64))
    next_loads_[latest_] = step;
  else
    next_loads_.erase(latest_);
  latest_ = {latest_.second, step};
  if (taken_ < arrived_ && loads_[taken_].step == step && news_.holds(seen_) && posted_calls_ == outbox_.posted_calls())
    return loads_[taken_++].value;
  loads_.clear();
  arrived_ = taken_ = 0;
  return std::nullopt;
}

// The list ends where it would repeat itself, because a loop that polls gains nothing from old values.
std::optional<DeputyCall> LoadPrefetch::request() {
  for (auto next = next_loads_.find(latest_);
       is_engine_able_ && next != next_loads_.end() && loads_.size() < kMostLoads;
       next = next_loads_.find({next->first.second, next->second})) {
    const Step& step = next->second;
    if (step == latest_.second || std::ranges::count(loads_, step, &Load::step) != 0 ||
        !remote_.covers(step.address, step.loaded_bytes))
      break;
    std::fill_n(places_.begin() + 2 * loads_.size(), 2, Place{step.address, step.loaded_bytes});
    loads_.push_back({step});
  }
  if (loads_.empty()) return std::nullopt;
  seen_ = news_.ask();
  posted_calls_ = outbox_.posted_calls();
  const std::span<const u8> list = bytes_of(places_).first(2 * loads_.size() * sizeof(Place));
  return DeputyCall{
      wire::kAccessCall,
      {wire::Access::gather, 0, list.size(), Argument::in(list), Argument::out_up_to(gathered_), gathered_.size()}};
}

// The file may have been truncated, so home's kernel copies the words. It does not promise to do that atomically, and
// each is therefore read twice.
void LoadPrefetch::accept(long result) {
  is_engine_able_ = result >= 0;
  seen_ = seen_.answered(1);
  std::span<const u8> rest(gathered_.data(), std::max(result, 0L));
  for (Load& load : loads_) {
    const u64 bytes = load.step.loaded_bytes;
    if (rest.size() < 2 * bytes || !std::ranges::equal(rest.first(bytes), rest.subspan(bytes, bytes))) break;
    std::memcpy(&load.value, rest.data(), bytes);
    rest = rest.subspan(2 * bytes);
    ++arrived_;
  }
}

}  // namespace omig::host
