// SPDX-License-Identifier: Apache-2.0
#include "homed/host/coherence/copy_checks.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <sys/syscall.h>

#include <future>

#include "homed/host/platform/adaptation.h"
#include "homed/host/process/process_table.h"
#include "homed/host/shared/replicas.h"
#include "homed/host/store/paged_files.h"
#include "homed/process/named_files.h"
#include "lib/os/cpu_clock.h"

namespace omig::host {
namespace {

using CopyKind = SharedCopy::Kind;

constexpr std::chrono::seconds kCheckCopiesEvery{1};

// Any message of the file server may have brought a newer state into the tree that all guests share.
SharedCopies::Knowledge knowledge_of(const Guest& guest) {
  return {guest.cache.news().knowledge(), guest.cache.is_on() ? guest.cache.shared->messages() : 0};
}

std::string outdated_copy(const SharedCopy& copy, bool is_sure) {
  return fmt::format("a file that it maps {} changed: {}", is_sure && !copy.is_recent() ? "has" : "may have",
                     end_of_path(copy.path));
}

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

// Returns true if the tree has the file as it was copied, and has all invalidations that the guest could know of.
bool is_in_tree(Guest& guest, SharedCopy* copy, bool may_block) {
  const Walk walk = copy->name ? guest.cache.names.look_up({.start = copy->name}, may_block) : Walk();
  if (walk.is_stable()) copy->confirm(walk, seconds_at_home(guest));
  return walk.is_stable();
}

// Has the tree watch a settled file that came with a move, or whose node was dropped without a change.
bool find_in_tree(Guest& guest, SharedCopy* copy) {
  if (copy->is_recent() || !copy->may_get_name) return false;
  const Walk walk = guest.cache.names.look_up({.path = copy->path, .need = Need::attributes}, true);
  const bool is_found =
      walk.is_stable() && walk.attributes.is_shared == 0 && copy->matches(stat_of(walk.attributes.status));
  copy->may_get_name = is_found || walk.outcome == Walk::Outcome::miss;
  if (is_found) copy->confirm(walk, seconds_at_home(guest));
  return is_found;
}

// Only a deputy could tell more, and the thread that it serves is waiting for a page.
bool may_have_writer(Guest& guest, SharedCopy* copy) {
  const Walk walk = guest.cache.names.look_up({.path = copy->path, .need = Need::attributes}, true);
  return walk.outcome == Walk::Outcome::found && !(walk.is_stable() && copy->matches(stat_of(walk.attributes.status)));
}

// A file is often deleted just before it is unmapped. If it is paged, going home can wait until it is touched again.
bool drop_pages(Guest& guest, FileId id, SharedCopy* copy) {
  PagedFiles* const paged = guest.context.paged_files;
  copy->has_lost_pages = paged != nullptr && copy->name &&
                         guest.cache.names.look_up({.start = copy->name}, false).outcome == Walk::Outcome::stale &&
                         paged->drop_pages(id);
  return copy->has_lost_pages;
}

// This waits for nothing. It returns false if only check_copies() can tell.
bool are_all_in_tree(Guest& guest) {
  const SharedCopies::Knowledge knowledge = knowledge_of(guest);
  SharedCopies::List copies = guest.shared_copies.list(CopyKind::data);
  for (auto& [id, copy] : copies)
    if (!copy.has_lost_pages && !is_in_tree(guest, &copy, false)) return false;
  guest.shared_copies.update(copies);
  guest.shared_copies.note_checked(knowledge);
  return true;
}

// Returns the reason to go home if the guest still maps one of these.
std::optional<std::string> unless_unmapped(Guest& guest, const std::vector<FileId>& outdated, bool is_sure = true) {
  if (!outdated.empty()) forget_unmapped_copies(guest);
  for (const FileId& id : outdated)
    if (const std::optional<SharedCopy> copy = guest.shared_copies.find(id)) return outdated_copy(*copy, is_sure);
  return std::nullopt;
}

// The file server is asked, so no thread stops and an outage of the network delays nobody.
std::optional<std::string> check_installed_copies(Guest& guest) {
  SharedCopies::List copies = guest.shared_copies.list(CopyKind::installed);
  std::vector<FileId> outdated;
  for (auto& [id, copy] : copies) {
    const Walk walk = guest.cache.look_up({.path = copy.path, .need = Need::attributes}, true);
    if (walk.outcome == Walk::Outcome::found && !copy.matches(stat_of(walk.attributes.status))) outdated.push_back(id);
  }
  guest.shared_copies.update(copies);
  return unless_unmapped(guest, outdated);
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

void forget_unmapped_copies(Guest& guest) {
  guest.shared_copies.forget_unmapped([&] { return guest.held_files.mapped_files(); });
}

bool copies_need_check(Guest& guest) {
  return guest.shared_copies.has_data() && !guest.shared_copies.is_checked(knowledge_of(guest)) &&
         !are_all_in_tree(guest);
}

std::optional<std::string> check_copies(GuestThread& thread) {
  Guest& guest = *thread.guest;
  if (!guest.shared_copies.has_data()) return std::nullopt;
  const SharedCopies::Knowledge knowledge = knowledge_of(guest);
  SharedCopies::List copies = guest.shared_copies.list(CopyKind::data);
  std::vector<FileId> outdated, asked;
  std::vector<std::string> paths;
  for (auto& [id, copy] : copies) {
    if (copy.has_lost_pages || is_in_tree(guest, &copy, true)) continue;
    if (copy.is_replica) {
      if (guest.replicas) guest.replicas->end_watches();
      guest.shared_copies.remove(id);
      continue;
    }
    if (find_in_tree(guest, &copy)) continue;
    if (copy.is_recent()) {
      if (!drop_pages(guest, id, &copy)) outdated.push_back(id);
      continue;
    }
    asked.push_back(id);
    paths.push_back(copy.path);
    // The guest itself may be the new writer, and a write that is posted brings no news.
    if (std::exchange(copy.name, std::nullopt)) guest.cache.descriptors.revoke_credit();
  }
  const std::vector<struct stat> found = stat_all(thread, paths);
  for (size_t i = 0; i < asked.size(); ++i)
    if (!copies.at(asked[i]).matches(found[i])) outdated.push_back(asked[i]);
  guest.shared_copies.update(copies);
  std::optional<std::string> reason = unless_unmapped(guest, outdated);
  if (!reason) guest.shared_copies.note_checked(knowledge);
  return reason;
}

// The next host would compare ctimes.
std::optional<std::string> why_copies_cannot_move(Guest& guest) {
  if (guest.shared_copies.has_data()) forget_unmapped_copies(guest);
  for (const auto& [id, copy] : guest.shared_copies.list(CopyKind::data))
    if (copy.is_recent() && !copy.is_replica)
      return "it maps a new file, and moves on by way of home: " + end_of_path(copy.path);
  return std::nullopt;
}

// The threads are interrupted before the page reaches any of them. The tracer itself may be waiting for that page.
void check_copy_after_fault(const std::shared_ptr<Guest>& guest, FileId id) {
  constexpr std::chrono::milliseconds kLongestWait{200};
  std::optional<SharedCopy> copy = guest->shared_copies.find(id);
  if (!copy || copy->kind != CopyKind::data) return;
  guest->cache.news().note();
  if (is_in_tree(*guest, &*copy, true) || (!copy->is_recent() && !may_have_writer(*guest, &*copy))) return;
  copy->has_lost_pages = false;  // The guest may stay here after all, if its move fails.
  guest->shared_copies.update({{id, *copy}});
  const std::optional<std::string> reason = guest->freezing ? std::nullopt : unless_unmapped(*guest, {id}, false);
  if (!reason) return;
  const auto interrupted = std::make_shared<std::promise<void>>();
  const std::future<void> is_interrupted = interrupted->get_future();
  guest->context.recaller.recall_for_call(guest, *reason, [guest, interrupted] {
    guest->context.tracer.post([guest, interrupted] {
      for (const auto& thread : guest->threads()) thread->renew_freeze();
      interrupted->set_value();
    });
  });
  is_interrupted.wait_for(kLongestWait);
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

// The file under a mapping's name may be another by now. On btrfs the list of mappings has another device than stat.
void watch_replicas(GuestThread& thread, u64 address) {
  Guest& guest = *thread.guest;
  const std::vector<WatchableView> views = guest.replicas->take_watchable(address);
  if (views.empty() || guest.protection.is_exact || !guest.cache.names.may_join()) return;
  const std::vector<MapsLine> at_home = parse_maps(thread.deputy.read_file("/proc/self/maps"));
  for (const WatchableView& view : views) {
    const auto line = std::ranges::find(at_home, view.range.lower(), &MapsLine::start);
    if (line == at_home.end() || !line->path.starts_with('/')) continue;
    const Walk walk = guest.cache.look_up({.path = line->path, .need = Need::attributes}, true);
    const struct statx& status = walk.attributes.status;
    const bool is_on_btrfs = walk.attributes.has_lasting_offsets != 0 && status.stx_dev_major == 0;
    if (!walk.is_stable() || walk.attributes.is_shared != 0 || status.stx_ino != line->inode ||
        (device_of(status) != line->device && !is_on_btrfs))
      continue;
    guest.shared_copies.add(view.id, {.path = line->path, .name = walk.node, .is_replica = true});
    guest.replicas->watch(view.range);
    guest.context.tracer.request_tick(kCheckRecentCopiesEvery);
  }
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
  const bool has_recent = copies.has_data() && std::ranges::any_of(copies.list(CopyKind::data), [](const auto& each) {
                            return each.second.is_recent() && !each.second.has_lost_pages;
                          });
  const std::chrono::milliseconds interval = has_recent ? kCheckRecentCopiesEvery : kCheckCopiesEvery;
  if (copies.has_data()) guest->context.tracer.request_tick(interval);
  if (last.is_running || guest->is_ending()) return;
  const bool checks_data =
      copies.has_data() && !are_all_in_tree(*guest) && now - copies.checked_at() >= interval && !waits_for_home(*guest);
  const bool is_due = now - last.at >= kCheckCopiesEvery;
  if (is_due) last.at = now;
  const bool has_installed = is_due && guest->cache.is_on() && !copies.list(CopyKind::installed).empty();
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
