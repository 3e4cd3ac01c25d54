// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/page_link.h"

#include <utility>

namespace omig::host {

bool PageLink::reserve() {
  const std::lock_guard lock(mutex_);
  is_reserved_ = !is_forbidden_;
  return is_reserved_;
}

DeputyLink& PageLink::attach(SealedLink link, u64 first_seq) {
  const std::lock_guard lock(mutex_);
  links_.remove_if([](DeputyLink& each) { return each.link().is_over(); });
  link.persist();
  if (expects_nobody_) link.expect_nobody();
  attached_ = &links_.emplace_back(std::move(link), first_seq, static_cast<DeputyLink::Owner&>(*this));
  return *attached_;
}

void PageLink::release() {
  std::unique_lock lock(mutex_);
  if (DeputyLink* const link = std::exchange(attached_, nullptr)) {
    lock.unlock();
    const u64 status = 0;
    if (link->tell(wire::Type::exit_thread, bytes_of(status))) link->await_end(std::chrono::seconds(5));
    lock.lock();
  }
  is_reserved_ = false;
  released_.notify_all();
}

void PageLink::forbid() {
  std::unique_lock lock(mutex_);
  is_forbidden_ = true;
  released_.wait(lock, [&] { return !is_reserved_; });
}

void PageLink::expect_nobody() {
  const std::lock_guard lock(mutex_);
  expects_nobody_ = true;
  for (DeputyLink& each : links_) each.link().expect_nobody();
}

void PageLink::end() {
  const std::lock_guard lock(mutex_);
  expects_nobody_ = true;
  for (DeputyLink& each : links_) each.link().end();
}

}  // namespace omig::host
