// SPDX-License-Identifier: Apache-2.0
#include "preload/engine/journal.h"

#include "lib/wire/access.h"

namespace omig::engine {
namespace {

enum class Kind : u32 { none, opened, offset, umask, action, signal };

struct Entry {
  Kind kind;
  u32 key;  // This is a descriptor, a signal's number for an action, or a slot for a signal.
  u64 words[wire::kSiginfoBytes / sizeof(u64)];
};

constexpr u64 kMostJournalBytes = 0x2000000;
static_assert(kJournalAddress + kMostJournalBytes <= slot_address(kEarSlot) + kSlotBigKept - wire::kMostPostedBytes);

// The journal is locked for as long as this object lives.
class Journal {
 public:
  Journal() {
    while (__atomic_exchange_n(&state_.journal_lock, 1, __ATOMIC_ACQUIRE) != 0) sys(__NR_sched_yield);
  }
  ~Journal() { __atomic_store_n(&state_.journal_lock, 0, __ATOMIC_RELEASE); }
  Journal(const Journal&) = delete;
  Journal& operator=(const Journal&) = delete;

  static Entry* begin() { return reinterpret_cast<Entry*>(kJournalAddress); }
  Entry* end() const { return begin() + state_.journal_entries; }

  Entry* find(Kind kind, u32 key) const {
    for (Entry& entry : *this)
      if (entry.kind == kind && entry.key == key) return &entry;
    return nullptr;
  }

  // Only the order of opens does not matter, so only they take the places of files that have been closed.
  Entry* add(Kind kind, u32 key, u64 word = 0) {
    Entry* entry = kind == Kind::opened ? find(Kind::none, 0) : nullptr;
    if (entry == nullptr && make_room()) entry = begin() + state_.journal_entries++;
    if (entry != nullptr) *entry = {kind, key, {word}};
    return entry;
  }

  void clear() {
    if (state_.journal_bytes != 0) sys(__NR_munmap, kJournalAddress, state_.journal_bytes);
    state_.journal_bytes = state_.journal_entries = 0;
  }

  bool has_signals() const {
    const Entry* entry = begin();
    while (entry != end() && entry->kind != Kind::signal) ++entry;
    return entry != end();
  }

 private:
  bool make_room() {
    constexpr u64 kStep = 0x10000, kReadWrite = 3, kPrivateAnonymousFixed = 0x32;
    const u64 mapped_end = kJournalAddress + state_.journal_bytes;
    if (addr(end() + 1) <= mapped_end) return true;
    if (state_.journal_bytes == kMostJournalBytes ||
        failed(sys(__NR_mmap, mapped_end, kStep, kReadWrite, kPrivateAnonymousFixed, ~0ULL)))
      return false;
    state_.journal_bytes += kStep;
    return true;
  }

  Private& state_ = state();
};

bool was_opened(u64 fd) { return Journal().find(Kind::opened, fd) != nullptr; }

bool note_offset(u64 fd) {
  constexpr u64 kSeekCurrent = 1;
  Journal journal;
  if (journal.find(Kind::opened, fd) != nullptr || journal.find(Kind::offset, fd) != nullptr) return true;
  const long offset = is_plain(fd) ? sys(__NR_lseek, fd, 0, kSeekCurrent) : -1;
  return offset >= 0 && journal.add(Kind::offset, fd, offset) != nullptr;
}

bool note_close(u64 fd) {
  const Journal journal;
  Entry* const opened = journal.find(Kind::opened, fd);
  if (opened != nullptr) *opened = {};
  return opened != nullptr;
}

// The mask can be read only by setting it, which the call is about to do anyway.
bool note_umask(u64 wanted) {
  Journal journal;
  if (journal.find(Kind::umask, 0) != nullptr) return true;
  const long before = sys(__NR_umask, wanted);
  sys(__NR_umask, before);
  return journal.add(Kind::umask, 0, before) != nullptr;
}

bool note_action(u64 signal) {
  Journal journal;
  if (journal.find(Kind::action, signal) != nullptr) return true;
  Entry* const entry = journal.add(Kind::action, signal);
  return entry != nullptr && sys(__NR_rt_sigaction, signal, 0, addr(entry->words), 8) == 0;
}

bool note_change(u32 nr, const u64* args) {
  constexpr u32 kSetDescriptorFlags = 2, kSetStatusFlags = 4, kKeepOnExec = 0x5450, kCloseOnExec = 0x5451;
  const auto command = static_cast<u32>(args[1]);
  switch (nr) {
    case __NR_mmap:
    case __NR_munmap: return args[0] - kPinsAddress < kPinsBytes;  // A restart unmaps all pins.
    case __NR_fcntl: return (command == kSetDescriptorFlags || command == kSetStatusFlags) && was_opened(args[0]);
    case __NR_ioctl: return (command == kKeepOnExec || command == kCloseOnExec) && was_opened(args[0]);
    case __NR_pwrite64: return was_opened(args[0]);  // Of those only the copy of a replaced file can be written.
    case __NR_umask: return note_umask(args[0]);
    case __NR_rt_sigaction: return args[0] == kSigchld && note_action(args[0]);
    case wire::kAccessCall:
      return wire::Access{args[0]} == wire::Access::load || page_down(args[1]) == kAnchorAddress ||
             (wire::Access{args[0]} == wire::Access::compare_exchange && args[5] != 0);
    default: return nr == wire::kRobustCall || nr == wire::kBeginStageCall || nr == wire::kFreeMemoryCall;
  }
}

void undo(const Entry& entry) {
  wire::KernelSigaction action;
  memcpy(static_cast<void*>(&action), entry.words, sizeof action);
  if (entry.kind == Kind::opened) sys(__NR_close, entry.key);
  if (entry.kind == Kind::offset) sys(__NR_lseek, entry.key, entry.words[0], 0);
  if (entry.kind == Kind::umask) sys(__NR_umask, entry.words[0]);
  if (entry.kind == Kind::action) set_action_if_other(entry.key, action);
}

// Signals that have come since must stay behind those of the journal. A sender may be faster than this loop.
void take_newer_signals(Journal& journal) {
  constexpr int kMost = 4'096, kByTgkill = -6;
  constexpr u64 kContinueAndStops = bit(18) | bit(20) | bit(21) | bit(22);  // These discard each other.
  constexpr Timespec kAtOnce{};
  u64 mask = 0;
  for (const Entry& entry : journal)
    if (entry.kind == Kind::signal && entry.key == kEarSlot) mask |= 1ULL << ((entry.words[0] - 1) % 64);
  if ((mask & kContinueAndStops) != 0) mask |= kContinueAndStops;
  const auto own_slot = static_cast<u32>((addr(&mask) - kSlotsAddress) / kSlotWindow);  // The stack lies in it.
  for (int count = 0; mask != 0 && count < kMost; ++count) {
    Entry* const entry = journal.add(Kind::none, 0);
    if (entry == nullptr || failed(sys(__NR_rt_sigtimedwait, addr(&mask), addr(entry->words), addr(&kAtOnce), 8)))
      return;
    entry->kind = Kind::signal;
    entry->key = static_cast<i32>(entry->words[1]) == kByTgkill ? own_slot : kEarSlot;
  }
}

void requeue_signals(Journal& journal, u32 slot) {
  for (Entry& entry : journal) {
    if (entry.kind != Kind::signal || entry.key != slot) continue;
    const auto signal = static_cast<u32>(entry.words[0]);
    if (slot == kEarSlot)
      sys(__NR_rt_sigqueueinfo, sys(__NR_gettid), signal, addr(entry.words));
    else
      sys(__NR_rt_tgsigqueueinfo, sys(__NR_getpid), sys(__NR_gettid), signal, addr(entry.words));
    entry.kind = Kind::none;
  }
  if (!journal.has_signals()) journal.clear();
}

}  // namespace

bool journal_call(const wire::Call& call) {
  if ((call.flags & wire::kCallReads) != 0) return note_offset(call.args[0]);
  if ((call.flags & wire::kCallCloses) != 0) return note_close(call.args[0]);
  return note_change(call.nr, call.args);
}

bool journal_post(const wire::PostedCall& call) {
  if (load(&state().image_is_whole) == 0) return false;
  switch (call.nr) {
    case wire::kPostReopen: return Journal().add(Kind::opened, call.args[0]) != nullptr;
    case wire::kPostSkipEntries:
    case __NR_lseek: return note_offset(call.args[0]);
    case __NR_close: return note_close(call.args[0]);
    default: return call.nr == wire::kPostWarning || note_change(call.nr, call.args);
  }
}

bool journal_result(const SlotBlock& b, const wire::Call& call, i64 result) {
  if ((call.flags & wire::kCallOpens) != 0)
    return result < 0 || (is_plain(result) && Journal().add(Kind::opened, result) != nullptr);
  // This is how a host takes the signals that were pending for a thread when it left.
  if (call.nr != __NR_rt_sigtimedwait || result < 0 || !in_scratch(call, call.args[1] - b.scratch, wire::kSiginfoBytes))
    return false;
  journal_signal(b.slot, reinterpret_cast<const void*>(call.args[1]));
  return true;
}

void journal_signal(u32 slot, const void* info) {
  if (load(&state().image_is_whole) == 0) return count_effect();
  Journal journal;
  Entry* const entry = journal.add(Kind::signal, slot);
  if (entry == nullptr) return count_effect();
  memcpy(entry->words, info, sizeof entry->words);
}

void clear_journal() { Journal().clear(); }

// The last call comes first, because two descriptors may share an offset.
void rewind_journal() {
  Journal journal;
  for (const Entry* entry = journal.end(); entry != Journal::begin();) undo(*--entry);
  take_newer_signals(journal);
  requeue_signals(journal, kEarSlot);
}

void requeue_own_signals(const SlotBlock& b) {
  if (load(&state().journal_entries) == 0) return;
  Journal journal;
  requeue_signals(journal, b.slot);
}

}  // namespace omig::engine
