// SPDX-License-Identifier: Apache-2.0
#include "homed/host/coherence/access_fault.h"

#include <sys/mman.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>

#include <bit>
#include <cstring>
#include <numeric>

#include "homed/host/coherence/borrowing.h"
#include "homed/host/coherence/copy_checks.h"
#include "homed/host/coherence/robust_words.h"
#include "homed/host/coherence/semaphores.h"
#include "homed/host/coherence/trampoline.h"
#include "homed/host/fault.h"
#include "homed/host/files/syncing_deputy.h"
#include "homed/host/process/load_prefetch.h"
#include "homed/host/process/recovery.h"
#include "homed/host/shared/home_access.h"
#include "homed/host/shared/replicas.h"
#include "homed/process/movable.h"
#include "homed/process/named_files.h"

namespace omig::host {
namespace {

const char* const kCannotServe = "it uses shared memory with an instruction that only home can execute";
constexpr const char* kFaultsAtHome = "its access to shared memory raises a signal";

bool is_access_fault(const GuestThread& thread, const siginfo_t& info) {
  return info.si_signo == SIGBUS && info.si_code == BUS_ADRERR &&
         thread.guest->remote.touches(reinterpret_cast<u64>(info.si_addr), 1);
}

// The kernel would not abort a restartable sequence whose instruction is executed at another address.
bool is_in_restartable_sequence(pid_t tid, u64 rip) {
  constexpr u64 kSequenceAt = 8;
  __ptrace_rseq_configuration rseq{};
  u64 at = 0;
  struct {
    u64 version_and_flags, start, bytes;
  } sequence{};
  return ptrace(PTRACE_GET_RSEQ_CONFIGURATION, tid, sizeof rseq, &rseq) > 0 && rseq.rseq_abi_pointer != 0 &&
         read_memory(tid, rseq.rseq_abi_pointer + kSequenceAt, &at, sizeof at) && at != 0 &&
         read_memory(tid, at, &sequence, sizeof sequence) && rip - sequence.start < sequence.bytes;
}

std::optional<Instruction> instruction_at(pid_t tid, const user_regs_struct& regs) {
  std::array<u8, kLongestInstruction> code{};
  size_t bytes = code.size();
  if (!read_memory(tid, regs.rip, code.data(), bytes)) {
    bytes = std::min<size_t>(bytes, kPageSize - regs.rip % kPageSize);
    if (!read_memory(tid, regs.rip, code.data(), bytes)) return std::nullopt;
  }
  if (is_in_restartable_sequence(tid, regs.rip)) return std::nullopt;
  return decode_instruction(std::span(code).first(bytes), regs);
}

// Serves one instruction, on a worker, while its thread waits in the stop. A freeze waits for that too. So the
// instruction has either had all its effects, or none.
class RemoteAccess {
 public:
  RemoteAccess(std::shared_ptr<GuestThread> thread, const std::optional<Instruction>& instruction,
               const user_regs_struct& regs, u64 fault)
      : thread_(std::move(thread)), instruction_(instruction), regs_(regs), fault_address_(fault) {}

  // To the caches an access is a call at home: earlier writes come before it, and its result is news.
  void run() {
    const bool is_covered = recovery_ != nullptr && recovery_->take_cover(thread_->home_tid, regs_);
    if (completes_checkpoint() && !is_covered) return run_on_tracer(*thread_, [&] { await_checkpoint(); });
    bool counts = false;
    waits_of_this_thread = {};
    thread_->await_relative(true);
    const char* const obstacle = serve(&counts);
    if (is_news_) guest_.cache.news().note(syncing_.ticket());
    const std::optional<std::string> outdated = check_copies(*thread_);
    Waits waits{};
    take_waits(&waits);
    guest_.calls.count_waits("shared memory", waits);
    const std::chrono::nanoseconds waited = SteadyClock::now() - began_;
    guest_.calls.count_wait(waited);
    if (const u32 round_trips = std::reduce(waits.begin(), waits.end()); round_trips != 0)
      guest_.job_meter.count_wait("shared memory", round_trips, waited, false);
    std::optional<std::string> reason =
        counts ? guest_.remote.count_access(fault_address_, began_ + excused_) : std::nullopt;
    if ((reason || obstacle == kCannotServe) && !would_replicate_after_move())
      note_remote_use(home_, reason ? RemoteUse::too_often : RemoteUse::unserved);
    if (outdated) reason = outdated;
    if (obstacle != nullptr) reason = obstacle;
    run_on_tracer(*thread_, [&] { finish(obstacle == nullptr, reason); });
  }

 private:
  using Operand = std::vector<u8>;

  // Only the store of a word can be made to depend on what it replaces, and nothing but general registers may change.
  bool completes_checkpoint() const {
    return recovery_ != nullptr && !is_load() && !is_string() &&
           instruction_->kind != Instruction::Kind::masked_store && !instruction_->uses_x87 &&
           instruction_->bytes <= sizeof(u64) && std::has_single_bit(instruction_->bytes);
  }

  // The thread faults again afterwards.
  void await_checkpoint() {
    if (guest_.is_ending()) return;
    thread_->trace.frozen = true;
    guest_.context.recaller.checkpoint_for_call(thread_->guest, [] {});
  }

  // Unless access() is called, the thread goes on with the same instruction.
  const char* serve(bool* counts) {
    // A library wipes its pool at exit, and that carries no secret.
    const bool wipes = instruction_ && instruction_->kind == Instruction::Kind::fill && instruction_->repeats;
    if (!wipes && guest_.remote.path_at(fault_address_) == kLockedPath) return "it uses its locked memory";
    if (recovery_ != nullptr && !is_load() && !completes_checkpoint())
      return "it is protected, and writes more than a word of shared memory";
    if (guest_.borrowed.guards(fault_address_, 1)) {
      const auto suspended = suspend_replicas();
      const char* const obstacle = borrow_for_fault(*thread_, instruction_, regs_, fault_address_, counts);
      // Of two that take turns, each waits here only half of the time, and spins on its own copy for the rest.
      excused_ = (began_ - SteadyClock::now()) / 2;
      return obstacle;
    }
    *counts = true;
    if (replicate()) return nullptr;
    if (!instruction_) return kCannotServe;
    if (instruction_->kind != Instruction::Kind::load && guest_.borrowed.is_dirty()) {
      if (holds_borrowed_robust_mutex(guest_)) return kBorrowedRobustMutex;
      write_back_pages(guest_, home_);
    }
    if (!is_string() && !await_pages_at_home(guest_, instruction_->address, instruction_->bytes)) return nullptr;
    const auto suspended = suspend_replicas();
    const char* const obstacle = follow_robust_words(*thread_) ? access() : kTooManyRobustWords;
    // Others at home may wait for a lock while its holder does, so these weigh like system calls.
    if (instruction_->kind == Instruction::Kind::atomic || instruction_->kind == Instruction::Kind::locked_update)
      guest_.calls.call_waits += is_news_ ? 1 : 0;
    return obstacle;
  }

  // An instruction that is not understood is taken for a load, and faults again if it is none.
  bool is_load() const { return !instruction_ || !instruction_->stores_to(fault_address_, regs_); }

  // Only two thirds of the time count against the guest, because much of it is this node's own work. The first
  // fetch does not count at all, or a busy home would get its workers back just when they are ready.
  bool replicate() {
    Replicas* const replicas = guest_.replicas.get();
    if (replicas == nullptr || !is_load()) return false;
    watch_replicas(*thread_, fault_address_);
    if (!replicas->is_wanted(regs_.rip, fault_address_, instruction_ ? instruction_->bytes : 1) ||
        !replicas->extend(home_, thread_->tid, fault_address_, guest_.freezing, [this] { check_copies(*thread_); }))
      return false;
    expire_replicas(guest_);
    excused_ = (SteadyClock::now() - began_) / (replicas->is_warming_up() ? 1 : 3);
    return true;
  }

  std::shared_lock<std::shared_mutex> suspend_replicas() const {
    const auto unmap = [this](Range view) {
      long result = -ESRCH;
      run_on_tracer(*thread_, [&] {
        result = execute_at_fault(*thread_, SYS_madvise, {view.lower(), length(view), MADV_DONTNEED});
      });
      return result == 0;
    };
    return guest_.replicas ? guest_.replicas->suspend(is_load(), unmap) : std::shared_lock<std::shared_mutex>();
  }

  // A child that was born here has no replicas, so the scheduler is free to send it out again.
  bool would_replicate_after_move() const {
    return guest_.remote.is_inherited() && is_load() && may_be_replicated(guest_.remote.path_at(fault_address_));
  }

  bool is_string() const {
    return instruction_->kind == Instruction::Kind::copy || instruction_->kind == Instruction::Kind::fill;
  }

  void finish(bool is_done, const std::optional<std::string>& reason_to_leave) {
    if (!is_done && x87_before_) ptrace(PTRACE_SETFPREGS, thread_->tid, 0, &*x87_before_);
    if (!set_registers(thread_->tid, is_done ? after_ : regs_) || guest_.is_ending()) return;
    if (reason_to_leave) return execute_at_home(*thread_, *reason_to_leave);
    thread_->renew_freeze();
    thread_->resume();
  }

  // Of the instructions that store, only those of the x87 change more than general registers.
  bool execute(Operand* operand) {
    std::optional<user_regs_struct> after = emulate(*instruction_, regs_, *operand);
    if (!after)
      run_on_tracer(*thread_, [&] {
        if (instruction_->uses_x87) ptrace(PTRACE_GETFPREGS, thread_->tid, 0, &x87_before_.emplace());
        after = execute_on_copy(*thread_, *instruction_, regs_, fault_address_, *operand);
      });
    if (after) after_ = *after;
    return after.has_value();
  }

  // This and the following functions return null, or why the instruction is left to home.
  const char* access() {
    using Kind = Instruction::Kind;
    if (is_string()) return access_string();
    const u64 address = instruction_->address;
    if (fault_address_ - address >= instruction_->bytes || !guest_.remote.covers(address, instruction_->bytes))
      return kCannotServe;
    if (const auto kind = semaphore_access_of(*thread_, *instruction_, regs_)) return access_semaphore(*kind);
    Operand operand(instruction_->bytes);
    if (completes_checkpoint())
      return load_at_home(accessor_, address, operand) ? update_atomically(operand) : kFaultsAtHome;
    if (instruction_->kind == Kind::masked_store) return store_masked();
    if (!fetch(operand)) return kFaultsAtHome;
    note_semaphore_exchanged(*thread_, *instruction_, operand);
    if (instruction_->kind == Kind::locked_update) return update_atomically(operand);
    if (!execute(&operand)) return kFaultsAtHome;
    const bool stores = instruction_->kind == Kind::store || instruction_->kind == Kind::update;
    return !stores || access_and_prefetch(store_call(address, operand)) ? nullptr : kFaultsAtHome;
  }

  const char* access_semaphore(wire::Access kind) {
    const u64 address = instruction_->address;
    if (prefetch_ != nullptr) prefetch_->begin({regs_.rdx, address});
    is_news_ = kind == wire::Access::take_semaphore || !post_semaphore(*thread_, address);
    const long before = is_news_ ? call_and_prefetch({wire::kAccessCall, {kind, address}}) : 0;
    if (before < 0) return kFaultsAtHome;
    if (kind == wire::Access::take_semaphore) note_semaphore_taken(*thread_, address, before);
    after_.rdx = static_cast<u32>(before);
    after_.rip += instruction_->length;
    return nullptr;
  }

  // Gets the bytes that the instruction finds in memory. An atomic one has its effect there in the same step.
  bool fetch(Operand& operand) {
    using Kind = Instruction::Kind;
    const u64 address = instruction_->address;
    const LoadPrefetch::Step step{regs_.rip, address, instruction_->kind == Kind::load ? operand.size() : 0};
    guest_.cache.descriptors.collect_writes();  // They end what has been prefetched.
    if (const std::optional<u64> value = prefetch_ != nullptr ? prefetch_->begin(step) : std::nullopt) {
      std::memcpy(operand.data(), &*value, operand.size());
      is_news_ = false;
      return true;
    }
    switch (instruction_->kind) {
      case Kind::store: return true;
      case Kind::load: return access_and_prefetch(load_call(address, operand));
      case Kind::atomic:
        return access_and_prefetch(update_call(instruction_->operation, address, instruction_->operands, operand));
      default: return load_at_home(accessor_, address, operand);
    }
  }

  // This must be the instruction's last access.
  bool access_and_prefetch(const DeputyCall& call) { return call_and_prefetch(call) == 0; }

  long call_and_prefetch(const DeputyCall& call) {
    const std::optional<DeputyCall> loads = prefetch_ != nullptr ? prefetch_->request() : std::nullopt;
    if (!loads) return accessor_.execute(call.nr, call.arguments);
    const std::vector<long> results = accessor_.execute_all(std::array{call, *loads});
    prefetch_->accept(results[1]);
    return results[0];
  }

  bool compare_and_exchange(const Operand& operands, Operand& found) {
    constexpr auto kOperation = wire::Access::compare_exchange;
    if (!completes_checkpoint())
      return access_at_home(accessor_, update_call(kOperation, instruction_->address, operands, found));
    const GeneralRegisters registers = in_frame_order(after_);
    const long result =
        accessor_.call(wire::kAccessCall, {kOperation, instruction_->address, found.size(), Argument::in(operands),
                                           Argument::out(found), Argument::in(bytes_of(registers))});
    fault_point("call-completed");
    return result == 0;
  }

  const char* update_atomically(Operand expected) {
    constexpr int kMostAttempts = 16;
    for (int attempt = 0; attempt < kMostAttempts; ++attempt) {
      Operand operands = expected;
      Operand found(expected.size());
      if (!execute(&operands)) return kFaultsAtHome;
      std::ranges::copy(expected, std::back_inserter(operands));
      if (!compare_and_exchange(operands, found)) return kFaultsAtHome;
      if (found == expected) return nullptr;
      expected = std::move(found);
    }
    return "it competes with others for a word of shared memory";
  }

  // The bytes that it has stored are those that come out the same over two different backgrounds.
  const char* store_masked() {
    Operand over_zeros(instruction_->bytes, 0);
    Operand over_ones(instruction_->bytes, UINT8_MAX);
    if (!execute(&over_zeros) || !execute(&over_ones)) return kFaultsAtHome;
    for (size_t from = 0, to = 0; from < over_zeros.size(); from = ++to) {
      while (to < over_zeros.size() && over_zeros[to] == over_ones[to]) ++to;
      if (to > from &&
          !store_at_home(accessor_, instruction_->address + from, std::span(over_zeros).subspan(from, to - from)))
        return kFaultsAtHome;
    }
    return nullptr;
  }

  // A long string takes several faults, as it does across pages natively. Two remote ranges may be views of the same
  // bytes, so a copy between them is left to home.
  const char* access_string() {
    constexpr u64 kMostAtOnce = 256U << 10;
    const RemoteMemory& remote = guest_.remote;
    const bool copies = instruction_->kind == Instruction::Kind::copy;
    const u64 element = instruction_->bytes;
    u64 bytes = std::min<u64>(instruction_->repeats ? regs_.rcx : 1, kMostAtOnce / element) * element;
    bytes = remote.alike_bytes(regs_.rdi, copies ? remote.alike_bytes(regs_.rsi, bytes) : bytes) / element * element;
    const bool stores = remote.touches(regs_.rdi, bytes);
    if (stores == (copies && remote.touches(regs_.rsi, bytes))) return kCannotServe;
    if (const u64 start = stores ? regs_.rdi : regs_.rsi; guest_.borrowed.guards(start, bytes)) {
      bytes = std::min(bytes, std::max((kPageSize - start % kPageSize) / element, u64{1}) * element);
      if (!await_pages_at_home(guest_, start, bytes)) return nullptr;
    }
    Operand data(bytes);
    for (u64 at = 0; !copies && at < bytes; at += element) std::memcpy(&data[at], &regs_.rax, element);
    const bool is_done =
        stores ? (!copies || read_memory(thread_->tid, regs_.rsi, data.data(), bytes)) &&
                     store_at_home(accessor_, regs_.rdi, data)
               : load_at_home(accessor_, regs_.rsi, data) && write_memory(thread_->tid, regs_.rdi, data.data(), bytes);
    guest_.call_bytes += bytes;
    guest_.calls.fault_bytes += bytes;
    after_.rdi += bytes;
    if (copies) after_.rsi += bytes;
    if (instruction_->repeats) after_.rcx -= bytes / element;
    if (!instruction_->repeats || after_.rcx == 0) after_.rip += instruction_->length;
    return is_done ? nullptr : kFaultsAtHome;
  }

  const std::shared_ptr<GuestThread> thread_;
  Guest& guest_ = *thread_->guest;
  Recovery* const recovery_ = recovery_of(guest_);
  Deputy& home_ = thread_->deputy;
  // The check of a guest's copies follows each access, and would otherwise take a round trip of its own.
  SyncingDeputy syncing_{home_, guest_.cache.names};
  Deputy& accessor_ = guest_.shared_copies.has_data() && recovery_ == nullptr ? syncing_ : home_;
  LoadPrefetch* const prefetch_ = thread_->load_prefetch();
  bool is_news_ = true;                           // A prefetched value was news when it came.
  const std::optional<Instruction> instruction_;  // Only serve() is reached without one.
  const user_regs_struct regs_;
  const u64 fault_address_;
  const SteadyClock::time_point began_ = SteadyClock::now();
  SteadyClock::duration excused_{};
  user_regs_struct after_ = regs_;
  std::optional<user_fpregs_struct> x87_before_;
};

}  // namespace

bool take_access_fault(GuestThread& thread, const siginfo_t& info) {
  Guest& guest = *thread.guest;
  if (!is_access_fault(thread, info)) {
    if (info.si_signo == SIGBUS && (guest.remote.bus_action().flags & SA_RESETHAND) != 0)
      guest.remote.set_bus_action({});
    return false;
  }
  user_regs_struct regs{};
  if (!get_registers(thread.tid, &regs)) return true;
  const bool has_hidden_handler = undo_forced_sigbus(thread, regs);
  if (guest.freezing) {
    thread.trace.frozen = true;  // It faults again if it goes on away from home.
    return true;
  }
  if (has_hidden_handler) {
    execute_at_home(thread, "it handles SIGBUS, and a thread that blocks it uses shared memory");
    return true;
  }
  const auto access = std::make_shared<RemoteAccess>(thread.shared_from_this(), instruction_at(thread.tid, regs), regs,
                                                     reinterpret_cast<u64>(info.si_addr));
  guest.context.executor.on_worker([access] { access->run(); });
  return true;
}

bool has_pending_access_fault(const GuestThread& thread) {
  if (!thread.guest->remote.is_on()) return false;
  return std::ranges::any_of(peek_pending(thread.tid, 0, false), [&](const image::Pending& pending) {
    siginfo_t info{};
    std::memcpy(&info, std::data(pending.siginfo), sizeof info);
    return is_access_fault(thread, info);
  });
}

}  // namespace omig::host
