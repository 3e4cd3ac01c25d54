// SPDX-License-Identifier: Apache-2.0
// Moves of a guest: home, and on to another node.
//
// Both freeze the guest, silence the ear (signals stay pending at home meanwhile), capture everything, and keep the
// guest frozen until the other side has all of it. Only then the last word is said: `go` to the deputies, or theirs
// that they listen to another host now. Before it any failure thaws the guest where it is.
#include <errno.h>
#include <fmt/format.h>
#include <linux/prctl.h>
#include <poll.h>
#include <sys/mman.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#include <algorithm>
#include <cstring>
#include <sstream>

#include "homed/host/fault.h"
#include "homed/host/memory/restore.h"
#include "homed/host/migrate/homecoming.h"
#include "homed/host/ptrace/freeze.h"
#include "homed/host/ptrace/proc.h"
#include "homed/host/visit.h"
#include "lib/abi/membarrier.h"
#include "lib/base/clocks.h"
#include "lib/base/patience.h"
#include "lib/image/layout.h"
#include "lib/image/sigframe.h"

namespace omig::host {
namespace {

std::vector<image::Pending> decoded(std::vector<image::Pending> list) {
  siginfo_t info;
  std::erase_if(list, [&](const image::Pending& pending) {
    memcpy(&info, pending.siginfo, sizeof info);
    return is_ours(info);
  });
  for (image::Pending& pending : list) {
    memcpy(&info, pending.siginfo, sizeof info);
    decode_siginfo(&info);
    memcpy(pending.siginfo, &info, sizeof info);
  }
  return list;
}

}  // namespace

// Before a freeze: no more signals come from home, and those that are here find their handlers, so that they stay ahead
// of the ones that now wait at home. Bounded: a signal that no thread takes travels as pending.
bool Visit::silence(Guest& guest) {
  {
    const std::lock_guard lock(mutex_);
    guest.silenced = true;
  }
  if (!exclude(guest, ~0ull, kQuick)) return false;
  Patience patience(std::chrono::milliseconds(20));
  patience.until([&](milliseconds) {
    bool waiting = false;
    {
      const std::lock_guard lock(mutex_);
      for (auto& [tid, t] : guest.threads) {
        const auto masks = read_masks(t->status.get());
        // Real-time signals keep their order among each other: those of a handler that runs just now are waited for,
        // too.
        constexpr u64 kRealTime = ~0ull << 33;
        waiting = waiting || (masks && ((masks->pending | masks->shared_pending) & (~masks->blocked | kRealTime)) != 0);
      }
    }
    if (waiting) std::this_thread::sleep_for(std::chrono::microseconds(200));
    return !waiting;
  });
  return true;
}

// Signals that waited for single threads at home travelled with the image; the deputies' own copies go.
void Visit::take_pending_from_home(const std::vector<image::Pending>& pending) {
  Guest& guest = *guests_.begin()->second;
  for (const image::Pending& p : pending) {
    i32 signal = 0;
    memcpy(&signal, p.siginfo, sizeof signal);
    const u64 input[3] = {1ull << (signal - 1), 0, 0};  // mask, and a time-out of nothing
    const wire::Reloc relocs[] = {{0, 0}, {2, 8}};
    for (const auto& t : threads_of(guest)) {
      if (t->home_tid == p.tid)
        home_call(*t, SYS_rt_sigtimedwait, {0, 0, 0, 8}, {reinterpret_cast<const u8*>(input), sizeof input}, relocs);
    }
  }
}

// On the tracer thread, everything frozen. What only the threads themselves can tell is asked by injected calls;
// afterwards each has its normalised registers back and could go on.
bool Visit::capture_guest(Guest& guest, std::vector<std::shared_ptr<GuestThread>> threads, image::Image* image,
                          std::string* reason) {
  if (threads.empty()) {
    *reason = "it ended";
    return false;
  }
  const pid_t lead = guest.lead;
  std::sort(threads.begin(), threads.end(),
            [&](const auto& a, const auto& b) { return (a->tid == lead) > (b->tid == lead); });
  for (const auto& t : threads) step_out_of_vdso(t->tid, {guest.header.auxv, guest.header.auxv_bytes});
  image->header = guest.header;
  image->header.actions_known = 1;
  image->header.ear_excluded = guest.ear_excluded;
  image->header.monotonic_ns = clock_ns(CLOCK_MONOTONIC) + options_.monotonic_offset_ns;
  image->header.boottime_ns = clock_ns(CLOCK_BOOTTIME) + options_.boottime_offset_ns;
  for (const auto& t : threads) {
    image::Thread thread;
    for (const image::Pending& p : decoded(peek_pending(t->tid, t->home_tid, false))) image->pending.push_back(p);
    if (!capture_thread(t->tid, &thread)) {
      *reason = "it ended";
      return false;
    }
    thread.tid = t->home_tid;
    if (t->fatal.si_signo != 0) {  // also where it blocks the signal: the kernel has forced it
      image::Pending& fatal = image->pending.emplace_back();
      fatal.tid = t->home_tid;
      memcpy(fatal.siginfo, &t->fatal, sizeof fatal.siginfo);
      thread.sigmask &= ~(1ull << (t->fatal.si_signo - 1));
    }
    const user_regs_struct& stop = thread.regs;
    note_wait_here(*t, stop);
    const u64 args[6] = {stop.rdi, stop.rsi, stop.rdx, stop.r10, stop.r8, stop.r9};
    // The kernel's code tells of its own calls; for those that home executes, and those not issued again yet, we know.
    // One that has ended, or whose handler is about to run, is over: its number still stands there.
    const bool interrupted = static_cast<long>(stop.rax) <= -512 && static_cast<long>(stop.rax) >= -516;
    const bool ours = static_cast<long>(stop.orig_rax) < 0
                          ? stop.rip == t->reissue_rip
                          : interrupted && syscalls::notified(static_cast<u32>(stop.orig_rax), args);
    if (t->cut.local && stop.rip != t->reissue_rip) t->cut = {};
    normalise_restart(t->tid, &thread, false);
    if (ours) thread.cut_short = t->cut.how, thread.done_bytes = t->cut.done_bytes;
    t->will_reissue({thread.cut_short, thread.done_bytes}, thread.regs);  // should it stay here after all
    if (t->sleep_deadline_ns != 0) {
      thread.sleep_deadline_ns = t->sleep_deadline_ns + static_cast<u64>(options_.monotonic_offset_ns);
    }
    thread.restart_at_home = t->restart_at_home ? 1 : 0;
    const image::CpuTime used = thread_cpu(guest.pid, t->tid);
    thread.shown = t->cpu.shown(used);
    thread.unrecorded = t->cpu.unrecorded(used);
    std::vector<BatchOp> ops = {op(SYS_prctl, 40 /* PR_GET_TID_ADDRESS */, kWorkData),
                                op(SYS_sigaltstack, 0, kWorkData + 16)};
    const bool leader = t == threads.front();
    if (leader) {
      for (u64 signal = 1; signal <= 64; ++signal) {
        ops.push_back(op(SYS_rt_sigaction, signal, 0, kWorkData + 0x1000 + signal * sizeof(wire::KernelSigaction), 8, 0,
                         0, true));
      }
      for (const u32 question : abi::kBarrierQuestions)
        ops.push_back(op(SYS_membarrier, question, 0, 0, 0, 0, 0, true));
      ops.push_back(op(SYS_brk, 0));
    }
    const CutCall cut = t->cut;  // one of these calls is notified, and so would be taken for the next of the program's
    hand_over();
    const long result = run_batch(t->tid, head_, ops);
    {
      const std::lock_guard lock(mutex_);
      t->cut = cut;
    }
    struct {
      u64 clear_tid;
      u64 pad;
      u64 sp;
      i32 flags;
      i32 pad2;
      u64 bytes;
    } data{};
    const bool read = read_memory(t->tid, kWorkData, &data, sizeof data);
    if (leader) {
      read_memory(t->tid, kWorkData + 0x1000 + sizeof(wire::KernelSigaction), image->header.actions,
                  sizeof image->header.actions);
      std::array<i64, abi::kBarrierQuestions.size()> answers;
      std::ranges::transform(std::span(ops).last(answers.size() + 1).first(answers.size()), answers.begin(),
                             &BatchOp::ret);
      image->header.barriers = abi::registrations_from(answers);
      image->header.mm.brk = static_cast<u64>(ops.back().ret);
    }
    thread.clear_child_tid = data.clear_tid;
    thread.altstack_sp = data.sp;
    thread.altstack_flags = data.flags;
    thread.altstack_bytes = data.bytes;
    if (result < 0 || !read || !set_registers(t->tid, thread.regs) || !set_mask(t->tid, thread.sigmask)) {
      *reason = fmt::format("cannot read its thread {}: {}", t->home_tid, strerror(static_cast<int>(-result)));
      return false;
    }
    image->threads.push_back(thread);
  }
  // The process' own come last, as the kernel takes them: at home both kinds may end in one queue.
  for (const image::Pending& p : decoded(peek_pending(lead, 0, true))) image->pending.push_back(p);
  ignore_sigtrap_again(lead, head_, image->header.actions[SIGTRAP - 1]);
  set_registers(lead, image->threads.front().regs);
  set_mask(lead, image->threads.front().sigmask);
  const image::CpuTime used = process_cpu(guest.pid);
  image->header.account.shown = guest.cpu.shown(used);
  image->header.account.unrecorded = guest.cpu.unrecorded(used);
  const std::lock_guard files_lock(guest.files_mutex);
  MemoryFacts facts;
  if (image->header.advised != 0) facts.advised = advised_ranges(lead);
  Mappings now = read_mappings(lead, &guest.files, facts);
  if (now.refusal) {
    *reason = now.refusal->message;
    return false;
  }
  image->vmas = std::move(now.vmas);
  image->home_vmas = guest.home_vmas;
  image->files = guest.files.files();
  image->pins = guest.pins;
  image->segment_fds.assign(guest.segment_fds.begin(), guest.segment_fds.end());
  image->header.segment_fds = static_cast<u32>(image->segment_fds.size());
  image->header.pins = static_cast<u32>(image->pins.size());
  image->header.vmas = static_cast<u32>(image->vmas.size());
  image->header.home_vmas = static_cast<u32>(image->home_vmas.size());
  image->header.threads = static_cast<u32>(image->threads.size());
  image->header.pending = static_cast<u32>(image->pending.size());
  return true;
}

std::optional<Visit::Halted> Visit::halt(Guest& guest, image::Image* image, std::string* reason) {
  const u64 excluded = guest.ear_excluded;
  const bool ended = [&] {
    const std::lock_guard lock(mutex_);
    return guest.ending;
  }();
  if (ended) {
    *reason = "it has ended";
    return std::nullopt;
  }
  bool frozen = false, captured = false;
  if (silence(guest)) {
    on_tracer([&] { frozen = freeze(guest, reason); });
  } else {
    const std::lock_guard lock(mutex_);
    *reason = guest.ending ? "it has ended" : guest.homes_stop ? kStopped : "the link to its home broke";
  }
  Halted halted{excluded};
  if (frozen) {
    on_tracer([&] {
      halted.threads = threads_of(guest);
      captured = capture_guest(guest, halted.threads, image, reason);
    });
  }
  if (captured) return halted;
  if (frozen)
    go_on_here(guest, excluded);
  else
    end_silence(guest, excluded);
  return std::nullopt;
}

void Visit::end_silence(Guest& guest, u64 excluded) {
  {
    const std::lock_guard lock(mutex_);
    guest.silenced = false;
  }
  exclude(guest, excluded, kQuick);
}

// It lives elsewhere now.
void Visit::end_here(Guest& guest) {
  on_tracer([&] {
    const std::lock_guard lock(mutex_);
    guest.ending = guest.parted = true;
    if (!guest.over) kill(guest.pid, SIGKILL);  // else its number may be another's
  });
}

void Visit::go_on_here(Guest& guest, u64 excluded) {
  end_silence(guest, excluded);
  on_tracer([&] { unfreeze(guest); });
}

void Visit::keep_or_discard_home_memory(bool complete) {
  Guest& guest = *guests_.begin()->second;
  if (protection_of(guest) == std::chrono::seconds(0) || !too_large_for_home(guest).empty())
    return discard_home_memory(guest);
  guest.home_dirty = true;
  note_writes(guest);
  if (complete) declare_image(*guest.threads.at(guest.pid), guest.header.actions[wire::kAbortSignal - 1]);
}

// One call per run of neighbouring mappings, all sent before the first answer is read.
void Visit::discard_home_memory(Guest& guest) {
  GuestThread& t = *guest.threads.at(guest.pid);
  const u64 keep_from = page_down(guest.header.mm.arg_start);  // ps at home still shows the command line
  std::vector<std::pair<u64, u64>> runs;
  for (const image::Vma& v : guest.home_vmas) {
    if ((v.kind != image::VmaKind::anonymous && v.kind != image::VmaKind::file) ||
        (v.flags & (image::kSharedReadOnly | image::kSegment)) != 0)
      continue;
    const u64 end = v.start <= keep_from && keep_from < v.end ? keep_from : v.end;
    if (!runs.empty() && runs.back().second == v.start) {
      runs.back().second = end;
    } else {
      runs.push_back({v.start, end});
    }
  }
  // Giving back much takes long (200 ms a GiB), and the program need not wait for that: whoever uses this link does. A
  // child that another thread forks meanwhile has some of it.
  const bool unanswered = rss_bytes(guest.pid) >= 32u << 20;
  guest.home_dirty = unanswered;
  std::vector<u64> seqs;
  for (const auto& [start, end] : runs) {
    const u64 args[6] = {start, end - start, MADV_DONTNEED, 0, 0, 0};
    syscalls::Prepared call;
    syscalls::build_call(SYS_madvise, args, {}, {}, {}, 0, &call);
    call.frame().seq = ++t.seq;
    u8* body = call.message.data() + sizeof(wire::Frame);
    wire::Call described;
    memcpy(&described, body, sizeof described);
    if (unanswered) described.flags |= wire::kCallUnanswered;
    memcpy(body, &described, sizeof described);
    seqs.push_back(t.seq);
    if (!t.link.send(call.message.data(), call.message.size())) break;
  }
  for (const u64 seq : seqs) {
    wire::Reply reply;
    std::vector<u8> ignored;
    if (unanswered || !receive_reply(t.link, seq, &reply, &ignored)) return;
  }
}

// Else home's kernel would kill something for its memory. What cannot be asked counts as room; a protected guest has
// its memory there already.
bool Visit::has_room_at_home(GuestThread& any, std::string* reason) {
  const Guest& guest = *any.guest;
  constexpr u64 kLittle = 64u << 20;
  const u64 needed = rss_bytes(guest.lead);
  const bool is_there = protection_of(guest).count() != 0 && too_large_for_home(guest).empty();
  if (needed < kLittle || is_there || !guest.segments.empty()) return true;  // who shares memory may be awaited
  std::istringstream lines(read_home_file(any, "/proc/meminfo"));
  u64 free_kb = 0;
  for (std::string name, unit; lines >> name;) {
    u64 kb = 0;
    lines >> kb;
    std::getline(lines, unit);
    if (name == "MemAvailable:" || name == "SwapFree:") free_kb += kb;
  }
  if (free_kb == 0 || needed >> 10 < free_kb) return true;
  *reason = fmt::format("it has {} MiB, and its home only {} MiB free", needed >> 20, free_kb >> 10);
  return false;
}

// Two machines' clocks do not run equally fast, and CLOCK_MONOTONIC must not go back: home's is waited for.
void Visit::await_homes_clock(GuestThread& any) {
  constexpr i64 kMost_ns = 1'000'000'000;
  const wire::Reloc reloc{1, 0};
  const wire::Out out{0, sizeof(timespec), 0, 0, ~0u};
  std::vector<u8> output;
  timespec home{};
  if (home_call(any, SYS_clock_gettime, {CLOCK_MONOTONIC, 0}, {}, {&reloc, 1}, {&out, 1}, &output) != 0 ||
      output.size() != sizeof home)
    return;
  memcpy(&home, output.data(), sizeof home);
  const i64 here_ns = clock_ns(CLOCK_MONOTONIC) + options_.monotonic_offset_ns;
  const i64 early_ns = std::clamp<i64>(here_ns - (home.tv_sec * 1'000'000'000 + home.tv_nsec), 0, kMost_ns);
  std::this_thread::sleep_for(std::chrono::nanoseconds(early_ns));
}

MoveReport Visit::go_home(std::shared_ptr<Guest> guest, const std::string& by_itself_for) {
  const std::lock_guard moving(moves_mutex_);
  const auto start = SteadyClock::now();
  MoveReport report;
  image::Image image;
  PageStatistics statistics;
  const std::optional<Halted> halted = halt(*guest, &image, &report.reason);
  if (!halted) return report;
  if (by_itself_for.empty() && !has_room_at_home(*halted->threads.front(), &report.reason)) {
    go_on_here(*guest, halted->excluded);
    return report;
  }
  fault_point("home-captured");
  Homecoming homecoming(*this, *guest, *halted, image);
  bool ready = homecoming.prepare(&report.reason, &statistics);
  if (ready && options_.monotonic_offset_ns != 0) await_homes_clock(*halted->threads.front());
  ready = ready && homecoming.settle(by_itself_for, &report.reason);
  fault_point("home-prepared");
  if (!ready) {
    go_on_here(*guest, halted->excluded);
    return report;
  }
  {
    const std::lock_guard lock(mutex_);
    guest->coming_home = true;
  }
  homecoming.go(by_itself_for);
  end_here(*guest);
  report.ok = true;
  report.freeze_ms = report.total_ms = ms_since(start);
  report.bytes = statistics.bytes;
  return report;
}

// What was mapped after the target was told of the files up to `offered` travels as memory: home need not keep it.
void Visit::drop_pins(GuestThread& any, i32 offered) {
  std::erase_if(any.guest->pins, [&](const image::Pin& p) {
    const bool dropped = p.file >= offered;
    if (dropped && p.aside()) home_call(any, SYS_munmap, {p.address, p.bytes});
    return dropped;
  });
}

MoveReport Visit::go_on(std::shared_ptr<Guest> guest, const MoveTarget& to) {
  struct Source final : MoveSource {
    Source(Visit& visit, Guest& moved) : v(visit), guest(moved), offered(visit.options_.state_dir) {}
    pid_t pid() const override { return guest.lead; }
    Expected<Offer> offer() override {
      Mappings before;
      {
        const std::lock_guard files_lock(guest.files_mutex);
        before = read_mappings(guest.lead, &guest.files);
        for (const image::File& file : guest.files.files()) offered.adopt(file, std::nullopt);
      }
      if (before.refusal) return failure(*before.refusal);
      const std::lock_guard lock(v.mutex_);
      const MoveRequest request{.pid = guest.home_pid,
                                .home = v.options_.home_name,
                                .uid = guest.home_uid,
                                .version = v.options_.version,
                                .moves = v.options_.moves,
                                .job = guest.job,
                                .platform = Platform::here(v.options_.cpu_flags),
                                .boot_id = v.options_.monotonic_offset_ns == 0 ? boot_id() : "",
                                .ahead = {v.options_.monotonic_offset_ns, v.options_.boottime_offset_ns}};
      return Offer{request, &offered, std::move(before.vmas)};
    }
    Expected<WriteTracker> track_writes(std::span<const Preparation>) override { return WriteTracker(); }
    Expected<Snapshot> freeze() override {
      Snapshot snapshot{.segments = read_from(guest.segments)};
      image::Image& image = snapshot.image;
      std::string reason;
      halted = v.halt(guest, &image, &reason);
      if (!halted) return failure(reason);
      for (image::Vma& vma : image.vmas) {
        const auto i = static_cast<size_t>(vma.file);
        if (vma.file < 0) continue;
        const bool segment = (vma.flags & image::kSegment) != 0;
        if (i >= offered.files().size() || (!segment && offered.files()[i].size_bytes < image.files[i].size_bytes))
          vma.kind = image::VmaKind::anonymous, vma.file = -1, vma.offset = 0;
      }
      v.drop_pins(*halted->threads.front(), static_cast<i32>(offered.files().size()));
      image.pins = guest.pins;
      image.header.pins = static_cast<u32>(image.pins.size());
      leader = image.threads.front().tid;
      fault_point("relay-captured");
      return snapshot;
    }
    Expected<> redirect(const Route& route) override {
      expect_ends(true);
      std::map<GuestThread*, u64> seqs;
      for (const auto& t : halted->threads) {
        wire::Relink relink;
        relink.port = route.at.port;
        relink.leader = t->home_tid == leader ? 1 : 0;
        memcpy(relink.address, route.at.address.data(), 4);
        memcpy(relink.token, route.token.data(), sizeof relink.token);
        route.node.copy(relink.node, sizeof relink.node - 1);
        const u64 seq = seqs[t.get()] = ++t->seq;
        send_frame(t->link, wire::Type::relink, seq, &relink, sizeof relink);
      }
      Expected<> moved;
      for (auto& [t, seq] : seqs) {
        wire::Reply reply;
        std::vector<u8> ignored;
        if (receive_reply(t->link, seq, &reply, &ignored))  // it stays: the new host did not say `running`
          moved = failure(fmt::format("{} did not take over: {}", route.node, strerror(static_cast<int>(-reply.ret))));
      }
      return moved;
    }
    std::optional<bool> has_left() override { return true; }  // redirect() has waited for the decision.
    void resume() override {
      expect_ends(false);
      v.go_on_here(guest, halted->excluded);
    }
    void finish() override { v.end_here(guest); }
    void expect_ends(bool of_its_links) {
      const std::lock_guard lock(v.mutex_);
      guest.coming_home = of_its_links;
    }

    Visit& v;
    Guest& guest;
    FileCatalogue offered;  // of its own: workers use the guest's meanwhile
    std::optional<Halted> halted;
    i32 leader = 0;
  };
  const std::lock_guard moving(moves_mutex_);
  Source source(*this, *guest);
  RemoteDestination destination(to, {});
  const Expected<MoveFigures> moved = run_move(source, destination);
  return moved ? MoveReport{*moved, true} : MoveReport{{}, false, moved.error().message, moved.error().code};
}

// A call that cannot be served away: the process goes home and executes it there. `notification` 0: its thread is
// already stopped before the call.
void Visit::request_home(const std::shared_ptr<GuestThread>& t, u64 notification, std::string reason) {
  std::shared_ptr<Guest> guest = find_guest(t->guest->home_pid);
  if (!guest) return;
  fmt::print(stderr, "omig-host: {} goes home: {}\n", guest->home_pid, reason);
  start_thread([this, t, guest, notification, reason = std::move(reason)] {
    bool first = false;
    {
      const std::lock_guard lock(mutex_);
      first = !guest->freezing;
      t->in_call = true;  // until the freeze is under way the caller's call is in flight
      t->abortable = false;
      if (first) guest->freezing = true;
    }
    if (notification != 0) interrupted(t, notification, false);
    if (!first) return;  // somebody else is taking it home or on; the call is issued again where it wakes up
    const MoveReport report = go_home(guest, reason);
    if (report.ok) return;
    fmt::print(stderr, "omig-host: {} could not go home: {}\n", guest->home_pid, report.reason);
    std::this_thread::sleep_for(std::chrono::milliseconds(10));  // a pause before it tries its call again
    const std::lock_guard moving(moves_mutex_);  // another move may have begun: what that has frozen is not ours
    on_tracer([&] { unfreeze(*guest); });
  });
}

// It must not stay, whatever its threads are doing just now.
void Visit::bring_home(const std::shared_ptr<Guest>& guest, std::string reason) {
  fmt::print(stderr, "omig-host: {} goes home: {}\n", guest->home_pid, reason);
  start_thread([this, guest, reason = std::move(reason)] {
    const auto over = [&] {
      const std::lock_guard lock(mutex_);
      return guest->ending || guest->ear_over;
    };
    while (!over() && !go_home(guest, reason).ok) std::this_thread::sleep_for(std::chrono::milliseconds(50));
  });
}

}  // namespace omig::host
