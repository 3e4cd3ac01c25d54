// SPDX-License-Identifier: Apache-2.0
#include "homed/host/migrate/families.h"

#include <openssl/crypto.h>

#include <thread>
#include <utility>

namespace omig::host {
namespace {

constexpr std::chrono::seconds kTemplateLife{30};
constexpr size_t kMostTemplates = 8;

}  // namespace

std::shared_ptr<GuestTemplate> Families::find(const std::string& name) {
  const std::lock_guard lock(mutex_);
  const auto found = std::ranges::find_if(entries_, [&](const Entry& each) {
    return each.name.size() == name.size() && CRYPTO_memcmp(each.name.data(), name.data(), name.size()) == 0 &&
           each.origin->is_alive();
  });
  if (found == entries_.end()) return nullptr;
  found->expires_at = Clock::now() + kTemplateLife;
  entries_.splice(entries_.end(), entries_, found);
  return found->origin;
}

std::shared_ptr<GuestTemplate> Families::make_template(std::span<const Preparation> mappings) {
  constexpr u64 kSmallBytes = 16 << 20;  // Such templates must leave places for those that save more.
  const size_t most = boost::icl::length(areas_of(mappings)) < kSmallBytes ? kMostTemplates / 2 : kMostTemplates;
  if (const std::lock_guard lock(mutex_); mappings.empty() || entries_.size() >= most) return nullptr;
  const std::shared_ptr<GuestTemplate> made = factory_();
  const auto map = [&](const Preparation& each) {
    const u64 bytes = each.end - each.start;
    return made->map(
        {each.start, bytes, static_cast<int>(reservation_of(bytes)), each.used_start < each.used_end ? 1 : 0});
  };
  return made && std::ranges::all_of(mappings, map) ? made : nullptr;
}

void Families::add(const std::string& name, std::shared_ptr<GuestTemplate> filled) {
  const std::lock_guard lock(mutex_);
  entries_.push_back({name, std::move(filled), Clock::now() + kTemplateLife});
  if (!std::exchange(has_worker_, true)) workers_.submit([this] { expire_all(); });
}

// Ending a template takes as long as freeing its memory, so that is done without the lock.
void Families::expire_all() {
  std::unique_lock lock(mutex_);
  while (!entries_.empty()) {
    const Clock::time_point due = entries_.front().expires_at;
    std::list<Entry> expired;
    if (due <= Clock::now()) expired.splice(expired.end(), entries_, entries_.begin());
    lock.unlock();
    expired.clear();
    std::this_thread::sleep_until(due);
    lock.lock();
  }
  has_worker_ = false;
}

Ranges inheritable(const GuestTemplate& origin, std::span<const Preparation> prepared) {
  std::vector<Preparation> in_template;
  for (const CellArea& area : origin.areas()) in_template.push_back({area.start, area.start + area.bytes});
  return inheritable(in_template, prepared);
}

}  // namespace omig::host
