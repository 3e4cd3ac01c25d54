// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/guest_thread.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/ptrace.h>

#include "homed/host/process/guest.h"
#include "homed/host/process/load_prefetch.h"
#include "homed/host/process/process_table.h"

namespace omig::host {

GuestThread::GuestThread(std::shared_ptr<Guest> of, HostTid here, HomeTid at_home, Arrival link)
    : guest(std::move(of)),
      tid(here.value),
      home_tid(at_home),
      slot(link.hello.slot),
      shared_deputy(std::make_shared<DeputyLink>(std::move(link.link), guest->context.facts.first_seq(), *guest)),
      status_(open_status(guest->pid, tid)) {
  trace.stopped = true;
}

GuestThread::GuestThread(std::shared_ptr<Guest> of, HostTid here, const IdleDeputy& idle)
    : guest(std::move(of)),
      tid(here.value),
      home_tid(idle.tid),
      slot(idle.slot),
      shared_deputy(idle.link),
      status_(open_status(guest->pid, tid)) {
  trace.stopped = true;
}

u64 GuestThread::new_lineage() {
  static std::atomic<u64> last = 0;
  return ++last;
}

bool GuestThread::has_signal_for_poll() const {
  const std::optional<u64> mask = call.view().mask;
  const auto now = mask ? masks() : std::nullopt;
  return now && ((now->pending | now->shared_pending) & ~*mask) != 0;
}

bool GuestThread::is_notified(u64 nr, const user_regs_struct& regs) const {
  const auto number = static_cast<u32>(nr);
  const std::array<u64, 6> args = arguments_of(regs);
  if (syscalls::notified(number, args.data()) || guest->files.gaps().traps(number, args)) return true;
  return guest->remote.filter().traps(number, args) && !(restart.waits_here && is_futex_wait(number, args));
}

// Held calls and stores to borrowed pages are writes that pass no outbox.
bool GuestThread::await_relative(bool may_block) {
  if (const std::shared_ptr<Guest> relative = follows.relative.lock()) {
    relative->cache.descriptors.collect_writes();
    if (relative->cache.outbox.has_posted_writes()) {
      if (!may_block) return false;
      follows.last_batch ? relative->cache.outbox.await(*follows.last_batch) : relative->cache.drain();
      guest->cache.news().note();
    }
  }
  follows = {};
  return true;
}

LoadPrefetch* GuestThread::load_prefetch() {
  if (!guest->remote.is_on() || guest->protection.is_exact || guest->borrowed.is_on()) return nullptr;
  if (!load_prefetch_)
    load_prefetch_ = std::make_shared<LoadPrefetch>(guest->cache.news(), guest->cache.outbox, guest->remote);
  return load_prefetch_.get();
}

void GuestThread::will_reissue(CutCall cut, const user_regs_struct& rewound) {
  if (cut.how == wire::CutShort::no) return;
  restart.cut = cut;
  restart.cut.local = !is_notified(rewound.rax, rewound);
  restart.reissue_rip = rewound.rip;
}

void GuestThread::resume(int signal) {
  trace.stopped = trace.frozen = false;
  hand_over();
  ptrace(PTRACE_CONT, tid, 0, signal);
}

bool GuestThread::resume_to_syscall_stop() {
  trace.stopped = trace.frozen = false;
  hand_over();
  return ptrace(PTRACE_SYSCALL, tid, 0, 0) == 0;
}

void GuestThread::interrupt() const { ptrace(PTRACE_INTERRUPT, tid, 0, 0); }

void GuestThread::renew_freeze() const {
  if (guest->freezing) interrupt();
}

void run_on_tracer(const GuestThread& thread, const std::function<void()>& work) {
  VisitContext& context = thread.guest->context;
  context.tracer.run([&] {
    if (context.processes.find_thread(HostTid{thread.tid}).get() == &thread) work();
  });
}

void execute_at_home(GuestThread& thread, std::string reason) {
  thread.trace.frozen = true;
  thread.guest->context.recaller.recall_for_call(thread.guest, std::move(reason), {});
}

// The processor can read whatever it can write, but process_vm_readv asks for PROT_READ.
bool GuestMemory::read_write_only(GuestAddr from, void* to, u64 bytes) const {
  const Fd memory(open(proc_file(tid_, "mem").c_str(), O_RDONLY | O_CLOEXEC));
  return pread(memory.get(), to, bytes, static_cast<off_t>(from.value)) == static_cast<ssize_t>(bytes) &&
         accessible_bytes(read_maps(tid_), from.value, bytes, PROT_READ | PROT_WRITE) == bytes;
}

}  // namespace omig::host
