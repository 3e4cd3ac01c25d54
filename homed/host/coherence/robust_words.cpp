// SPDX-License-Identifier: Apache-2.0
#include "homed/host/coherence/robust_words.h"

#include <linux/futex.h>
#include <sys/syscall.h>

#include "homed/host/shared/home_access.h"

namespace omig::host {
namespace {

constexpr u64 kInheritsPriority = 1;  // This bit of a pointer to an entry is kept in the address of its word.

// This is a struct robust_list_head, and where it is.
struct RobustHead {
  u64 first = 0, offset = 0, pending = 0;
  u64 address = 0;
};

std::optional<RobustHead> read_robust_head(const GuestThread& thread) {
  RobustHead head;
  size_t bytes = 0;
  if (syscall(SYS_get_robust_list, thread.tid, &head.address, &bytes) != 0 || head.address == 0 ||
      !read_memory(thread.tid, head.address, &head, offsetof(RobustHead, address)))
    return std::nullopt;
  return head;
}

// Returns 0 unless the entry's word is remote.
u64 remote_word(const GuestThread& thread, const RobustHead& head, u64 entry) {
  const u64 word = entry + head.offset;
  return entry != 0 && thread.guest->remote.covers(word & ~kInheritsPriority, sizeof(u32)) ? word : 0;
}

bool owns_word(GuestThread& thread, u64 word) {
  u32 value = 0;
  return word != 0 && load_at_home(thread.deputy, word & ~kInheritsPriority, writable_bytes_of(&value)) &&
         (value & FUTEX_TID_MASK) == static_cast<u32>(thread.home_tid.value);
}

// The deputy must end with its thread, and not serve another.
void register_words(GuestThread& thread, u64 pending, u64 held) {
  thread.robust_words = {pending, held};
  thread.may_leave_deputy_idle = false;
  thread.deputy.post(wire::kRobustCall, {pending, held});
}

bool adopt_words_of(GuestThread& thread) {
  const std::optional<RobustHead> head = read_robust_head(thread);
  if (!head) return true;
  std::vector<u64> words;
  const auto add = [&](u64 entry) {
    const u64 word = remote_word(thread, *head, entry);
    if (word != 0 && std::ranges::count(words, word) == 0) words.push_back(word);
  };
  add(head->pending);
  u64 entry = head->first;
  for (int seen = 0; entry != head->address && seen < ROBUST_LIST_LIMIT && words.size() <= 2; ++seen) {
    add(entry);
    const u64 at = entry & ~kInheritsPriority;
    const bool is_here = !thread.guest->remote.touches(at, sizeof entry) || thread.guest->borrowed.has_copy_of(at);
    if (is_here ? !read_memory(thread.tid, at, &entry, sizeof entry)
                : !load_at_home(thread.deputy, at, writable_bytes_of(&entry)))
      break;
  }
  const bool fits = words.size() <= 2;
  words.resize(2);
  register_words(thread, words[0], words[1]);  // This also replaces what another host has registered.
  return fits;
}

}  // namespace

// The walk ends at a page that is used at home. What lies behind it was seen before the access to that page.
bool holds_borrowed_robust_mutex(const Guest& guest) {
  return guest.borrowed.is_on() && std::ranges::any_of(guest.threads(), [&](const auto& thread) {
           const std::optional<RobustHead> head = read_robust_head(*thread);
           if (!head) return false;
           const auto is_borrowed = [&](u64 entry) { return guest.borrowed.guards(entry + head->offset, 1); };
           u64 entry = head->first;
           for (int seen = 0; entry != head->address && seen < ROBUST_LIST_LIMIT; ++seen) {
             if (is_borrowed(entry)) return true;
             if (!read_memory(thread->tid, entry & ~kInheritsPriority, &entry, sizeof entry)) break;
           }
           return is_borrowed(head->pending);
         });
}

bool adopt_robust_words(Guest& guest) {
  if (!guest.remote.is_on()) return true;
  bool fit = true;
  for (const auto& thread : guest.threads()) fit = adopt_words_of(*thread) && fit;
  return fit;
}

// Home's kernel marks only home's copy, so nobody may borrow the page afterwards.
void hand_over_borrowed_mutexes(Guest& guest) {
  if (!holds_borrowed_robust_mutex(guest)) return;
  adopt_robust_words(guest);
  for (const auto& thread : guest.threads()) thread->deputy.await_posted();
  guest.borrowed.ask_for_end();
}

bool follow_robust_words(GuestThread& thread) {
  const std::optional<RobustHead> head = read_robust_head(thread);
  if (!head) return true;
  const auto [latest, earlier] = thread.robust_words;
  const bool holds_none = head->first == head->address;
  const u64 word = remote_word(thread, *head, head->pending);
  if (word == 0) {
    if (holds_none && latest != 0) register_words(thread, 0, 0);
    return true;
  }
  if (word == latest) return true;
  const bool keeps_latest = !holds_none && owns_word(thread, latest);
  const bool keeps_earlier = !holds_none && earlier != word && owns_word(thread, earlier);
  if (keeps_latest && keeps_earlier) return false;
  if (keeps_latest)
    register_words(thread, word, latest);
  else
    register_words(thread, word, keeps_earlier ? earlier : 0);
  return true;
}

}  // namespace omig::host
