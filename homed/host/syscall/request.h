// SPDX-License-Identifier: Apache-2.0
// A guest's system call, and what is to become of it. Neither knows how the call was trapped or how home is reached.
#pragma once

#include "homed/host/process/guest.h"

namespace omig::host {

// An open whose descriptor the deputy is to describe.
struct Opening {
  HomeFd directory;
  std::string path;
  u32 flags = 0, mode = 0;
  Walk expected;  // The tree has this under the path.
  wire::Description described;
};

struct Request {
  const syscalls::Row& row;
  std::array<u64, 6> args;
  GuestThread& thread;
  Deputy& home;
  syscalls::Memory& memory;
  // This is false on the event loop. Code that would wait returns Verdict::needs_worker() then, before it has changed
  // anything, and is run again.
  bool may_block = false;
  // What home says for this call tells the guest nothing that its caches lack (files/news.h).
  bool is_quiet = false;
  std::unique_ptr<Opening> opening;
  MappingGate::Hold mapping_pass;
  IdleDeputies::Counted no_spare_deputies;
  std::optional<SharedCopy> shared_copy;  // Its mapping is shared, and is to be a copy.
  u64 knowledge = 0;                      // This was the guest's when the call began.
  // The file layer sets these when it lets the call go home.
  std::optional<DescriptorTable::HomeCall> at_home;
  std::shared_ptr<OpenFile> file;  // This is its first argument.
  u64 awaited_batch = 0;           // It reports the failures up to this one.
  WorkingDirectory new_cwd;
  std::shared_ptr<void> cwd_change;
  Observation asked;
  std::optional<AnswerKey> answer_key;  // Home's answer is kept under this.
  IdleProbes::Key probe;                // This is empty unless the call is one.
  bool path_exists = false;             // The name cache has found the program that it executes.
  bool may_open_proc_file = false;      // Its result may be a descriptor for ProcFiles.
  i64 result_at_home = 0;               // This differs from its result if the output could not be written.
  SteadyClock::duration head_start{};   // It is sent again, and needs about so long to begin at home.
  // These two are for a protected guest (protected_calls.h). With the second, the caches leave the call to home.
  bool is_covered = false, completes_checkpoint = false;

  Guest& guest() const { return *thread.guest; }
  i32 int_arg(size_t index) const { return static_cast<i32>(args.at(index)); }
  HomeFd fd_arg(size_t index) const { return {int_arg(index)}; }

  template <typename T>
  std::optional<T> read(u64 address) const {
    T value{};
    return memory.read(GuestAddr{address}, &value, sizeof value) ? std::optional(value) : std::nullopt;
  }
  template <typename T>
  bool write(u64 address, const T& value) const {
    return memory.write(GuestAddr{address}, &value, sizeof value);
  }
};

struct Verdict {
  enum class Kind {
    forward,       // The deputy executes it as its row describes.
    answer,        // It returns `value`.
    run_here,      // The guest's own kernel executes it.
    go_home,       // The process goes home, for `reason`, and executes it there.
    checkpoint,    // It is issued again after a checkpoint.
    interrupt,     // It was given up at home; `value` says whether it had begun.
    needs_worker,  // See Request::may_block.
    ended,         // The guest is being killed, and the call with it.
  };

  Kind kind = Kind::forward;
  i64 value = 0;
  std::string reason;
  std::shared_ptr<const Fd> descriptor;  // The guest's own kernel gets this first, at `descriptor_at`.
  HomeFd descriptor_at;
  bool is_descriptor_optional = false;  // If the guest cannot get it, only `afterwards` is left out.
  // This runs on the same worker after the call has been let go. After an answer, the thread stops until this resumes
  // it.
  std::function<void()> afterwards;

  static Verdict forward() { return {}; }
  static Verdict answer(i64 result) { return {Kind::answer, result}; }
  static Verdict run_here() { return {Kind::run_here}; }
  static Verdict go_home(std::string why) { return {Kind::go_home, 0, std::move(why)}; }
  static Verdict checkpoint() { return {Kind::checkpoint}; }
  static Verdict interrupt(bool had_begun) { return {Kind::interrupt, had_begun ? 1 : 0}; }
  static Verdict needs_worker() { return {Kind::needs_worker}; }
  static Verdict ended() { return {Kind::ended}; }
};

// Ends a Verdict::afterwards. With a reason, the answer is withdrawn and the process repeats the call at home.
void resume_behind_call(GuestThread& thread, const char* reason_to_go_home);

// What hangs on a row of the table (syscalls::Handler). Either function may be null.
struct Handlers {
  Verdict (*before)(Request& request) = nullptr;
  // It gets the result of the forwarded call, whose output is in the guest's memory by then.
  Verdict (*after)(Request& request, i64 result) = nullptr;
};

Handlers handlers_of(syscalls::Handler handler);

// Decides about a call that has just been trapped, and carries out what the host does itself.
Verdict dispatch(Request& request);

}  // namespace omig::host
