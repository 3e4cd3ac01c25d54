// SPDX-License-Identifier: Apache-2.0
// Puts an image into an empty cell: address space, pages, threads, registrations, filter. Runs on the tracer thread;
// the guest does only what the tracer's batches tell it until the very end. Errors are std::runtime_error with the
// reason in words: the move is then abandoned and the program goes on where it was.
#pragma once

#include <map>
#include <vector>

#include "homed/host/memory/copy_gaps.h"
#include "homed/host/memory/protected_parts.h"
#include "homed/host/memory/segments.h"
#include "homed/host/ptrace/trace.h"
#include "homed/host/sandbox/sandbox.h"
#include "lib/image/image.h"
#include "lib/link/conversation.h"

namespace omig::host {

// What a guest's room has of a file: the same content, an empty one of its size that will be filled, a segment's memfd,
// the empty file of remote mappings, or nothing.
enum class FilePlace { there, empty, segment, none, remote };

class Restore {
 public:
  Restore(Sandbox& sandbox, const EngineHead& head) : sandbox_(sandbox), head_(head) {}

  // Work area, everything of the exec'ed image unmapped, vdso pages put aside. Before the freeze. `inherited` are
  // mappings that the guest has from its template and keeps.
  void prepare(Ranges inherited = {});
  // place() then maps nothing where the program has its vdso, because a proxy will stand there.
  void leave_vdso_aside() { moves_vdso_ = false; }
  const std::map<image::VmaKind, u64>& aside() const { return aside_; }
  // A userfaultfd of the guest, with which its writes can be noted (pages.h); none where the kernel has none to give.
  Fd take_write_tracker() { return std::move(write_tracker_); }
  // Before the freeze: maps large memory, and while pages for it come from there, takes memory for the rest of them.
  void make_ready(std::vector<Preparation> preparations);
  bool receive_ahead(Conversation& from);
  // The same for a caller that puts the pages into ready_areas() itself.
  void populate_during(const std::function<void()>& receive);
  Ranges ready_areas() const { return areas_of(ready_); }
  void place(const image::Image& image, const std::vector<FilePlace>& files);
  // Returns another userfaultfd of the guest, or none.
  Fd open_userfaultfd();
  // Reads PageRuns from there until the end mark; `files` are this node's, as numbered in the image. *guards: the
  // guard regions, which the caller installs. False: the sender is gone or sent nonsense.
  bool receive_pages(Conversation& from, const image::Image& image, const Segments& segments, std::span<const Fd> files,
                     Ranges* guards);
  const CopyGaps& copy_gaps() const { return copy_gaps_; }
  // Makes the other threads, stopped. home tid -> tid here. Where the program's first thread has ended, the image has
  // none with the process' number; here there is one until end_first_thread().
  std::map<i32, pid_t> make_threads(const image::Image& image);
  // Kernel registrations of every thread and the process' signal actions; `image.threads` must be complete by now.
  void register_threads(const image::Image& image, const std::map<i32, pid_t>& tids);
  // Drops the last privileges and installs the filter in all threads; returns the listener.
  Fd install_filter(const image::Image& image, bool has_remote_slots);
  // Registers, extended state, mask and rseq of every thread; the next PTRACE_CONT runs the program.
  void load_registers(const image::Image& image, const std::map<i32, pid_t>& tids);
  // Last of all. Nothing, if the program has its own.
  void end_first_thread(const image::Image& image, const Fd& listener);

 private:
  Ranges fresh_areas() const { return ready_areas() - inherited_; }
  void copy_inherited(const image::Vma& vma, const Ranges& stays);
  void register_rseq(pid_t tid, const image::Thread& thread);
  void batch(pid_t tid, std::vector<BatchOp>& ops, const char* what, const std::function<void()>& while_running = {});

  Sandbox& sandbox_;
  const EngineHead& head_;
  std::map<image::VmaKind, u64> aside_;
  bool moves_vdso_ = true;
  std::vector<Preparation> ready_;
  Ranges inherited_;
  Ranges copied_;  // These mappings are of files that travel as pages.
  CopyGaps copy_gaps_;
  ProtectedParts protected_parts_;
  Fd write_tracker_;
};

}  // namespace omig::host
