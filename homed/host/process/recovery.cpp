// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/recovery.h"

#include <fmt/format.h>

#include "homed/host/process/home_room.h"
#include "homed/host/ptrace/timed_wait.h"

namespace omig::host {

GeneralRegisters in_frame_order(const user_regs_struct& r) {
  return {r.r8,  r.r9,  r.r10, r.r11, r.r12, r.r13, r.r14, r.r15, r.rdi,
          r.rsi, r.rbp, r.rbx, r.rdx, r.rax, r.rcx, r.rsp, r.rip, r.eflags};
}

void Recovery::note_checkpoint(std::span<const image::Thread> threads) {
  const std::lock_guard lock(mutex_);
  checkpoint_at_ = SteadyClock::now();
  new_fds_.clear();
  for (const image::Thread& thread : threads) covers_[thread.tid] = thread.regs;
}

SteadyClock::time_point Recovery::checkpoint_at() const {
  const std::lock_guard lock(mutex_);
  return checkpoint_at_;
}

bool Recovery::take_cover(HomeTid thread, u64 nr, const std::array<u64, 6>& args, u64 return_address) {
  constexpr u64 kSyscallBytes = 2;
  const std::lock_guard lock(mutex_);
  const auto cover = covers_.extract(thread.value);
  return cover && cover.mapped().rip + kSyscallBytes == return_address && static_cast<u32>(cover.mapped().rax) == nr &&
         arguments_of(cover.mapped()) == args;
}

bool Recovery::take_cover(HomeTid thread, const user_regs_struct& regs) {
  const std::lock_guard lock(mutex_);
  const auto cover = covers_.extract(thread.value);
  if (!cover) return false;
  cover.mapped().eflags = regs.eflags;  // A fault sets the resume flag.
  return in_frame_order(cover.mapped()) == in_frame_order(regs);
}

void Recovery::drop_cover(HomeTid thread) {
  const std::lock_guard lock(mutex_);
  if (covers_.erase(thread.value) != 0) ++covers_dropped_;
}

void Recovery::set_new(HomeFd fd, bool is_new) {
  const std::lock_guard lock(mutex_);
  if (is_new)
    new_fds_.insert(fd.value);
  else
    new_fds_.erase(fd.value);
}

bool Recovery::is_new(HomeFd fd) const {
  const std::lock_guard lock(mutex_);
  return new_fds_.contains(fd.value);
}

void Recovery::note_output(Range pages) {
  const std::lock_guard lock(mutex_);
  outputs_ += pages;
}

Ranges Recovery::take_outputs() {
  const std::lock_guard lock(mutex_);
  return std::exchange(outputs_, {});
}

void Recovery::count_wait(SteadyClock::duration waited, bool may_be_dear) {
  constexpr int kShareOfTime = 5;  // A guest may wait for checkpoints for one part in so many of its time.
  const std::lock_guard lock(mutex_);
  const auto now = SteadyClock::now();
  excess_ += waited - (now - std::exchange(counted_at_, now)) / kShareOfTime;
  if (may_be_dear || excess_.count() < 0) excess_ = {};
  waits_in_excess_ = excess_.count() == 0 ? 0 : waits_in_excess_ + 1;
  if (std::exchange(covers_dropped_, 0) == 0) waits_in_vain_ = 0;
  ++waits_in_vain_;
}

// A call would wait for ever if a signal came during each of its checkpoints.
bool Recovery::is_too_dear() const {
  constexpr u32 kMostWaits = 16;
  constexpr milliseconds kMostExcess{250};
  const std::lock_guard lock(mutex_);
  return waits_in_vain_ >= kMostWaits || (waits_in_excess_ >= kMostWaits && excess_ > kMostExcess);
}

long declare_image(GuestThread& lead, const wire::KernelSigaction& last_action) {
  Protection& protection = lead.guest->protection;
  const u64 effects = protection.effects;
  const std::optional<wire::Reply> reply = lead.deputy.request(wire::Type::image, bytes_of(last_action));
  if (!reply || reply->ret < 0) return reply ? reply->ret : -EPIPE;
  protection.past_image = (reply->flags & wire::kReplyPastImage) != 0;
  if (protection.effects != effects) protection.past_image = true;  // A signal may be noted at any moment.
  if (Recovery* const recovery = recovery_of(*lead.guest))
    recovery->held().note_executed(static_cast<int>(std::min<i64>(reply->ret, 4'095)));
  return 0;
}

void begin_recovery(Guest& guest) {
  if (protection_interval(guest).count() == 0) return;
  if (!guest.deputy.can(wire::kAbleToRecover))
    return fmt::print(stderr, "omig-host: {} was started under an older omig, so a side effect ends its protection\n",
                      guest.home_pid.value);
  guest.protection.recovery = std::make_shared<Recovery>(guest.cache);
  guest.protection.is_exact = true;
  if (!check_image_fits(guest)) end_recovery(guest);
}

void end_recovery(Guest& guest, std::string_view why) {
  guest.protection.is_exact = false;
  const std::string line = fmt::format("omig: process {} {}, and may be lost with {}\n", guest.home_pid.value, why,
                                       guest.context.facts.node);
  guest.cache.outbox.post({wire::kPostWarning}, Argument::text(line).input.first(line.size()));
  guest.protection.recovery->held().post();  // These outdate the last checkpoint, so they follow the warning.
}

}  // namespace omig::host
