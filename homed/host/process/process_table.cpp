// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/process_table.h"

namespace omig::host {
namespace {

bool has_parted(const std::shared_ptr<Guest>& guest) { return guest->signal_port->link().is_closed(); }

}  // namespace

std::shared_ptr<GuestThread> ProcessTable::find_thread(HostTid tid) const {
  const std::lock_guard lock(mutex_);
  const auto found = threads_.find(tid.value);
  return found == threads_.end() ? nullptr : found->second;
}

std::shared_ptr<Guest> ProcessTable::find_guest(HomeTid pid) const {
  const std::lock_guard lock(mutex_);
  const auto found = guests_.find(pid);
  return found == guests_.end() ? nullptr : found->second;
}

std::shared_ptr<Guest> ProcessTable::find_guest(HostTid pid) const {
  const std::lock_guard lock(mutex_);
  const auto found = std::ranges::find_if(guests_, [&](const auto& each) { return each.second->pid == pid.value; });
  return found == guests_.end() ? nullptr : found->second;
}

ProcessTable::Guests ProcessTable::guests() const {
  const std::lock_guard lock(mutex_);
  Guests all;
  for (const auto& [pid, guest] : guests_) all.push_back(guest);
  return all;
}

bool ProcessTable::empty() const {
  const std::lock_guard lock(mutex_);
  return guests_.empty();
}

bool ProcessTable::all_await_replies() const {
  constexpr size_t kFew = 4;
  const std::lock_guard lock(mutex_);
  return !threads_.empty() && threads_.size() <= kFew &&
         std::ranges::all_of(threads_, [](const auto& each) { return each.second->awaits_reply.load(); });
}

void ProcessTable::add(const std::shared_ptr<GuestThread>& thread) {
  const std::lock_guard lock(mutex_);
  thread->guest->add_thread(thread);
  threads_[thread->tid] = thread;
  guests_[thread->guest->home_pid] = thread->guest;
}

void ProcessTable::remove(const std::shared_ptr<GuestThread>& thread) {
  const std::lock_guard lock(mutex_);
  const auto found = threads_.find(thread->tid);
  if (found == threads_.end() || found->second != thread) return;
  threads_.erase(found);
  thread->guest->remove_thread(thread);
}

void ProcessTable::remove(const std::shared_ptr<Guest>& guest) {
  const std::lock_guard lock(mutex_);
  for (const auto& thread : guest->threads()) threads_.erase(thread->tid);
  if (const auto found = guests_.find(guest->home_pid); found != guests_.end() && found->second == guest)
    guests_.erase(found);
  std::erase_if(parting_, has_parted);
  parting_.push_back(guest);
}

ProcessTable::Guests ProcessTable::parting() {
  const std::lock_guard lock(mutex_);
  std::erase_if(parting_, has_parted);
  return parting_;
}

}  // namespace omig::host
