// SPDX-License-Identifier: Apache-2.0
#include "homed/sched/early_starts.h"

#include "lib/os/proc.h"

namespace omig {

// Nothing tells of an exec without tracing it, which could cost a setuid program its rights.
awaitable<bool> EarlyStarts::await_loader(pid_t pid) {
  constexpr size_t kMostAwaited = 64;
  constexpr i64 kLongestExecMs = 1'000;
  // Without the cache, or under protection, each of the loader's opens would wait for home.
  if (!d_.settings.cache || d_.settings.protect || awaited_.size() >= kMostAwaited || !awaited_.insert(pid).second)
    co_return false;
  asio::steady_timer timer(d_.io);
  const i64 began_ms = now_ms();
  std::optional<ProcStat> stat;
  const auto has_executed = [&] { return listed_.has(stat->name) && d_.processes.has_new_program(pid, *stat); };
  while ((stat = read_stat(pid)) && !has_executed() && now_ms() - began_ms < kLongestExecMs)
    co_await net::pause(timer, milliseconds(1 + (now_ms() - began_ms) / 8));
  awaited_.erase(pid);
  co_return stat&& has_executed();
}

bool EarlyStarts::adopt(pid_t pid) {
  if (!d_.processes.announced_by_launcher(pid, now_ms())) return false;
  const cluster::Job& job = d_.processes.all().at(pid).job;
  return !job.locked && job.protect_s == 0;
}

// Loading a library takes some ten trapped calls away, which cost as much as relocating and sending 100 kB.
void EarlyStarts::note_move_after_loader(const std::string& name, const std::string& executable,
                                         const MoveResult& result) {
  constexpr u64 kLeastBytes = 2 << 20, kLeastBytesPerFile = 128 << 10;
  const u64 bytes = field<u64>(result.figures, "bytes", 0);
  std::erase_if(barred_until_ms_, [](const auto& each) { return each.second <= now_ms(); });
  if (bytes >= std::max(kLeastBytes, result.mapped_files * kLeastBytesPerFile) && !barred_until_ms_.contains(name))
    listed_.add(name, executable);
}

// The cause may be one process' own, such as a low limit.
void EarlyStarts::note_failure(const std::string& name) {
  constexpr i64 kBarMs = 120'000;
  if (listed_.has(name)) barred_until_ms_[name] = now_ms() + kBarMs;
  listed_.remove(name);
}

void EarlyStarts::tell_mover(const char* op, pid_t pid) {
  std::optional<MoverUser> user = MoverUser::of(pid);
  if (!user) return;
  if (user->uses_homeds_rights()) user.reset();
  d_.movers.pass(user, {{"op", op}, {"pid", pid}}, Fd());
}

}  // namespace omig
