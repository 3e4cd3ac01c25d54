// SPDX-License-Identifier: Apache-2.0
#include "homed/host/coherence/copy_checks.h"

#include <fcntl.h>
#include <sys/syscall.h>

#include "homed/host/platform/adaptation.h"
#include "homed/host/process/process_table.h"
#include "homed/host/shared/replicas.h"
#include "homed/process/named_files.h"
#include "lib/os/cpu_clock.h"

namespace omig::host {
namespace {

using CopyKind = SharedCopies::Kind;

// Any message of the file server may have brought a newer state into the tree that all guests share.
SharedCopies::Knowledge knowledge_of(const Guest& guest) {
  return {guest.cache.news().knowledge(), guest.cache.is_on() ? guest.cache.shared->messages() : 0};
}

std::string outdated_copy(const std::string& path) { return "a file that it maps has changed: " + end_of_path(path); }

// The questions travel together. A file that cannot be asked has the inode number 0.
std::vector<struct stat> stat_all(GuestThread& thread, const std::vector<std::string>& paths) {
  constexpr size_t kAtOnce = 64;  // Their answers fit into the link's buffers while the host still sends.
  std::vector<struct stat> found(paths.size());
  const auto arguments = [&](size_t i) -> std::array<Argument, 4> {
    return {AT_FDCWD, Argument::text(paths[i]), Argument::out(writable_bytes_of(&found[i])), 0};
  };
  for (size_t first = 0; first < paths.size(); first += kAtOnce) {
    std::vector<syscalls::Bytes> calls;
    for (size_t i = first; i < std::min(first + kAtOnce, paths.size()); ++i)
      calls.push_back(encode_call(SYS_newfstatat, arguments(i)));
    size_t i = first;
    for (const u64 seq : thread.deputy.send_calls(calls)) {
      wire::Reply reply;
      std::vector<u8> output;
      if (!receive_reply(thread.deputy.link(), seq, &reply, &output)) {
        thread.guest->on_deputy_lost();
        return found;
      }
      thread.guest->on_reply(reply);
      decode_outputs(reply.ret, arguments(i++), output);
    }
  }
  return found;
}

// The file server is asked, so no thread stops and an outage of the network delays nobody.
std::optional<std::string> check_installed_copies(Guest& guest) {
  for (const std::string& path : guest.shared_copies.paths(CopyKind::installed)) {
    const Walk walk = guest.cache.look_up({.path = path, .need = Need::attributes}, true);
    const struct statx& status = walk.attributes.status;
    if (walk.outcome == Walk::Outcome::found &&
        !guest.shared_copies.is_current(path, status.stx_ino, status.stx_ctime.tv_sec))
      return outdated_copy(path);
  }
  return std::nullopt;
}

// The answer to a call at home is news, and is followed by a check anyway.
bool waits_for_home(const Guest& guest) {
  return std::ranges::all_of(guest.threads(), [](const auto& thread) { return thread->call.view().in_call; });
}

}  // namespace

i64 seconds_at_home(const Guest& guest) {
  const VisitFacts& facts = guest.context.facts;
  const std::optional<ClockShift>& shift = facts.adaptation->shift();
  if (!shift) return time(nullptr);
  return std::chrono::nanoseconds(shift->now_ns(CLOCK_REALTIME, facts.monotonic_offset_ns)) / std::chrono::seconds(1);
}

bool copies_need_check(const Guest& guest) {
  return guest.shared_copies.has_data() && !guest.shared_copies.is_checked(knowledge_of(guest));
}

std::optional<std::string> check_copies(GuestThread& thread) {
  Guest& guest = *thread.guest;
  if (!guest.shared_copies.has_data()) return std::nullopt;
  const SharedCopies::Knowledge knowledge = knowledge_of(guest);
  const std::vector<std::string> paths = guest.shared_copies.paths(CopyKind::data);
  const std::vector<struct stat> found = stat_all(thread, paths);
  for (size_t i = 0; i < paths.size(); ++i)
    if (found[i].st_ino == 0 || !guest.shared_copies.is_current(paths[i], found[i].st_ino, found[i].st_ctime))
      return outdated_copy(paths[i]);
  guest.shared_copies.note_checked(knowledge);
  return std::nullopt;
}

void check_copies_then(GuestThread& thread, std::function<void()> go_on) {
  thread.guest->context.executor.on_worker([thread = thread.shared_from_this(), go_on = std::move(go_on)] {
    VisitContext& context = thread->guest->context;
    const auto on_tracer = [thread, go_on, &context] {
      context.tracer.post([thread, go_on, &context] {
        // The number of a thread that was killed meanwhile may be another's.
        if (context.processes.find_thread(HostTid{thread->tid}) == thread) go_on();
      });
    };
    if (std::optional<std::string> reason = check_copies(*thread))
      context.recaller.recall_for_call(thread->guest, std::move(*reason), on_tracer);
    else
      on_tracer();
  });
}

void expire_replicas(Guest& guest) {
  if (const auto left = guest.replicas ? guest.replicas->expire() : std::nullopt)
    guest.context.tracer.request_tick(*left);
}

void watch_copies(const std::shared_ptr<Guest>& guest, const CheckWhileStopped& check) {
  constexpr u64 kLeastCpuNs = 10'000'000;  // A guest that mostly sleeps is not worth a session with the file server.
  expire_replicas(*guest);
  const SharedCopies& copies = guest->shared_copies;
  auto& last = guest->shared_copies.periodic_check;
  const auto now = SteadyClock::now();
  if (copies.has_data()) guest->context.tracer.request_tick(kCheckCopiesEvery);
  if (last.is_running || now - last.at < kCheckCopiesEvery || guest->is_ending()) return;
  last.at = now;
  const bool checks_data =
      copies.has_data() && now - copies.checked_at() >= kCheckCopiesEvery && !waits_for_home(*guest);
  const bool has_installed = guest->cache.is_on() && !copies.paths(CopyKind::installed).empty();
  const u64 cpu_ns = has_installed ? process_cpu_ns(guest->pid).value_or(0) : 0;
  const bool checks_installed = cpu_ns >= last.cpu_ns + kLeastCpuNs;
  if (!checks_data && !checks_installed) return;
  if (checks_installed) last.cpu_ns = cpu_ns;
  last.is_running = true;
  guest->context.executor.on_worker([guest, checks_data, checks_installed, check] {
    std::optional<std::string> reason = checks_data ? check(*guest) : std::nullopt;
    if (!reason && checks_installed) reason = check_installed_copies(*guest);
    if (reason) return guest->context.recaller.recall(guest, *reason);
    guest->context.tracer.post([guest] { guest->shared_copies.periodic_check.is_running = false; });
  });
}

}  // namespace omig::host
