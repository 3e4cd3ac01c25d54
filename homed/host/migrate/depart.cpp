// SPDX-License-Identifier: Apache-2.0
// Leaving home.
//
// A native process as the source of a move (pipeline.h). Order matters here, for anybody may die at any line:
//   1. offer the files that are mapped;
//   2. freeze every thread with ptrace, capture registers, map anchor and slots; the destination streams the image;
//   3. divert every thread to the engine and detach: from here on the engine decides (docs/internals/protocol.md). Each
//   links to
//      the target; the target says `running` and the threads become deputies, or they go on as if nothing had been.
// Until 3 this thread's end detaches the program unharmed; after it this thread is not needed any more.
#include "homed/host/migrate/depart.h"

#include <errno.h>
#include <fcntl.h>
#include <fmt/format.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>

#include <cstring>
#include <future>
#include <optional>
#include <thread>

#include "homed/host/fault.h"
#include "homed/host/memory/source.h"
#include "homed/host/migrate/extras.h"
#include "homed/host/migrate/mover_rights.h"
#include "homed/host/migrate/offered_mappings.h"
#include "homed/host/migrate/pause.h"
#include "homed/host/migrate/sandbox_probe.h"
#include "homed/host/migrate/unmovable_state.h"
#include "homed/host/net/connection_pool.h"
#include "homed/host/process/proc_files.h"
#include "homed/host/process/usage.h"
#include "homed/host/ptrace/call_watch.h"
#include "homed/host/ptrace/freeze.h"
#include "homed/host/ptrace/inject.h"
#include "homed/host/ptrace/parked.h"
#include "homed/host/ptrace/proc.h"
#include "homed/host/ptrace/thread_slot.h"
#include "homed/process/movable.h"
#include "homed/process/named_files.h"
#include "lib/abi/membarrier.h"
#include "lib/abi/userfaultfd.h"
#include "lib/base/clocks.h"
#include "lib/cluster/job.h"
#include "lib/os/open_descriptors.h"
#include "lib/os/resource_limit.h"
#include "lib/wire/versions.h"

namespace omig::host {
namespace {

// Where the mover writes in the engine's private words (preload/engine/state.h, struct Private).
constexpr size_t kPrivatePhase = 0, kPrivateLeaderSlot = 1, kPrivateThreads = 5, kPrivateExcluded = 20;
constexpr u32 kUndecided = 0, kCommitted = 1;  // enum Phase

bool stands_still(Attempt attempt) { return attempt == Attempt::frozen || attempt == Attempt::last; }

// An installed file can be one too, if it was opened for writing. The look at the frozen process finds that, and the
// move then begins anew.
bool may_be_segment(const MapsLine& line) {
  return line.shared && ((line.prot & PROT_WRITE) != 0 || line.deleted || !is_installed_file(line.path));
}

// A user's mover has the groups of the processes that it moves, and is their file server.
u32 own_groups_digest() {
  static const auto digest = [] {
    const std::string status = read_status(getpid());
    const std::string groups = fmt::format("{}|{}", status_field(status, "Gid"), status_field(status, "Groups"));
    return static_cast<u32>(std::hash<std::string>()(groups));
  }();
  return digest;
}

class NativeSource final : public MoveSource {
 public:
  NativeSource(const DepartOptions& options, Attempt attempt)
      : options_(options), attempt_(attempt), files_(options.cache_dir, options.digests) {
    files_.while_hashing = [this] { end_overdue_pause(); };
  }

  ~NativeSource() override { process_.abandon(); }
  NativeSource(const NativeSource&) = delete;
  NativeSource& operator=(const NativeSource&) = delete;

  pid_t pid() const override { return options_.pid; }

  Expected<Offer> offer() override {
    if (options_.root_can_help && !may_inspect(options_.pid))
      return failure(ErrorCode::needs_root, "its user may not inspect it");
    if (auto movable = check_process(options_.pid, {.ignore_tracer = process_.is_frozen(), .held = held()}); !movable)
      return named(movable.error());
    // Reading smaps is a large part of a small move, so it is left to freeze() unless the offer depends on it.
    std::vector<MapsLine> maps = read_maps(options_.pid);
    offered_threads_ = read_tasks(options_.pid).size();
    offered_mappings_ = maps.size();
    if (auto fits = check_limits(options_.pid, offered_threads_, offered_mappings_); !fits) return named(fits.error());
    // A JIT compiler with two views of its code maps shared memory all the time, so the last attempt pauses it first.
    const bool may_share = std::ranges::any_of(maps, may_be_segment);
    const bool checks_paused = attempt_ == Attempt::last && may_share;
    if (!checks_paused && (attempt_ != Attempt::first || may_share))
      if (auto checked = check_mappings(); !checked) return failure(checked.error());
    if (auto found = find_engine(&maps); !found) return failure(found.error());
    // The ticket starts the target's host, which then gets ready while the files are hashed.
    if (auto reachable = check_ticket(options_); !reachable) return failure(reachable.error());
    // A queued process would take CPU time from its own move, grow, and map more files.
    if ((stands_still(attempt_) || options_.remote.freezes_at_once) && pause()) {
      pause_.begin_at_offer(!stands_still(attempt_));
      maps = read_maps(options_.pid);
    }
    if (checks_paused)
      if (auto checked = check_mappings(); !checked) return failure(checked.error());
    Mappings before = mappings_from(options_.pid, std::move(maps), &files_, facts_);
    if (before.refusal) return failure(*before.refusal);
    if (locked_bytes(read_status(options_.pid)) != 0) files_.remote({.path = kLockedPath});
    offered_ = files_.files();
    expects_sharing_ = cluster::job_from(options_.job).protect_s == 0 &&
                       is_likely_to_share(options_.pid, options_.expects_sharing);
    const MoveRequest request{.pid = options_.pid,
                              .home = options_.home_name,
                              .uid = owner_of(options_.pid),
                              .version = version_of(head_),
                              .moves = moves_so_far(),
                              .job = options_.job,
                              .platform = Platform::here(),
                              .boot_id = boot_id(),
                              .may_cache = options_.may_cache,
                              .groups_digest = own_groups_digest(),
                              .quota_free_devices = options_.quota_free_devices,
                              .expects_sharing = expects_sharing_,
                              .clocks = ClockShift::here(),
                              .borrowed = options_.borrowed};
    return Offer{.request = request,
                 .files = &files_,
                 .vmas = std::move(before.vmas),
                 .from_home = true,
                 .recovers = recovers()};
  }

  size_t offered_files() const { return offered_.size(); }
  bool is_paused_since_offer() const { return pause_.is_since_offer(); }

  void end_overdue_pause() override {
    if (pause_.is_overdue()) unpause();
  }

  Expected<> hold() override { return pause_.keep() ? Expected<>() : process_.freeze(options_.pid, kFreezeLimit); }

  Expected<std::optional<WriteTracker>> track_writes(std::span<const Preparation> prepared) override {
    WriteTracker tracker;
    if (!prepared.empty()) {
      unpause();
      if (auto movable = OpenDescriptors(options_.pid).check_movable(); !movable) return named(movable.error());
      // Once we track writes, a userfaultfd of the program's own could not be told from ours.
      if (!has_checked_mappings_)
        if (auto checked = check_mappings(); !checked) return failure(checked.error());
      if (auto frozen = freeze_and_capture(); !frozen) return failure(frozen.error());
      if (auto allowed = check_sandbox(); !allowed) return failure(allowed.error());
      const long fd = same_program()
                          ? process_.inject(head_.home_gadget, SYS_userfaultfd, {O_CLOEXEC | abi::kUffdUserModeOnly})
                          : -1;
      if (fd >= 0) {
        tracker.userfaultfd = fd_of(options_.pid, static_cast<u64>(fd));
        process_.inject(head_.home_gadget, SYS_close, {static_cast<u64>(fd)});
        tracker.start(options_.pid, areas_of(prepared));
      }
      process_.release();
    }
    has_userfaultfd_ = tracker.userfaultfd.valid();
    fault_point("tracked");
    if (prepared.empty()) return std::nullopt;
    return tracker;
  }

  // A capture is what lets interrupted calls go on unharmed, and it needs the engine that was found.
  bool pause() override {
    if (pause_.keep()) return true;
    was_paused_ = true;
    if (!(process_.is_frozen() || same_program()) || !process_.freeze(options_.pid, kFreezeLimit)) return false;
    const bool is_captured = same_program() && process_.capture(head_);
    is_captured ? pause_.begin() : process_.release();
    return is_captured;
  }
  void unpause() override {
    pause_.end();
    process_.release();
  }

  bool has_memory_file() override { return !OpenDescriptors(options_.pid).of_own_proc_files(is_memory_file).empty(); }

  Expected<Snapshot> freeze() override {
    // A device may have written into pages that it held before they were marked: the kernel notes no such write.
    const bool had_direct_io = has_userfaultfd_ && OpenDescriptors(options_.pid).has_direct_io();
    fault_point("before-freeze");
    if (!pause_.keep())
      if (auto frozen = freeze_and_capture(); !frozen) return failure(frozen.error());
    const Expected<bool> are_mappings_checked = check_mappings_while_running();
    if (!are_mappings_checked) return failure(are_mappings_checked.error());
    fault_point("frozen");
    const OpenDescriptors descriptors(options_.pid);
    Expected<Snapshot> snapshot = check_frozen(*are_mappings_checked, descriptors)
                                      .and_then([&] { return check_sandbox(); })
                                      .and_then([&] { return map_engine_memory(); })
                                      .and_then([&] { return may_leave(); })
                                      .and_then([&] { return make_snapshot(descriptors); });
    if (snapshot)
      snapshot->has_untracked_writes |= had_direct_io;
    else
      resume();
    return snapshot;
  }

  Expected<> redirect(const Route& route) override {
    if (route.at.ipv6 && head_.max_threads == 0) return cannot_use_ipv6(route.node);
    if (auto written = write_engine_memory(route); !written) return written;
    fault_point("before-divert");
    mapped_.clear();
    for (size_t i = 0; i < process_.threads().size(); ++i) {
      const u32 slot = slot_of(i);
      if (!process_.divert(i, head_.depart_entry, slot, slot_address(slot) + kSlotStackTop - 8)) return process_ended();
    }
    process_.release();
    fault_point("after-divert");
    return {};
  }

  std::optional<bool> has_left() override {
    Anchor anchor;
    const std::vector<pid_t> tasks = read_tasks(options_.pid);  // the first may have ended as soon as it was away
    const auto lives = std::ranges::find_if(tasks, [&](pid_t tid) { return !has_ended(options_.pid, tid); });
    if (lives == tasks.end() || !read_memory(*lives, kAnchorAddress, &anchor, sizeof anchor)) return false;
    const u32 phase = reinterpret_cast<const u32*>(anchor.engine_private)[kPrivatePhase];
    if (phase == kUndecided) return std::nullopt;
    return phase == kCommitted || anchor.where == Where::away;  // it commits first, and then says where it is
  }

  void resume() override {
    unmap_engine_memory();
    process_.abandon();
  }
  void finish() override {}  // Its threads are deputies now, and the host frees its memory.

 private:
  bool held() const { return cluster::job_from(options_.job).held; }
  bool recovers() const {
    return (head_.abilities & wire::kAbleToLeaveProtected) != 0 && cluster::job_from(options_.job).protect_s != 0;
  }

  // A parked thread keeps its slot, from which it continues if the move breaks off.
  u32 slot_of(size_t thread) {
    const user_regs_struct& regs = process_.threads()[thread].regs;
    return is_parked(regs) ? slot_of_parked(regs) : slot_at(static_cast<u32>(thread));
  }

  // Home collects a checkpoint in a file.
  Expected<> check_can_recover(bool takes_shared_memory) const {
    constexpr u64 kSpareBytes = 64 << 20;
    if (!recovers()) return {};
    if (takes_shared_memory)
      return failure(ErrorCode::unfit_for_program,
                     "it has shared memory that checkpoints lack; run it without protection");
    if (read_limit(options_.pid, RLIMIT_FSIZE).rlim_max < rss_bytes(options_.pid) + kSpareBytes)
      return failure(ErrorCode::unfit_for_program,
                     "its checkpoints exceed its limit for files; raise ulimit -f, or run it without protection");
    return {};
  }

  std::unexpected<Error> named(const Error& error) const {
    return failure(error.code, fmt::format("process {}: {}", options_.pid, error.message));
  }

  // Recent kernels do not apply Landlock's rules to multipath TCP.
  Expected<> check_sandbox() {
    if (options_.multipath || !same_program()) return {};
    return check_may_connect(options_.pid, process_, head_, options_.to.at.port, options_.state_dir);
  }

  Expected<> check_mappings() {
    auto facts = check_memory(options_.pid, {.ignore_tracer = has_userfaultfd_, .may_open = true},
                              options_.root_can_help ? OtherProcesses::hidden : OtherProcesses::visible);
    if (!facts) return named(facts.error());
    facts_ = std::move(*facts);
    has_checked_mappings_ = true;
    return {};
  }

  // Reads the head of its engine, which a process without one is given first.
  Expected<> find_engine(std::vector<MapsLine>* maps) {
    if (!read_memory(options_.pid, kEngineHeadAddress, &head_, sizeof head_)) {
      if (errno == EPERM)
        return failure(
            "it cannot be traced, probably because of kernel.yama.ptrace_scope; start it with omctl run while homed "
            "runs");
      if (auto injected = inject_engine(options_.pid, process_); !injected) return injected;
      *maps = read_maps(options_.pid);
      if (!read_memory(options_.pid, kEngineHeadAddress, &head_, sizeof head_)) return another_program();
    }
    if ((head_.magic & kEngineHeadMarkMask) != kEngineHeadMark)
      return failure("something else is mapped where the engine belongs");
    if (!wire::kSpoken.has(version_of(head_)))
      return failure(
          fmt::format("it was started under another version of omig ({}, this is {}): it stays until it ends",
                      version_of(head_), wire::kVersion));
    return {};
  }

  u32 moves_so_far() const {
    Anchor anchor;
    return read_memory(options_.pid, kAnchorAddress, &anchor, sizeof anchor) && anchor.magic == kAnchorMagic
               ? anchor.moves
               : 0;
  }

  // A process that has just come home may still be in the engine's last instructions: it gets out of them by itself.
  Expected<> freeze_and_capture() {
    for (int attempt = 1;; ++attempt) {
      if (auto frozen = process_.freeze(options_.pid, kFreezeLimit); !frozen) return frozen;
      Expected<> captured = process_.capture(head_);
      if (captured) return {};
      process_.release();
      if (captured.error().code != ErrorCode::busy || attempt == 50) return captured;
      std::this_thread::sleep_for(std::chrono::milliseconds(2));
    }
  }

  bool same_program() const {
    EngineHead head{};
    return read_memory(options_.pid, kEngineHeadAddress, &head, sizeof head) && memcmp(&head, &head_, sizeof head) == 0;
  }

  // The process is frozen before and afterwards. Returns true if facts_ are final. What a process writes meanwhile is
  // sent while it is frozen, so one that had to be slowed does not run.
  Expected<bool> check_mappings_while_running() {
    constexpr u64 kWorthwhileBytes = 64 << 20;
    constexpr size_t kMostThreads = 64;
    if (!has_userfaultfd_ || was_paused_ || !facts_.shared.empty() || process_.tids().size() > kMostThreads ||
        rss_bytes(options_.pid) < kWorthwhileBytes)
      return false;
    // A container's filter would see a call that is put off, and might answer it.
    if (leading_integer<u64>(status_field(read_status(options_.pid), "Seccomp")) != 0) return false;
    std::future<Expected<>> checked;
    try {
      checked = std::async(std::launch::async, [this] { return check_mappings(); });
    } catch (const std::system_error&) {  // There is no thread to be had.
      return false;
    }
    bool has_remapped = false;
    const auto is_done = [&] { return checked.wait_for(std::chrono::seconds(0)) == std::future_status::ready; };
    const auto watch = [&](std::span<const pid_t> tids) {
      fault_point("watched");
      has_remapped = watch_calls(tids, is_done);
    };
    const auto frozen = process_.run_watched(watch, kFreezeLimit).and_then([&] { return process_.capture(head_); });
    if (!frozen) return failure(frozen.error());
    return checked.get() && facts_.shared.empty() && (facts_.advised.empty() || !has_remapped);
  }

  // Only what is found while it is frozen is final.
  Expected<> check_frozen(bool are_mappings_checked, const OpenDescriptors& descriptors) {
    if (auto movable = check_process(options_.pid, {.ignore_tracer = true, .held = held()}); !movable)
      return named(movable.error());
    if (auto movable = descriptors.check_movable(); !movable) return named(movable.error());
    if (const size_t threads = process_.tids().size(); threads > offered_threads_)
      if (auto fits = check_limits(options_.pid, threads, offered_mappings_); !fits) return named(fits.error());
    if (!are_mappings_checked)
      if (auto checked = check_mappings(); !checked) return checked;
    if (!same_program()) return another_program();
    return {};
  }

  Expected<> map_engine_memory() {
    const auto is_mapped = [&](u64 at) {
      u8 byte = 0;
      return read_memory(options_.pid, at, &byte, 1);
    };
    const auto threads = static_cast<u32>(process_.threads().size());
    const auto map = [&](u64 at, u64 bytes) -> Expected<> {
      const long got = process_.inject(
          head_.home_gadget, SYS_mmap,
          {at, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED_NOREPLACE, ~0ull, 0});
      if (got == static_cast<long>(at)) {
        mapped_.push_back({SYS_munmap, {at, bytes}});
        return {};
      }
      return failure(fmt::format("cannot map {} bytes at {:x} in it: {}", bytes, at, strerror(static_cast<int>(-got))));
    };
    if (!is_mapped(kAnchorAddress))
      if (auto mapped = map(kAnchorAddress, kPageSize); !mapped) return mapped;
    // Before they are mapped: should this move break, the next one knows whose they are, however many threads it finds.
    Anchor anchor;
    const bool left_once =
        read_memory(options_.pid, kAnchorAddress, &anchor, sizeof anchor) && anchor.magic == kAnchorMagic;
    if (!left_once) anchor = Anchor{};
    slots_before_ = anchor.slots_used;
    anchor.slots_used = std::max<u32>(anchor.slots_used, threads);
    if (!write_memory(options_.pid, kAnchorAddress, &anchor, sizeof anchor)) {
      return process_ended();
    }
    for (u32 i = 0; i < threads; ++i) {
      if (is_mapped(slot_address(slot_at(i)))) continue;
      if (auto mapped = map(slot_address(slot_at(i)), kSlotMapped); !mapped) return mapped;
    }
    return {};
  }

  // A move that ends before the threads are diverted leaves nothing in the process. The anchor goes last, so that it
  // accounts for the slots should we die meanwhile.
  void unmap_engine_memory() {
    if (mapped_.empty()) return;
    std::ranges::reverse(mapped_);
    process_.inject_all(head_.home_gadget, std::exchange(mapped_, {}));
    write_memory(options_.pid, kAnchorAddress + offsetof(Anchor, slots_used), &slots_before_, sizeof slots_before_);
  }

  Expected<Snapshot> make_snapshot(const OpenDescriptors& descriptors) {
    auto mappings =
        fit_to_offer(read_mappings(options_.pid, &files_, facts_), files_, offered_, attempt_, options_.is_for_load);
    if (!mappings) return failure(mappings.error());
    const auto mm = read_mm(options_.pid);
    if (!mm) return process_ended();
    Snapshot snapshot{.segments = read_from_process(options_.pid)};
    image::Image& image = snapshot.image;
    image::Header& h = image.header;
    h.mm = *mm;
    if (brk_ > 0) h.mm.brk = static_cast<u64>(brk_);
    std::array<i64, abi::kBarrierQuestions.size()> barriers{barrier_registrations_};
    for (size_t i = 1; i < barriers.size() && barriers[0] < 0; ++i)
      barriers[i] = process_.inject(head_.home_gadget, SYS_membarrier, {abi::kBarrierQuestions[i], 0, 0});
    h.barriers = abi::registrations_from(barriers);
    const std::string auxv = read_file(proc_file(options_.pid, "auxv"), sizeof h.auxv);
    memcpy(h.auxv, auxv.data(), std::min(auxv.size(), sizeof h.auxv));
    h.auxv_bytes = static_cast<u32>(std::min(auxv.size(), sizeof h.auxv));
    h.stack_limit_bytes = read_limit(options_.pid, RLIMIT_STACK).rlim_cur;
    h.monotonic_ns = clock_ns(CLOCK_MONOTONIC);
    h.boottime_ns = clock_ns(CLOCK_BOOTTIME);
    h.pid = options_.pid;
    const auto ledger = image::read_ledger(options_.state_dir, options_.pid);
    h.account = open_account(options_.pid, options_.state_dir, ledger);
    h.ear_excluded = ear_excluded_ = descriptors.signalfd_mask();
    snapshot.has_untracked_writes = has_userfaultfd_ && descriptors.has_direct_io();
    for (const pid_t tid : process_.tids()) {
      for (const image::Pending& p : peek_pending(tid, tid, false)) image.pending.push_back(p);
    }
    h.pending = static_cast<u32>(image.pending.size());
    image.extras = std::move(extras_);
    image.extras.proc_fds = descriptors.of_own_proc_files(has_composed_name);
    image.extras.elsewhere = memory_elsewhere(ledger, options_.pid);
    drop_expired_timers(&image);
    image.vmas = std::move(mappings->vmas);
    snapshot.maps = std::move(mappings->lines);
    h.advised = facts_.advised.empty() ? 0 : 1;
    threads_ = process_.threads();
    for (image::Thread& t : threads_)
      if (is_parked(t.regs) && !read_parked_state(options_.pid, &t)) return process_ended();
    image.threads = threads_;
    for (image::Thread& t : image.threads) t.shown = shown_at_home(options_.pid, t.tid, ledger);
    image.files = files_.files();
    std::vector<FileIdentity> segments;
    for (const image::File& f : image.files) {
      if (f.segment != image::File::Segment::no && f.segment != image::File::Segment::remote)
        segments.push_back({f.home_device, f.home_inode, name_of_file(f.path)});
    }
    for (const SharedMapping& view : facts_.shared)
      if (std::ranges::count(options_.borrowed, view.start, &lending::Extent::start) != 0)
        segments.push_back({view.device, view.inode, name_of_file(view.path)});
    if (auto can = check_can_recover(!segments.empty()); !can) return failure(can.error());
    if (!segments.empty()) image.segment_fds = descriptors_of(options_.pid, segments);
    h.segment_fds = static_cast<u32>(image.segment_fds.size());
    h.vmas = static_cast<u32>(image.vmas.size());
    h.threads = static_cast<u32>(image.threads.size());
    return snapshot;
  }

  // This reads its timers too. Its anchor page serves as a buffer.
  Expected<> may_leave() {
    constexpr u64 kBuffer = kAnchorAddress + sizeof(Anchor), kSecondBuffer = kBuffer + sizeof extras_.profiling;
    static_assert(kSecondBuffer + 2 * sizeof(u64) <= kAnchorAddress + kPageSize);
    std::vector<InjectedCall> questions{{SYS_getitimer, {ITIMER_VIRTUAL, kBuffer}},
                                        {SYS_getitimer, {ITIMER_PROF, kBuffer + sizeof(itimerval)}},
                                        {SYS_brk, {0}},
                                        {SYS_membarrier, {abi::kBarrierQuestions[0]}}};
    std::ranges::copy(questions_about_unmovable_state(kSecondBuffer), std::back_inserter(questions));
    const std::vector<long> answers = process_.inject_all(head_.home_gadget, questions);
    brk_ = answers[2];
    barrier_registrations_ = answers[3];
    if (auto plain = check_unmovable_state(pid(), kSecondBuffer, std::span(answers).subspan(4)); !plain) return plain;
    if (answers[0] != 0 || answers[1] != 0 ||
        !read_memory(options_.pid, kBuffer, &extras_.profiling, sizeof extras_.profiling))
      return process_ended();
    auto timers = read_timers(options_.pid, process_.tids(), [&](i32 id) -> std::optional<itimerspec> {
      itimerspec setting{};
      if (process_.inject(head_.home_gadget, SYS_timer_gettime, {static_cast<u64>(id), kBuffer}) != 0 ||
          !read_memory(options_.pid, kBuffer, &setting, sizeof setting))
        return std::nullopt;
      return setting;
    });
    if (!timers) return failure(timers.error());
    extras_.timers = std::move(*timers);
    if (extras_.has_timers() && cluster::job_from(options_.job).protect_s != 0)
      return failure("it has a timer of CPU time or for one thread, which checkpoints lack; run it without --protect");
    return {};
  }

  // Anchor and slots, so that the diverted threads know where to go and what to come back to.
  Expected<> write_engine_memory(const Route& route) {
    Anchor anchor;
    Anchor old;
    if (read_memory(options_.pid, kAnchorAddress, &old, sizeof old) && old.magic == kAnchorMagic) {
      anchor.moves = old.moves;
      anchor.slots_used = old.slots_used;
      memcpy(anchor.came_home_for, old.came_home_for, sizeof anchor.came_home_for);
    }
    const auto& threads = threads_;
    if (is_parked(process_.threads().front().regs)) {
      anchor.protection = Protected::yes;
      anchor.parked_bytes = old.parked_bytes;
    }
    anchor.where =
        Where::home;  // until the engine says otherwise: if we die before the threads are diverted, it never left
    anchor.slots_used = std::max<u32>(anchor.slots_used, static_cast<u32>(threads.size()));
    route.node.copy(anchor.node, sizeof anchor.node - 1);
    memcpy(anchor.host_address, route.at.address.data(), 4);
    if (route.at.ipv6) std::ranges::copy(*route.at.ipv6, std::begin(anchor.host_ipv6));
    anchor.host_port = route.at.port;
    anchor.patience_s = options_.patience_s;
    // One that may outgrow its checkpoints must not give its node up early.
    if (recovers() && cluster::job_from(options_.job).protect_mb == 0) {
      anchor.protection = Protected::yes;
      anchor.patience_s = std::min(anchor.patience_s, 1U);
    }
    anchor.multipath = options_.multipath ? 1 : 0;
    if (std::ranges::any_of(facts_.shared, &SharedMapping::remote) || (expects_sharing_ && facts_.shared.empty()))
      anchor.remote_use = RemoteUse::some;
    if (const std::string usage = options_.state_dir + "/usage/"; usage.size() < sizeof anchor.loss_directory)
      usage.copy(anchor.loss_directory, usage.size());
    memcpy(anchor.token, route.token.data(), sizeof anchor.token);
    u32* words = reinterpret_cast<u32*>(anchor.engine_private);
    words[kPrivatePhase] = kUndecided;
    words[kPrivateLeaderSlot] = slot_of(0);
    memcpy(words + kPrivateExcluded, &ear_excluded_, sizeof(u64));
    words[kPrivateThreads] = static_cast<u32>(threads.size());
    bool ok = write_memory(options_.pid, kAnchorAddress, &anchor, sizeof anchor);
    for (u32 i = 0; ok && i < threads.size(); ++i) ok = write_slot(options_.pid, slot_of(i), threads[i]);
    if (!ok) return failure("cannot write the engine's memory in it");
    return {};
  }

  const DepartOptions& options_;
  const Attempt attempt_;
  FileCatalogue files_;
  MemoryFacts facts_;
  std::vector<image::File> offered_;
  EngineHead head_{};
  FrozenProcess own_process_;
  FrozenProcess& process_ = options_.held != nullptr ? *options_.held : own_process_;
  std::vector<image::Thread> threads_;  // The program continues with these.
  size_t offered_threads_ = 0, offered_mappings_ = 0;
  std::vector<InjectedCall> mapped_;  // These calls take back what this attempt has mapped.
  u32 slots_before_ = 0;
  image::Extras extras_;
  long brk_ = 0, barrier_registrations_ = 0;  // may_leave() asks for these as well.
  bool has_checked_mappings_ = false;
  bool was_paused_ = false;
  bool expects_sharing_ = false;
  Pause pause_;
  bool has_userfaultfd_ = false;  // We have opened one in it.
  u64 ear_excluded_ = 0;          // The signals that its signalfds read.
};

}  // namespace

Expected<> check_ticket(const DepartOptions& options) {
  ConnectionPool* const kept = options.remote.connections;
  if (options.to.ticket || kept == nullptr || kept->has({options.to.at, options.home_name, owner_of(options.pid)}))
    return {};
  return failure(ErrorCode::needs_ticket, "there is no connection to " + options.to.node);
}

Expected<MoveFigures> attempt_departure(const DepartOptions& options, Attempt attempt) {
  NativeSource source(options, attempt);
  RemoteOptions remote = options.remote;
  remote.freezes_at_once |= stands_still(attempt);
  RemoteDestination destination(options.to, remote);
  Expected<MoveFigures> moved = run_move(source, destination);
  if (moved) moved->mapped_files = source.offered_files();
  if (moved && source.is_paused_since_offer()) moved->freeze_ms = moved->total_ms;
  return moved;
}

}  // namespace omig::host
