// SPDX-License-Identifier: Apache-2.0
// System calls that involve remote memory. Home has it at the same addresses, so a futex or a buffer there is passed on
// as a number. A call that cannot be served in this way sends the process home before it has had any effect.
#pragma once

#include <linux/seccomp.h>

#include "homed/host/syscall/request.h"

namespace omig::host {

// Returns the row by which the call is served: that of the table, or one that passes remote addresses on.
syscalls::Row row_for_remote_memory(const Guest& guest, const syscalls::Row& row, const seccomp_data& call);

// This comes first for every call of a guest that has arrived with remote mappings. It returns nothing if the call is
// to be dispatched as usual.
std::optional<Verdict> guard_remote_memory(Request& request);

// This comes last for every call, before its thread goes on.
void drop_replicas_after(const Request& request, bool was_at_home);

// Prepares a fork. The guest gets no new remote mapping while the result is held.
std::unique_lock<std::mutex> share_remote_mappings(Guest& guest, Birth* birth);

// The tracer calls this for a thread in a seccomp stop. Returns true if the process goes home for that call.
bool take_traced_call(GuestThread& thread, user_regs_struct regs);

// A guest's memory as one call sees it. It notes pointers to remote memory that were hidden in a structure.
class GuardedMemory final : public syscalls::Memory {
 public:
  explicit GuardedMemory(const GuestThread& thread) : memory_(thread.tid), remote_(thread.guest->remote) {}

  bool read(GuestAddr from, void* to, u64 bytes) override {
    return is_here(from, bytes) && memory_.read(from, to, bytes);
  }
  bool write(GuestAddr to, const void* from, u64 bytes) override {
    return is_here(to, bytes) && memory_.write(to, from, bytes);
  }
  bool read_pieces(std::span<const iovec> from, std::span<u8> to) override {
    return !remote_.is_on() && memory_.read_pieces(from, to);
  }
  bool write_pieces(std::span<const iovec> to, std::string_view from) override {
    return !remote_.is_on() && memory_.write_pieces(to, from);
  }
  // Returns the verdict, or one that sends the process home if the call has needed remote memory or will write there.
  Verdict review(Verdict verdict, const std::vector<syscalls::Prepared::Piece>* outputs = nullptr);

 private:
  bool is_here(GuestAddr address, u64 bytes);

  GuestMemory memory_;
  const RemoteMemory& remote_;
  bool needs_remote_ = false;
};

}  // namespace omig::host
