// SPDX-License-Identifier: Apache-2.0
// The journal has what the deputy has done since the last checkpoint and can undo, and the signals that it has handed
// out since (docs/internals/checkpoints.md).
#pragma once

#include "lib/wire/posts.h"
#include "preload/engine/state.h"

namespace omig::engine {

// It lies between the relay's scratch memory and its buffer for posted writes.
inline constexpr u64 kJournalAddress = slot_address(kEarSlot) + 0x6000000;

// These return false if the call is a side effect. The first two come before it is executed.
bool journal_call(const wire::Call& call);
bool journal_post(const wire::PostedCall& call);
bool journal_result(const SlotBlock& b, const wire::Call& call, i64 result);

// `slot` is kEarSlot for a signal of the whole process. One that cannot be kept counts as a side effect.
void journal_signal(u32 slot, const void* info);

void clear_journal();
// Undoes all calls and queues the process' signals again. The relay must have ended.
void rewind_journal();
// Each thread does this afterwards, because only it may queue its signals with their own codes.
void requeue_own_signals(const SlotBlock& b);

}  // namespace omig::engine
