// SPDX-License-Identifier: Apache-2.0
#include "homed/process/onlooker.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <linux/close_range.h>
#include <poll.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <cerrno>
#include <cstring>
#include <string_view>

#include "homed/process/memory_users.h"
#include "homed/process/named_files.h"
#include "homed/process/proc.h"
#include "homed/process/sharing.h"
#include "lib/base/paths.h"
#include "lib/base/patience.h"
#include "lib/cluster/job.h"
#include "lib/monitor/job_usage.h"

namespace omig {

struct Sheet {
  static constexpr size_t kQuestions = 1024;

  std::string take_written() { return {bytes.data(), written.exchange(0)}; }

  std::atomic<size_t> written;
  std::array<Question, kQuestions> questions;
  std::array<char, 128 << 10> bytes;
};

namespace {

// The child sends one of these, and after the second waits until homed has emptied the sheet.
constexpr char kDone = 'd', kFull = 'f';

constexpr milliseconds kPatience{1'000};

i64 now_ms() {
  return std::chrono::duration_cast<milliseconds>(std::chrono::steady_clock::now().time_since_epoch()).count();
}

// What the child writes on the sheet, behind the questions: an answer of `size` bytes, which follow; or (size -1) whom
// it is about to look at for the present question, if that is not the one whom the question is about.
struct Piece {
  i32 size = 0;
  pid_t pid = 0;
  uid_t user = 0;
};

// ---- in the child ----

constexpr int kCall = 3;

void put(Sheet& sheet, Piece piece, std::string_view text = "") {
  for (std::string_view rest : {std::string_view(reinterpret_cast<const char*>(&piece), sizeof piece), text}) {
    while (!rest.empty()) {
      if (char word = kFull; sheet.written == sheet.bytes.size())
        if (write(kCall, &word, 1) != 1 || read(kCall, &word, 1) != 1) _exit(1);
      const size_t copied = rest.copy(&sheet.bytes[sheet.written], sheet.bytes.size() - sheet.written);
      sheet.written += copied;
      rest.remove_prefix(copied);
    }
  }
}

constexpr size_t kMostText = 4'096;  // of what a process says of itself: homed asks for that of thousands at once

// Users' environments may be megabytes.
std::string said_to_homed(std::string_view environment) {
  std::string said;
  for (const char* name : {"OMIG_DIR", cluster::kJobVariable, monitor::kJobIdVariable})
    if (const auto value = environment_variable(environment, name))
      said += std::string(name) + "=" + value->substr(0, kMostText) + '\0';
  if (preloads_libomig(environment))
    said += std::string("LD_PRELOAD=libomig.so") + '\0';  // The whole list may be too long.
  return said;
}

std::string state_dir_by(pid_t pid, const std::string& environment) {
  const auto uid = effective_uid(read_status(pid));
  if (!uid) return "";
  const Variable get = [&](std::string_view name) { return environment_variable(environment, name); };
  // Root's homed has the programs of users who have no homed; a user's has all of his.
  return canonical_path(geteuid() == 0 ? state_dir_of(get, *uid) : own_state_dir_of(get, *uid)).substr(0, kMostText);
}

std::string answer_to(const Question& q, const MayLook& may_look) {
  const auto file = [&](const char* name) { return read_text_file("/proc/" + std::to_string(q.pid) + "/" + name); };
  switch (q.look) {
    case Look::engine: return has_engine(q.pid) ? kHasEngine : "";
    case Look::anchor: {
      const auto anchor = read_anchor(q.pid);
      return anchor ? std::string(reinterpret_cast<const char*>(&*anchor), sizeof *anchor) : "";
    }
    case Look::io: return read_kernel_file(proc_file(q.pid, "io")).value_or("");
    case Look::environment: return said_to_homed(file("environ").value_or(""));
    case Look::state_dir: {
      const auto environment = file("environ");
      return environment ? state_dir_by(q.pid, *environment) : "";
    }
    case Look::command: return command_line(q.pid);
    case Look::stays:
      return why_stays(q.pid, {.ignore_tracer = q.ignore_tracer,
                               .held = q.held,
                               .leave_others = q.leave_others,
                               .may_look = may_look})
          .value_or("");
    case Look::shared_by_now: return why_shared_by_now(q.pid, may_look).value_or("");
    case Look::shareable: return has_shareable_mappings(q.pid) ? "1" : "";
    case Look::lendable: return lending::find_users(q.pid, may_look).to_text();
    case Look::set_host: return set_host_in_anchor(q.pid, q.token, q.host) ? "1" : "";
  }
  return "";
}

// The kernel ends this process (SIGPROF) when it has computed for so long from now on.
void compute_for(milliseconds most) {
  const auto whole = std::chrono::duration_cast<std::chrono::seconds>(most);
  const itimerval end{{}, {whole.count(), std::chrono::microseconds(most - whole).count()}};
  setitimer(ITIMER_PROF, &end, nullptr);
}

// Until homed has gone. Whom not to look at it knows as of its beginning, and that is enough: when somebody comes to be
// barred there is a new child.
void serve(Sheet& sheet, const Bars& bars, milliseconds most_work) {
  constexpr i64 kRenewalsPerLimit = 50;
  KernelFileCache files;  // The descriptors in homed's own are closed here.
  i64 limited_ms = 0;
  u32 count = 0;
  while (read(kCall, &count, sizeof count) == sizeof count) {
    const auto may_look = [&](pid_t other) {
      const uid_t user = answerable_user(other);
      if (!bars.allow(other, user, now_ms())) return false;
      put(sheet, {-1, other, user});
      return true;
    };
    for (const Question& q : std::span(sheet.questions).first(count)) {
      if (now_ms() - limited_ms >= most_work.count() / kRenewalsPerLimit) {
        compute_for(most_work);
        limited_ms = now_ms();
      }
      const std::string text = answer_to(q, may_look);
      put(sheet, {static_cast<i32>(text.size()), q.pid, q.user}, text);
    }
    if (write(kCall, &kDone, 1) != 1) return;
  }
}

// Nothing of homed's is left in it: a child that hangs must hold neither its lock nor its connections.
[[noreturn]] void become_onlooker(int call, Sheet& sheet, const Bars& bars, milliseconds most_work) {
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  prctl(PR_SET_NAME, "homed-onlooker");
  for (int signal = 1; signal < 65; ++signal) ::signal(signal, SIG_DFL);
  sigset_t none;
  sigemptyset(&none);
  sigprocmask(SIG_SETMASK, &none, nullptr);
  setsid();
  // Out of the way first, or one dup2 would overwrite the source of another.
  call = fcntl(call, F_DUPFD, 10);
  const int null = fcntl(open("/dev/null", O_RDWR), F_DUPFD, 10);
  for (const int standard : {0, 1, 2}) dup2(null, standard);
  dup2(call, kCall);
  close_range(kCall + 1, ~0u, 0);
  if (chdir("/") != 0) _exit(1);
  try {
    serve(sheet, bars, most_work);
  } catch (...) {  // no memory
  }
  _exit(0);
}

// ---- in homed ----

// It has closed its end of the call, so it is ending; whoever reaps homed's children has not done so yet.
bool was_overworked(pid_t child) {
  siginfo_t end{};
  return waitid(P_PID, static_cast<id_t>(child), &end, WEXITED | WNOWAIT) == 0 && end.si_status == SIGPROF &&
         end.si_code == CLD_KILLED;
}

struct Replies {
  std::vector<std::string> answers;  // to the first questions; to all, if nothing has gone wrong
  Piece at;                          // whom the child looked at last
};

Replies parse_sheet(std::string_view rest, std::span<const Question> questions) {
  Replies sheet{{}, {-1, questions.front().pid, questions.front().user}};
  while (sheet.answers.size() < questions.size() && rest.size() >= sizeof(Piece)) {
    Piece piece;
    std::memcpy(&piece, rest.data(), sizeof piece);
    rest.remove_prefix(sizeof piece);
    if (piece.size < 0) {
      sheet.at = piece;
      continue;
    }
    const auto size = static_cast<size_t>(piece.size);
    if (rest.size() < size) break;
    sheet.answers.emplace_back(rest.substr(0, size));
    rest.remove_prefix(size);
    if (sheet.answers.size() == questions.size()) break;
    const Question& next = questions[sheet.answers.size()];
    sheet.at = {-1, next.pid, next.user};
  }
  return sheet;
}

}  // namespace

std::optional<Anchor> anchor_in(const Answer& answer) {
  Anchor anchor;
  if (!answer || answer->size() != sizeof anchor) return std::nullopt;
  std::memcpy(&anchor, answer->data(), sizeof anchor);
  return anchor;
}

bool Onlooker::start() {
  int ends[2] = {-1, -1};
  void* const shared = mmap(nullptr, sizeof(Sheet), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
  if (shared == MAP_FAILED) return false;
  sheet_.reset(new (shared) Sheet, [](Sheet* sheet) { munmap(sheet, sizeof(Sheet)); });
  if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) != 0) return false;
  call_ = Fd(ends[0]);
  const Fd theirs(ends[1]);
  pid_ = fork();
  if (pid_ == 0) become_onlooker(theirs.get(), *sheet_, bars_, most_work_);
  if (pid_ < 0) call_.reset();
  return pid_ > 0;
}

bool Onlooker::begin(std::span<const Question> questions, std::optional<SameCpu>* together) {
  if (!call_) {
    const bool started = start();
    if (!started && !told_)
      log_(fmt::format("cannot start the helper that inspects processes: {}", std::strerror(errno)));
    told_ = !started;
    if (!started) return false;
  }
  // The pid of a child that has hung up may be another process' by now.
  if (pollfd state{call_.get(), 0, 0}; poll(&state, 1, 0) == 0) together->emplace(pid_);
  std::ranges::copy(questions, sheet_->questions.begin());
  const auto count = static_cast<u32>(questions.size());
  const bool begun = send(call_.get(), &count, sizeof count, MSG_NOSIGNAL) == sizeof count;
  if (!begun) together->reset();
  if (!begun) call_.reset();  // which ends it
  return begun;
}

// It is given up when it sleeps for a second over one process. One that computes, or waits for its turn, does not hang:
// the mappings of a large program take their time. What is too much of that it knows itself (compute_for).
Onlooker::End Onlooker::wait_for_end(std::string* written) {
  Patience patience(kPatience);
  size_t progress = 0;
  for (;;) {
    const bool said = patience.spend([&](milliseconds slice) {
      pollfd polled{call_.get(), POLLIN, 0};
      return poll(&polled, 1, static_cast<int>(slice.count())) > 0;
    });
    char word = 0;
    if (said && recv(call_.get(), &word, 1, MSG_DONTWAIT) != 1)
      return was_overworked(pid_) ? End::overworked : End::died;
    if (word == kDone) return End::answered;
    if (word == kFull) {
      *written += sheet_->take_written();
      send(call_.get(), &word, 1, MSG_NOSIGNAL);
    }
    const auto child = read_stat(pid_);
    if (const size_t now = written->size() + sheet_->written; now != progress || (child && child->state == 'R')) {
      progress = now;
      patience = Patience(kPatience);
    } else if (patience.over()) {
      return End::silent;
    }
  }
}

void Onlooker::blame(pid_t pid, uid_t user, End end) {
  const i64 barred_ms = bars_.add(pid, user, now_ms());
  if (end == End::silent) waited_in_vain_ += kPatience;
  const auto uid = static_cast<i32>(user);  // -1: it had ended before it could be asked for
  const std::string others =
      barred_ms == 0 ? "" : fmt::format(", and any other of uid {} for {} s", uid, barred_ms / 1000);
  if (end == End::overworked)
    log_(
        fmt::format("process {} of uid {} takes too long to inspect, because it has very many mappings, files or "
                    "threads; homed skips it for a while{}",
                    pid, uid, others));
  else
    log_(fmt::format(
        "process {} of uid {} cannot be inspected, because its memory or a file system that it uses does not answer; "
        "homed skips it for a while{}; if that goes on, kill it and check its FUSE and NFS mounts",
        pid, uid, others));
}

std::vector<Answer> Onlooker::ask(std::vector<Question> questions) {
  std::vector<Answer> answers(questions.size());
  std::vector<Question> asked;
  std::vector<Answer*> places;
  for (size_t i = 0; i < questions.size(); ++i) {
    Question& q = questions[i];
    if (q.user == kNoUser)
      q.user = i > 0 && questions[i - 1].pid == q.pid ? questions[i - 1].user : answerable_user(q.pid);
    if (!bars_.allow(q.pid, q.user, now_ms())) continue;
    asked.push_back(q);
    places.push_back(&answers[i]);
  }
  for (size_t done = 0; done < asked.size();) {
    const size_t end = std::min(asked.size(), done + Sheet::kQuestions);
    for (std::string& answer : exchange(std::span(asked).subspan(done, end - done))) *places[done++] = std::move(answer);
    if (done < end) break;
  }
  return answers;
}

std::vector<std::string> Onlooker::exchange(std::span<const Question> asked) {
  std::optional<SameCpu> together;
  // A child that has ended since the last time is noticed by the first attempt.
  if (!begin(asked, &together) && !begin(asked, &together)) return {};
  std::string written;
  const End end = wait_for_end(&written);
  together.reset();
  if (end == End::silent) kill(pid_, SIGKILL);  // it holds its end of the call, so it is still the same process
  Replies sheet = parse_sheet(written + sheet_->take_written(), asked);
  if (end == End::answered) return std::move(sheet.answers);
  // Whoever reaps homed's children (children.h) reaps it, whenever that will be.
  call_.reset();
  sheet_.reset();
  pid_ = -1;
  if (end == End::died)
    log_("the helper that inspects processes was killed; homed starts another");
  else if (sheet.answers.size() < asked.size())
    blame(sheet.at.pid, sheet.at.user, end);
  return std::move(sheet.answers);
}

std::optional<std::string> Onlooker::why_stays(pid_t pid, const ReasonsQuery& query) {
  const Answer answer = ask({.look = Look::stays,
                             .pid = pid,
                             .ignore_tracer = query.ignore_tracer,
                             .held = query.held,
                             .leave_others = query.leave_others});
  if (!answer) return "inspecting it takes too long; homed.log says why";
  return answer->empty() ? std::nullopt : answer;
}

std::vector<std::string> Onlooker::command_lines(const std::vector<pid_t>& pids) {
  std::vector<Question> questions;
  for (const pid_t pid : pids) questions.push_back({Look::command, pid});
  std::vector<std::string> lines;
  for (const Answer& answer : ask(std::move(questions))) lines.push_back(answer.value_or("?"));
  return lines;
}

}  // namespace omig
