// SPDX-License-Identifier: Apache-2.0
// Leaving home.
//
// Order matters here, for every line is a place where anybody may die:
//   1. ask the target, offer the files that are mapped (it looks which it has), it prepares an empty guest;
//   2. freeze every thread with ptrace, capture registers, map anchor and slots, stream the image;
//   3. the target answers "ready": everything is in place there, nothing runs;
//   4. divert every thread to the engine and detach: from here on the engine decides (docs/PROTOCOL.md). Each links to
//      the target; the target says `running` and the threads become deputies, or they go on as if nothing had been.
// Until 4 this process' death detaches the program unharmed; after it this process is not needed any more.
#include "homed/host/migrate/depart.h"

#include <errno.h>
#include <fcntl.h>
#include <fmt/format.h>
#include <linux/prctl.h>
#include <poll.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>

#include <cstring>
#include <optional>
#include <thread>

#include "homed/host/fault.h"
#include "homed/host/net/move_conversation.h"
#include "homed/host/ptrace/inject.h"
#include "homed/host/ptrace/proc.h"
#include "homed/host/syscall/usage.h"
#include "homed/process/reasons.h"
#include "lib/abi/membarrier.h"
#include "lib/abi/userfaultfd.h"
#include "lib/base/clocks.h"
#include "lib/base/patience.h"
#include "lib/cluster/job.h"
#include "lib/cluster/unfit.h"
#include "lib/image/sigframe.h"
#include "lib/wire/versions.h"

namespace omig::host {
namespace {

using Clock = std::chrono::steady_clock;
constexpr milliseconds kReach{3'000};
constexpr milliseconds kLinksEnd{30'000};  // when nothing comes any more (preload/engine/link.cpp, set_keepalive)
// Where the mover writes in the engine's private words (preload/engine/state.h, struct Private).
constexpr size_t kPrivatePhase = 0, kPrivateLeaderSlot = 1, kPrivateThreads = 5, kPrivateExcluded = 20;
constexpr u32 kUndecided = 0, kCommitted = 1;  // enum Phase

}  // namespace

nlohmann::json MoveReport::to_json() const {
  if (!ok) return {{"ok", false}, {"reason", reason}, {"code", code}};
  return {{"ok", true},     {"freeze_ms", freeze_ms}, {"total_ms", total_ms},
          {"bytes", bytes}, {"ahead_ms", ahead_ms},   {"ahead_bytes", ahead_bytes}};
}

namespace {

constexpr const char* kMappedMeanwhile = "busy: it has just mapped a file, try again";
constexpr const char* kChangedMeanwhile = "busy: a file that it maps has just changed, try again";

class Departure {
 public:
  Departure(const DepartOptions& options, bool last_attempt)
      : options_(options), last_attempt_(last_attempt), files_(options.state_dir) {}

  MoveReport run() {
    const auto start = Clock::now();
    MoveReport report;
    report.ok = prepare(&report.reason) && leave(&report);
    report.code = conversation_.refusal_code;
    report.total_ms = ms_since(start);
    report.bytes = statistics_.bytes;
    return report;
  }

 private:
  bool held() const { return cluster::job_from(options_.job).held; }

  bool prepare(std::string* reason) {
    fault_point("promised");
    if (auto why = why_stays(options_.pid, {.held = held()}, &facts_)) {
      *reason = *why;
      return false;
    }
    u64 magic = 0;
    if (!read_memory(options_.pid, kEngineHeadAddress, &magic, sizeof magic)) {
      if (errno == EPERM) {
        *reason = "it may not be looked into (kernel.yama.ptrace_scope?): start it with omctl run while homed runs";
        return false;
      }
      if (!inject_engine(options_.pid, reason)) return false;
    }
    if (!read_memory(options_.pid, kEngineHeadAddress, &head_, sizeof head_)) {  // it was there just now
      *reason = kAnotherProgram;
      return false;
    }
    if ((head_.magic & kEngineHeadMarkMask) != kEngineHeadMark) {
      *reason = "something else is mapped where the engine belongs";
      return false;
    }
    if (!wire::kSpoken.has(version_of(head_))) {
      *reason = fmt::format("it was started under another version of omig ({}, this is {}): it stays until it ends",
                            version_of(head_), wire::kVersion);
      return false;
    }
    const Mappings before = read_mappings(options_.pid, &files_, facts_);
    if (!before.refusal.empty()) {
      *reason = before.refusal;
      return false;
    }
    offered_ = files_.files();
    const MoveRequest request{.pid = options_.pid,
                              .home = options_.home_name,
                              .uid = owner_of(options_.pid),
                              .version = version_of(head_),
                              .moves = moves_so_far(),
                              .job = options_.job,
                              .platform = Platform::here(cpu_flags()),
                              .boot_id = boot_id()};
    if (!conversation_.open({options_.to, options_.node, options_.ticket}, request, files_, before.vmas,
                            preparations(options_.pid, before.vmas), reason))
      return false;
    // Its threads would find out as well, but stand still while they do.
    std::string error;
    for (int tries = 0; tries < 3; ++tries)
      if (connect_tcp({conversation_.address, conversation_.port}, kReach, &error)) return true;
    conversation_.refusal_code = cluster::code_of(cluster::UnfitFor::now);
    *reason = fmt::format("{}; between nodes all TCP ports must be open, not only homed's", error);
    return false;
  }

  u32 moves_so_far() const {
    Anchor anchor;
    return read_memory(options_.pid, kAnchorAddress, &anchor, sizeof anchor) && anchor.magic == kAnchorMagic
               ? anchor.moves
               : 0;
  }

  // A process that has just come home may still be in the engine's last instructions: it gets out of them by itself.
  bool freeze_and_capture(std::string* reason) {
    for (int attempt = 0; attempt < 50; ++attempt) {
      if (!process_.freeze(options_.pid, kFreezeLimit, reason)) return false;
      if (process_.capture(head_, reason)) return true;
      process_.release();
      if (*reason != kComingHome) return false;
      std::this_thread::sleep_for(std::chrono::milliseconds(2));
    }
    return false;
  }

  bool same_program(std::string* reason) const {
    EngineHead head{};
    if (read_memory(options_.pid, kEngineHeadAddress, &head, sizeof head) && memcmp(&head, &head_, sizeof head) == 0)
      return true;
    *reason = kAnotherProgram;
    return false;
  }

  // Where that does not work all its memory travels while it is frozen. Nothing: it cannot be stopped now. A thread
  // that did not stop in time still will, at the end of its call, and only our own end lets it go on then.
  std::optional<WriteTracker> track_writes(std::string* reason) {
    WriteTracker tracker;
    std::string ignored;
    if (conversation_.prepared().empty()) return tracker;
    if (!freeze_and_capture(reason)) return std::nullopt;
    const long fd = same_program(&ignored)
                        ? process_.inject(head_.home_gadget, SYS_userfaultfd, {O_CLOEXEC | abi::kUffdUserModeOnly})
                        : -1;
    if (fd >= 0) {
      tracker.userfaultfd = fd_of(options_.pid, static_cast<u64>(fd));
      process_.inject(head_.home_gadget, SYS_close, {static_cast<u64>(fd)});
      tracker.start(options_.pid, areas_of(conversation_.prepared()));
    }
    process_.release();
    return tracker;
  }

  bool leave(MoveReport* report) {
    std::string* reason = &report->reason;
    const auto started_at = Clock::now();
    std::optional<WriteTracker> tracker = track_writes(reason);
    fault_point("tracked");
    if (!tracker ||
        !conversation_.send_ahead(options_.pid, std::move(*tracker), options_.may_grow_bytes, reason, &statistics_))
      return false;
    report->ahead_ms = ms_since(started_at);
    report->ahead_bytes = statistics_.bytes;
    if (report->ahead_bytes > 0 && descriptor_facts(options_.pid).direct_io) conversation_.distrust_marks();
    fault_point("before-freeze");
    const auto frozen_at = Clock::now();
    if (!freeze_and_capture(reason)) return false;
    fault_point("frozen");
    if (auto why = why_stays(options_.pid, {.ignore_tracer = true, .held = held()}, &facts_)) {
      *reason = *why;
      return false;
    }
    if (!same_program(reason) || !map_engine_memory(reason) || !may_leave(reason) || !make_image(reason)) return false;
    if (!conversation_.ship(options_.pid, image_, read_from_process(options_.pid), reason, &statistics_)) return false;
    if (!write_engine_memory(reason)) return false;
    fault_point("before-divert");
    for (size_t i = 0; i < process_.threads().size(); ++i) {
      if (!process_.divert(i, head_.depart_entry, i, slot_address(static_cast<u32>(i)) + kSlotStackTop - 8)) {
        *reason = "it ended";
        return false;
      }
    }
    process_.release();
    fault_point("after-divert");
    // Whether it has left is the process' own to say, should the target's last word be lost.
    if (!conversation_.wait_committed(reason, [&] { return has_left().has_value(); })) {
      std::optional<bool> left;
      Patience patience(kLinksEnd);
      patience.until([&](milliseconds) {
        left = has_left();
        if (!left) std::this_thread::sleep_for(milliseconds(5));
        return left.has_value();
      });
      if (left == false) conversation_.call_off();
      if (left != true) return false;
    }
    report->freeze_ms = ms_since(frozen_at);
    return true;
  }

  // Nothing: its threads have not decided yet.
  std::optional<bool> has_left() const {
    Anchor anchor;
    const std::vector<pid_t> tasks = read_tasks(options_.pid);  // the first may have ended as soon as it was away
    const auto lives = std::ranges::find_if(tasks, [&](pid_t tid) { return !has_ended(options_.pid, tid); });
    if (lives == tasks.end() || !read_memory(*lives, kAnchorAddress, &anchor, sizeof anchor)) return false;
    const u32 phase = reinterpret_cast<const u32*>(anchor.engine_private)[kPrivatePhase];
    if (phase == kUndecided) return std::nullopt;
    return phase == kCommitted || anchor.where == Where::away;  // it commits first, and then says where it is
  }

  bool map_engine_memory(std::string* reason) {
    bool anchor_there = false;
    std::vector<bool> slot_there(process_.threads().size());
    for (const MapsLine& line : read_maps(options_.pid)) {
      if (line.start <= kAnchorAddress && line.end > kAnchorAddress) anchor_there = true;
      for (size_t i = 0; i < slot_there.size(); ++i) {
        const u64 at = slot_address(static_cast<u32>(i));
        if (line.start <= at && line.end > at) slot_there[i] = true;
      }
    }
    const auto map = [&](u64 at, u64 bytes) {
      const long got = process_.inject(
          head_.home_gadget, SYS_mmap,
          {at, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED_NOREPLACE, ~0ull, 0});
      if (got == static_cast<long>(at)) return true;
      *reason = fmt::format("cannot map {} bytes at {:x} in it: {}", bytes, at, strerror(static_cast<int>(-got)));
      return false;
    };
    if (!anchor_there && !map(kAnchorAddress, kPageSize)) return false;
    // Before they are mapped: should this move break, the next one knows whose they are, however many threads it finds.
    Anchor anchor;
    const bool left_once =
        read_memory(options_.pid, kAnchorAddress, &anchor, sizeof anchor) && anchor.magic == kAnchorMagic;
    if (!left_once) anchor = Anchor{};
    anchor.slots_used = std::max<u32>(anchor.slots_used, static_cast<u32>(slot_there.size()));
    if (!write_memory(options_.pid, kAnchorAddress, &anchor, sizeof anchor)) {
      *reason = "it ended";
      return false;
    }
    for (size_t i = 0; i < slot_there.size(); ++i) {
      if (!slot_there[i] && !map(slot_address(static_cast<u32>(i)), kSlotMapped)) return false;
    }
    return true;
  }

  bool make_image(std::string* reason) {
    Mappings now = read_mappings(options_.pid, &files_, facts_);
    if (!now.refusal.empty()) {
      *reason = now.refusal;
      return false;
    }
    const std::vector<bool> hold = files_.same_as(offered_);
    for (image::Vma& vma : now.vmas) {
      if (vma.file < 0 || hold[static_cast<size_t>(vma.file)]) continue;
      if (!last_attempt_ || (vma.flags & image::kSegment) != 0) {
        *reason = static_cast<size_t>(vma.file) < offered_.size() ? kChangedMeanwhile : kMappedMeanwhile;
        return false;
      }
      vma.kind = image::VmaKind::anonymous, vma.file = -1, vma.offset = 0;
      vma.flags |= image::kFileAtHome;
    }
    const auto mm = read_mm(options_.pid);
    if (!mm) {
      *reason = "it ended";
      return false;
    }
    image::Header& h = image_.header;
    h.mm = *mm;
    if (const long brk = process_.inject(head_.home_gadget, SYS_brk, {0}); brk > 0) h.mm.brk = static_cast<u64>(brk);
    std::array<i64, abi::kBarrierQuestions.size()> barriers{};
    for (size_t i = 0; i < barriers.size() && (i == 0 || barriers[0] < 0); ++i)
      barriers[i] = process_.inject(head_.home_gadget, SYS_membarrier, {abi::kBarrierQuestions[i], 0, 0});
    h.barriers = abi::registrations_from(barriers);
    const std::string auxv = read_file(fmt::format("/proc/{}/auxv", options_.pid), sizeof h.auxv);
    memcpy(h.auxv, auxv.data(), std::min(auxv.size(), sizeof h.auxv));
    h.auxv_bytes = static_cast<u32>(std::min(auxv.size(), sizeof h.auxv));
    rlimit stack{};
    prlimit(options_.pid, RLIMIT_STACK, nullptr, &stack);
    h.stack_limit_bytes = stack.rlim_cur;
    h.monotonic_ns = clock_ns(CLOCK_MONOTONIC);
    h.boottime_ns = clock_ns(CLOCK_BOOTTIME);
    h.pid = options_.pid;
    const auto ledger = image::read_ledger(options_.state_dir, options_.pid);
    h.account = open_account(options_.pid, options_.state_dir, ledger);
    const DescriptorFacts descriptors = descriptor_facts(options_.pid);
    h.ear_excluded = descriptors.signalfd_mask;
    // A device may have written into pages that it held before they were marked: the kernel notes no such write.
    if (descriptors.direct_io) conversation_.distrust_marks();
    for (const pid_t tid : process_.tids()) {
      for (const image::Pending& p : peek_pending(tid, tid, false)) image_.pending.push_back(p);
    }
    h.pending = static_cast<u32>(image_.pending.size());
    image_.vmas = std::move(now.vmas);
    h.advised = facts_.advised.empty() ? 0 : 1;
    image_.threads = process_.threads();
    for (image::Thread& t : image_.threads) t.shown = shown_at_home(options_.pid, t.tid, ledger);
    image_.files = files_.files();
    std::vector<FileIdentity> segments;
    for (const image::File& f : image_.files) {
      if (f.segment != image::File::Segment::no)
        segments.push_back({f.home_device, f.home_inode, name_of_file(f.path)});
    }
    if (!segments.empty()) image_.segment_fds = descriptors_of(options_.pid, segments);
    h.segment_fds = static_cast<u32>(image_.segment_fds.size());
    h.vmas = static_cast<u32>(image_.vmas.size());
    h.threads = static_cast<u32>(image_.threads.size());
    return true;
  }

  // Timers that count the process' CPU time or name a thread would count the deputy's. Its anchor page serves as a
  // buffer.
  bool may_leave(std::string* reason) {
    constexpr u64 kGetMdwe = 66;  // PR_GET_MDWE: EINVAL before Linux 6.3
    if (process_.inject(head_.home_gadget, SYS_prctl, {kGetMdwe, 0, 0, 0, 0}) > 0) {
      *reason = "it lets no memory become executable (PR_SET_MDWE)";
      return false;
    }
    for (const u64 which : {ITIMER_VIRTUAL, ITIMER_PROF}) {
      u64 timer[4] = {};
      const u64 buffer = kAnchorAddress + sizeof(Anchor);
      static_assert(sizeof(Anchor) + sizeof timer <= kPageSize);
      if (process_.inject(head_.home_gadget, SYS_getitimer, {which, buffer}) != 0 ||
          !read_memory(options_.pid, buffer, timer, sizeof timer))
        continue;
      if (timer[2] != 0 || timer[3] != 0) {
        *reason = "a timer of CPU time is armed (setitimer)";
        return false;
      }
    }
    const std::string timers = read_file(fmt::format("/proc/{}/timers", options_.pid));
    if (timers.find("/tid.") != std::string::npos) {
      *reason = "a timer is directed at one thread (timer_create)";
      return false;
    }
    if (timers.find("ClockID: -") != std::string::npos) {
      *reason = "a timer of CPU time exists (timer_create)";
      return false;
    }
    return true;
  }

  // Anchor and slots, so that the diverted threads know where to go and what to come back to.
  bool write_engine_memory(std::string* reason) {
    Anchor anchor;
    Anchor old;
    if (read_memory(options_.pid, kAnchorAddress, &old, sizeof old) && old.magic == kAnchorMagic) {
      anchor.moves = old.moves;
      anchor.slots_used = old.slots_used;
      memcpy(anchor.came_home_for, old.came_home_for, sizeof anchor.came_home_for);
    }
    const auto& threads = process_.threads();
    anchor.where =
        Where::home;  // until the engine says otherwise: if we die before the threads are diverted, it never left
    anchor.slots_used = std::max<u32>(anchor.slots_used, static_cast<u32>(threads.size()));
    options_.node.copy(anchor.node, sizeof anchor.node - 1);
    memcpy(anchor.host_address, conversation_.address.data(), 4);
    anchor.host_port = conversation_.port;
    anchor.patience_s = options_.patience_s;
    anchor.multipath = options_.multipath ? 1 : 0;
    memcpy(anchor.token, conversation_.token.data(), sizeof anchor.token);
    u32* words = reinterpret_cast<u32*>(anchor.engine_private);
    words[kPrivatePhase] = kUndecided;
    words[kPrivateLeaderSlot] = 0;
    memcpy(words + kPrivateExcluded, &image_.header.ear_excluded, sizeof(u64));
    words[kPrivateThreads] = static_cast<u32>(threads.size());
    bool ok = write_memory(options_.pid, kAnchorAddress, &anchor, sizeof anchor);
    for (u32 i = 0; ok && i < threads.size(); ++i) {
      SlotBlock block{};
      image::Thread t = threads[i];
      Rest rest{};
      wait_for_the_rest(&t, monotonic_ns(), slot_address(i) + kSlotRest, &rest);
      block.tid = t.tid;
      block.in_use = 1;
      block.rseq = t.rseq;
      block.rseq_bytes = t.rseq_bytes;
      block.rseq_signature = t.rseq_signature;
      block.robust_list = t.robust_list;
      block.robust_bytes = t.robust_bytes;
      block.cut_short = t.cut_short;
      block.done_bytes = t.done_bytes;
      block.link_fd = -1;
      block.slot = i;
      const std::vector<u8> frame = make_signal_frame(t, slot_address(i) + kSlotFrame);
      ok = frame.size() <= kFrameMaxBytes && write_memory(options_.pid, slot_address(i), &block, sizeof block) &&
           write_memory(options_.pid, slot_address(i) + kSlotRest, &rest, sizeof rest) &&
           write_memory(options_.pid, slot_address(i) + kSlotFrame, frame.data(), frame.size());
    }
    if (!ok) *reason = "cannot write the engine's memory in it";
    return ok;
  }

  const DepartOptions& options_;
  const bool last_attempt_;
  FileCatalogue files_;
  MemoryFacts facts_;
  std::vector<image::File> offered_;
  EngineHead head_{};
  MoveConversation conversation_;
  FrozenProcess process_;
  image::Image image_;
  PageStatistics statistics_;
};

}  // namespace

// A file that is mapped between the offer and the freeze (a program that is just starting) is offered in the next
// attempt. One that maps files all the time has the last one's bytes shipped as anonymous memory, and so have soon
// those that somebody writes to all the time.
MoveReport depart(const DepartOptions& options) {
  bool changed = false;
  for (u32 attempt = 1;; ++attempt) {
    MoveReport report = Departure(options, changed || attempt == kMoveAttempts).run();
    changed |= report.reason == kChangedMeanwhile;
    if (report.ok || (report.reason != kMappedMeanwhile && report.reason != kChangedMeanwhile)) return report;
    fmt::print(stderr, "omig-host: the move of {} to {} begins anew ({})\n", options.pid, options.node, report.reason);
  }
}

}  // namespace omig::host
