// SPDX-License-Identifier: Apache-2.0
// Reading a frozen guest into an image. What only its threads can tell is asked by injected calls.
#include <fmt/format.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/time.h>

#include "homed/host/memory/restore.h"
#include "homed/host/memory/source.h"
#include "homed/host/migrate/guest_source.h"
#include "homed/host/net/descriptor_room.h"
#include "homed/host/platform/adaptation.h"
#include "homed/host/sandbox/listener.h"
#include "homed/host/signal/local_waits.h"
#include "homed/host/signal/siginfo.h"
#include "homed/host/signal/signal_relay.h"
#include "homed/host/stops/traps.h"
#include "lib/abi/membarrier.h"
#include "lib/base/clocks.h"

namespace omig::host {
namespace {

constexpr u64 kActionsAt = kWorkData + 0x1000;

// Injected calls write this at kWorkData.
struct ThreadAnswers {
  u64 clear_child_tid = 0;
  stack_t altstack{};
};

void add_pending(image::Image* image, std::vector<image::Pending> list) {
  for (image::Pending& pending : list) {
    siginfo_t info{};
    std::memcpy(&info, pending.siginfo, sizeof info);
    if (is_internal(info)) continue;
    decode_siginfo(&info);
    std::memcpy(pending.siginfo, &info, sizeof info);
    image->pending.push_back(pending);
  }
}

// The kernel's result tells of its own calls. Of those that home executes, and those not issued again yet, we know. One
// that has ended, or whose handler is about to run, is over, although its number still stands in the registers.
void normalise_call(GuestThread& thread, image::Thread* captured) {
  RestartState& restart = thread.restart;
  if (!restart.at_home) enter_prepared_restart(thread.tid, &captured->regs);
  const user_regs_struct stop = captured->regs;
  note_local_wait(thread, stop);
  const long result = static_cast<long>(stop.rax);
  const bool is_ours = static_cast<long>(stop.orig_rax) < 0 ? stop.rip == restart.reissue_rip
                                                            : result <= kRestartSys && result >= kRestartBlock &&
                                                                  thread.is_notified(stop.orig_rax, stop);
  if (restart.cut.local && stop.rip != restart.reissue_rip) restart.cut = {};
  normalise_restart(thread.tid, captured, false);
  if (is_ours) {
    captured->cut_short = restart.cut.how;
    captured->done_bytes = restart.cut.done_bytes;
  }
  thread.will_reissue({captured->cut_short, captured->done_bytes}, captured->regs);  // It may stay here after all.
  if (const u64 deadline = restart.wait_deadline_ns; deadline != 0)
    captured->sleep_deadline_ns = deadline + static_cast<u64>(thread.guest->context.facts.monotonic_offset_ns);
  captured->restart_at_home = restart.at_home ? 1 : 0;
}

// Returns 0 or -errno.
long ask(GuestThread& thread, const EngineHead& engine, std::vector<BatchOp>& calls) {
  const CutCall cut = thread.restart.cut;  // Some of these calls are trapped, and look like the program's next one.
  thread.hand_over();
  const long result = run_batch(thread.tid, engine, calls);
  thread.take_over();
  thread.restart.cut = cut;
  return result;
}

long ask_about_thread(GuestThread& thread, const EngineHead& engine, image::Thread* captured) {
  std::vector<BatchOp> calls = {op(SYS_prctl, PR_GET_TID_ADDRESS, kWorkData),
                                op(SYS_sigaltstack, 0, kWorkData + offsetof(ThreadAnswers, altstack))};
  const long result = ask(thread, engine, calls);
  ThreadAnswers answers;
  if (result < 0 || !read_memory(thread.tid, kWorkData, &answers, sizeof answers)) return result < 0 ? result : -ESRCH;
  captured->clear_child_tid = answers.clear_child_tid;
  captured->altstack_sp = reinterpret_cast<u64>(answers.altstack.ss_sp);
  captured->altstack_flags = answers.altstack.ss_flags;
  captured->altstack_bytes = answers.altstack.ss_size;
  return 0;
}

// This must be the first batch of a capture, because the end of a batch resets an ignored SIGTRAP.
long ask_about_process(GuestThread& lead, const EngineHead& engine, image::Header* header) {
  std::vector<BatchOp> calls = {op(SYS_brk, 0)};
  for (const u32 question : abi::kBarrierQuestions) calls.push_back(op(SYS_membarrier, question, 0, 0, 0, 0, 0, true));
  for (u64 i = 0; i < std::size(header->actions); ++i)
    calls.push_back(op(SYS_rt_sigaction, i + 1, 0, kActionsAt + i * sizeof(wire::KernelSigaction), 8, 0, 0, true));
  const long result = ask(lead, engine, calls);
  if (result < 0 || !read_memory(lead.tid, kActionsAt, header->actions, sizeof header->actions))
    return result < 0 ? result : -ESRCH;
  header->mm.brk = static_cast<u64>(calls.front().ret);
  std::array<i64, abi::kBarrierQuestions.size()> answers{};
  std::ranges::transform(std::span(calls).subspan(1, answers.size()), answers.begin(), &BatchOp::ret);
  header->barriers = abi::registrations_from(answers, (lead.guest->barriers & abi::kRegisterGlobal) != 0);
  return 0;
}

long ask_about_profiling(GuestThread& lead, const EngineHead& engine, image::ProfilingTimers* timers) {
  std::vector<BatchOp> calls = {op(SYS_getitimer, ITIMER_VIRTUAL, kWorkData),
                                op(SYS_getitimer, ITIMER_PROF, kWorkData + sizeof(itimerval))};
  const long result = ask(lead, engine, calls);
  return result < 0 || read_memory(lead.tid, kWorkData, timers, sizeof *timers) ? result : -ESRCH;
}

Expected<> add_thread(GuestThread& thread, const EngineHead& engine, image::Image* image) {
  const bool is_lead = image->threads.empty();
  image::Thread& captured = image->threads.emplace_back();
  add_pending(image, peek_pending(thread.tid, thread.home_tid.value, false));
  thread.guest->signals->queue().capture(thread.home_tid, &image->pending);
  if (!capture_thread(thread.tid, &captured)) return guest_ended();
  captured.tid = thread.home_tid.value;
  if (const siginfo_t& fatal = thread.trace.fatal; fatal.si_signo != 0) {
    image::Pending& pending = image->pending.emplace_back();
    pending.tid = captured.tid;
    std::memcpy(pending.siginfo, &fatal, sizeof pending.siginfo);
    captured.sigmask &= ~signal_bit(fatal.si_signo);  // The kernel has forced it even if it was blocked.
  }
  normalise_call(thread, &captured);
  const image::CpuTime used = thread_cpu(thread.guest->pid, thread.tid);
  captured.shown = thread.cpu.shown(used);
  captured.unrecorded = thread.cpu.unrecorded(used);
  long result = is_lead ? ask_about_process(thread, engine, &image->header) : 0;
  if (result == 0 && is_lead && thread.guest->timers.may_profile())
    result = ask_about_profiling(thread, engine, &image->extras.profiling);
  if (result == 0) result = ask_about_thread(thread, engine, &captured);
  const bool restored = set_registers(thread.tid, captured.regs) && set_mask(thread.tid, captured.sigmask);
  if (result == 0 && restored) return {};
  return failure(fmt::format("cannot read its thread {}: {}", captured.tid,
                             std::strerror(result != 0 ? static_cast<int>(-result) : errno)));
}

// A sleep that has run out during the move could otherwise let a thread exit before the fatal one has taken its signal.
// Threads at a system call make one that never ends instead, so that a core dump still shows where they were.
void hold_all_but_fatal(const Guest::Threads& threads, image::Image* image) {
  const auto is_fatal = [&](const auto& thread) {
    const int signal = thread->trace.fatal.si_signo;
    return signal != 0 && std::span(image->header.actions)[signal - 1].handler == 0;
  };
  if (std::ranges::none_of(threads, is_fatal)) return;
  for (auto [thread, captured] : std::views::zip(threads, image->threads)) {
    const auto has_call_at = [&](u64 address) {
      constexpr u16 kSyscall = 0x050f;
      u16 code = 0;
      return read_memory(thread->tid, address, &code, sizeof code) && code == kSyscall;
    };
    const u64 call_at = has_call_at(captured.regs.rip) ? captured.regs.rip : captured.regs.rip - 2;
    if (is_fatal(thread) || !has_call_at(call_at)) continue;
    captured.regs.rip = call_at;
    captured.regs.rax = SYS_pause;
    captured.sigmask = ~0ULL;
    captured.cut_short = wire::CutShort::no;
    captured.done_bytes = captured.sleep_deadline_ns = captured.restart_at_home = 0;
  }
}

image::Header header_of(const Guest& guest) {
  image::Header header = guest.header;
  header.actions_known = 1;
  header.advised = guest.has_advised_mappings ? 1 : 0;
  header.account = guest.account.get();
  header.stack_limit_bytes = guest.account.stack_limit_bytes();
  header.ear_excluded = guest.signals->link().signalfds();
  header.monotonic_ns = clock_ns(CLOCK_MONOTONIC) + guest.context.facts.monotonic_offset_ns;
  header.boottime_ns = clock_ns(CLOCK_BOOTTIME) + guest.context.facts.boottime_offset_ns;
  return header;
}

// Only one piece of a stack that mprotect has split bears its name, and only `smaps` shows that the others grow too.
bool may_have_split_stack(const Mappings& mappings) {
  const auto adjoins_stack = [](const MapsLine& low, const MapsLine& high) {
    return low.end == high.start && low.path.empty() && high.path == "[stack]";
  };
  return std::ranges::adjacent_find(mappings.lines, adjoins_stack) != mappings.lines.end();
}

Expected<> add_mappings(Guest& guest, pid_t lead, image::Image* image) {
  const auto read = [&](FileCatalogue& catalogue) {
    MemoryFacts facts;
    if (image->header.advised != 0) facts.advised = advised_ranges(lead);
    Mappings now = read_mappings(lead, &catalogue, facts);
    image->files = catalogue.files();
    return now;
  };
  Mappings mappings = guest.files.with_catalogue(read);
  if (image->header.advised == 0 && may_have_split_stack(mappings)) {
    image->header.advised = 1;
    mappings = guest.files.with_catalogue(read);
  }
  if (mappings.refusal) return failure(*mappings.refusal);
  // Home would take an empty list for the truth, and a return that fails halfway costs the program its mapped files.
  if (constexpr size_t kDescriptorsOfMove = 4; mappings.lines.empty() || !can_open(kDescriptorsOfMove))
    return can_open(1) && !is_still_frozen(lead)
               ? guest_ended()
               : failure(ErrorCode::busy, "busy: its host has no descriptor left, try again");
  image->vmas = std::move(mappings.vmas);
  guest.held_files.update_home_layout();
  guest.remote.update_slots(image->vmas, &guest.home_memory.vmas);
  guest.jvm_counters.update_home_layout(&guest.home_memory.vmas);
  image->home_vmas = guest.home_memory.vmas;
  image->pins = guest.files.pins().list;
  image->segment_fds = guest.files.segment_fds();
  return {};
}

}  // namespace

Expected<image::Image> capture_guest(Guest& guest, const Guest::Threads& threads, const EngineHead& engine) {
  if (threads.empty()) return guest_ended();
  const pid_t lead = threads.front()->tid;
  const Adaptation& adaptation = *guest.context.facts.adaptation;
  for (const auto& thread : threads) {
    if (adaptation.proxy())
      leave_vdso_proxy(*thread);
    else
      step_out_of_vdso(thread->tid, {guest.header.auxv, guest.header.auxv_bytes});
  }
  image::Image image;
  image.extras = {.timers = guest.timers.capture(),
                  .proc_fds = guest.proc_files.suspected(),
                  .elsewhere = guest.memory_use.elsewhere(),
                  .unrecorded = guest.memory_use.unrecorded()};
  image::Header& header = image.header = header_of(guest);
  for (const auto& thread : threads)
    if (Expected<> added = add_thread(*thread, engine, &image); !added) return failure(added.error());
  // The process' own signals come last, as the kernel takes them, for at home both kinds may end in one queue.
  add_pending(&image, peek_pending(lead, 0, true));
  guest.signals->queue().capture(HomeTid{0}, &image.pending);
  ignore_sigtrap_again(lead, engine, header.actions[SIGTRAP - 1]);
  set_registers(lead, image.threads.front().regs);
  set_mask(lead, image.threads.front().sigmask);
  const image::CpuTime used = process_cpu(guest.pid);
  header.account.shown = guest.cpu.shown(used);
  header.account.unrecorded = guest.cpu.unrecorded(used);
  if (Expected<> added = add_mappings(guest, lead, &image); !added) return failure(added.error());
  hold_all_but_fatal(threads, &image);
  adaptation.describe_as_at_home(lead, &image);
  header.segment_fds = static_cast<u32>(image.segment_fds.size());
  header.pins = static_cast<u32>(image.pins.size());
  header.vmas = static_cast<u32>(image.vmas.size());
  header.home_vmas = static_cast<u32>(image.home_vmas.size());
  header.threads = static_cast<u32>(image.threads.size());
  header.pending = static_cast<u32>(image.pending.size());
  return image;
}

}  // namespace omig::host
