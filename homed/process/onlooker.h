// SPDX-License-Identifier: Apache-2.0
// Looks at other processes for homed, which has one thread and must not wait for anybody.
//
// To read a process' memory, its list of mappings or a path that it chose may take for ever: behind a page there may be
// a file of a FUSE file system whose daemon never answers, or of an NFS server that is down, and who changes his
// mappings while he waits for such a file locks everybody out who wants to read them. Any user can bring that about. So
// a child of homed's reads them, and one that does not come back is killed and replaced. So is one that computes for
// long over one question: there are many ways to make /proc long.
//
// All questions of a scan are asked together, for on a busy machine each switch to the child and back takes a while.
// They lie in memory that both share (the sheet), and the child writes each answer there as soon as it has it. So
// nobody is woken but by the last one, and when no more come it is plain which process the child waits for.
#pragma once

#include <sys/types.h>

#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "homed/process/bars.h"
#include "homed/process/reasons.h"
#include "lib/image/anchor.h"
#include "lib/link/peer.h"
#include "lib/link/sealed.h"
#include "lib/os/same_cpu.h"

namespace omig {

enum class Look : u32 {
  engine,         // kHasEngine: it is mapped in it; or ""
  anchor,         // its bytes (anchor_in); "": it never left home
  io,             // /proc/PID/io
  environment,    // what it says to homed: OMIG_DIR, OMIG_JOB and OMIG_JOB_ID, as in /proc/PID/environ
  state_dir,      // which its environment names, without links; "": that cannot be read
  command,        // command_line (proc.h)
  stays,          // why_stays (reasons.h); "": it can move
  shared_by_now,  // why_shared_by_now (sharing.h); "": it is not
  shareable,      // has_shareable_mappings (named_files.h); "": it has none
  lendable,       // find_users (homed/process/memory_users.h)
  set_host,       // This one writes: set_host_in_anchor (proc.h). "": it has not been done
};

struct Question {
  Look look{};
  pid_t pid = 0;
  uid_t user = kNoUser;  // answerable_user, if it is known; else `ask` finds out
  bool ignore_tracer = false, held = false, leave_others = false;  // of `stays`, as in ReasonsQuery
  Endpoint host{};                                                 // This and the token are for `set_host`.
  Token token{};
};

inline constexpr const char* kHasEngine = "1";

// Nothing: one may not look at that process any more, or it was not its turn, because another one did not answer.
using Answer = std::optional<std::string>;

struct Sheet;

class Onlooker {
 public:
  // Of CPU time, for one question.
  static constexpr milliseconds kMostWork{5'000};

  // `log` is told when a process does not answer, and what to do.
  explicit Onlooker(std::function<void(std::string_view)> log, milliseconds most_work = kMostWork)
      : log_(std::move(log)), most_work_(most_work) {}

  // The answers, in the order of the questions. Waits for a second at most if a process does not answer.
  std::vector<Answer> ask(std::vector<Question> questions);
  Answer ask(const Question& question) { return ask(std::vector{question}).front(); }

  // As the functions of these names; a process that does not answer cannot move.
  std::optional<std::string> why_stays(pid_t pid, const ReasonsQuery& query = {});
  std::vector<std::string> command_lines(const std::vector<pid_t>& pids);

  pid_t pid() const { return pid_; }  // of the child; -1: there is none
  // So far, for processes that are barred since.
  milliseconds waited_in_vain() const { return waited_in_vain_; }

 private:
  enum class End { answered, silent, overworked, died };

  // Returns the answers to the first questions, and to all if nothing has gone wrong.
  std::vector<std::string> exchange(std::span<const Question> asked);
  // Returns false if there is no child that could be asked.
  bool begin(std::span<const Question> questions, std::optional<SameCpu>* together);
  bool start();
  End wait_for_end(std::string* written);
  void blame(pid_t pid, uid_t user, End end);

  std::function<void(std::string_view)> log_;
  milliseconds most_work_;
  Fd call_;
  std::shared_ptr<Sheet> sheet_;
  pid_t pid_ = -1;
  Bars bars_;
  milliseconds waited_in_vain_{};
  bool told_ = false;  // that no child can be started
};

std::optional<Anchor> anchor_in(const Answer& answer);

}  // namespace omig
