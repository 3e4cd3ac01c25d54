// SPDX-License-Identifier: Apache-2.0
// Whoever looks at others for homed comes back, or is replaced. A process whose memory never answers is one whose page
// faults go to a userfaultfd that nobody reads: for who waits that is the same as a silent file system.
#include "homed/process/onlooker.h"

#include <fcntl.h>
#include <gtest/gtest.h>
#include <linux/userfaultfd.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include <chrono>
#include <fstream>
#include <functional>

#include "homed/process/proc.h"
#include "lib/os/cpu_clock.h"

namespace omig {
namespace {

using Clock = std::chrono::steady_clock;

constexpr uid_t kUser = 54'321, kAnother = 54'322;

// A child that has said that it is ready, and then sleeps; killed at the end.
class Sleeper {
 public:
  explicit Sleeper(const std::function<bool()>& prepare = {}, uid_t user = geteuid()) {
    int ends[2];
    if (pipe2(ends, O_CLOEXEC) != 0) return;
    pid_ = fork();
    if (pid_ == 0) {
      if ((prepare && !prepare()) || (user != geteuid() && setuid(user) != 0)) _exit(1);
      prctl(PR_SET_PDEATHSIG, SIGKILL);  // setuid clears it
      if (write(ends[1], "", 1) != 1) _exit(1);
      for (;;) pause();
    }
    close(ends[1]);
    char byte = 0;
    ready_ = read(ends[0], &byte, 1) == 1;
    close(ends[0]);
  }
  Sleeper(const Sleeper&) = delete;
  Sleeper& operator=(const Sleeper&) = delete;
  ~Sleeper() {
    kill(pid_, SIGKILL);
    waitpid(pid_, nullptr, 0);
  }
  pid_t pid() const { return pid_; }
  bool ready() const { return ready_; }

 private:
  pid_t pid_ = -1;
  bool ready_ = false;
};

// Where homed looks for the engine and the anchor.
bool fall_silent() {
  constexpr size_t kBytes = 2 << 20;
  void* const place = reinterpret_cast<void*>(kEngineBase);
  if (mmap(place, kBytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED, -1, 0) != place)
    return false;
  const int faults = static_cast<int>(syscall(SYS_userfaultfd, O_CLOEXEC));
  uffdio_api api{};
  api.api = UFFD_API;
  uffdio_register all{};
  all.range.start = kEngineBase;
  all.range.len = kBytes;
  all.mode = UFFDIO_REGISTER_MODE_MISSING;
  return faults >= 0 && ioctl(faults, UFFDIO_API, &api) == 0 && ioctl(faults, UFFDIO_REGISTER, &all) == 0;
}

class OnlookerTest : public testing::Test {
 protected:
  // homed's Children do it there.
  ~OnlookerTest() override {
    for (const pid_t pid : children_) {
      kill(pid, SIGKILL);
      waitpid(pid, nullptr, 0);
    }
  }
  std::vector<Answer> ask(std::vector<Question> questions) {
    std::vector<Answer> answers = onlooker_.ask(std::move(questions));
    note();
    return answers;
  }
  void note() {
    if (onlooker_.pid() > 0 && (children_.empty() || children_.back() != onlooker_.pid()))
      children_.push_back(onlooker_.pid());
  }

  std::vector<std::string> log_;
  Onlooker onlooker_{[this](std::string_view line) { log_.emplace_back(line); }};
  std::vector<pid_t> children_;  // one after the other; but for those that had to be killed, which `ask` does not see
};

TEST_F(OnlookerTest, AnswersInOrder) {
  const Sleeper one, other;
  const std::string own = command_line(getpid());
  const auto answers = ask({{Look::command, getpid()},
                            {Look::command, one.pid()},
                            {Look::engine, other.pid()},
                            {Look::anchor, one.pid()},
                            {Look::io, other.pid()}});
  ASSERT_EQ(answers.size(), 5u);
  EXPECT_EQ(answers[0], own);
  EXPECT_EQ(answers[1], own);
  EXPECT_EQ(answers[2], "");
  EXPECT_EQ(answers[3], "");
  EXPECT_EQ(anchor_in(answers[3]), std::nullopt);
  ASSERT_TRUE(answers[4]);
  EXPECT_TRUE(answers[4]->starts_with("rchar: ")) << *answers[4];
  EXPECT_EQ(onlooker_.command_lines({getpid(), one.pid()}), (std::vector{own, own}));
  EXPECT_EQ(children_, std::vector{onlooker_.pid()}) << "one child for all";
  EXPECT_TRUE(log_.empty()) << log_.front();
}

TEST_F(OnlookerTest, AnswersMoreThanItsSheetHolds) {
  Anchor anchor;
  anchor.moves = 7;
  const Sleeper away([&] {
    constexpr int kFlags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED;
    void* const page = mmap(reinterpret_cast<void*>(kAnchorAddress), kPageSize, PROT_READ | PROT_WRITE, kFlags, -1, 0);
    if (page != MAP_FAILED) new (page) Anchor(anchor);
    return page != MAP_FAILED;
  });
  const auto answers = ask(std::vector<Question>(2500, {Look::anchor, away.pid()}));
  const auto is_right = [](const Answer& each) { return anchor_in(each).value_or(Anchor()).moves == 7; };
  EXPECT_EQ(std::ranges::count_if(answers, is_right), 2500);
  EXPECT_TRUE(log_.empty()) << log_.front();
}

TEST_F(OnlookerTest, FindsTheAnchor) {
  const Sleeper away([] {
    void* const page = reinterpret_cast<void*>(kAnchorAddress);
    if (mmap(page, kPageSize, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED, -1, 0) != page)
      return false;
    auto* const anchor = new (page) Anchor;
    anchor->where = Where::away;
    anchor->moves = 3;
    return true;
  });
  ASSERT_TRUE(away.ready());
  const auto anchor = anchor_in(ask({{Look::anchor, away.pid()}}).front());
  ASSERT_TRUE(anchor);
  EXPECT_EQ(anchor->where, Where::away);
  EXPECT_EQ(anchor->moves, 3u);
}

// Many answers are more than a socket or a pipe holds. Of a long environment comes what is meant for homed.
TEST_F(OnlookerTest, LongAnswersComeWhole) {
  constexpr size_t kVariables = 12, kEach = 100'000, kQuestions = 200;
  int ends[2];
  ASSERT_EQ(pipe2(ends, O_CLOEXEC), 0);
  const pid_t pid = fork();
  if (pid == 0) {
    std::vector<std::string> variables(kVariables, "V=" + std::string(kEach, 'x'));
    variables.insert(variables.end(), {"OMIG_JOB=lock", "OMIG_DIR=" + std::string(kEach, 'd')});
    std::vector<char*> environment;
    for (std::string& each : variables) environment.push_back(each.data());
    environment.push_back(nullptr);
    const std::string seconds(4'000, '1');
    execle("/bin/sleep", "sleep", seconds.c_str(), nullptr, environment.data());
    _exit(1);
  }
  close(ends[1]);
  char byte = 0;
  EXPECT_EQ(read(ends[0], &byte, 1), 0) << "closed by the exec";
  close(ends[0]);
  // It has its new command line a little later than it has closed that.
  const auto sleeps = [&] {
    const auto stat = read_stat(pid);
    return stat && stat->state == 'S';
  };
  while (!sleeps()) usleep(1'000);
  std::vector<Question> questions(kQuestions, {Look::command, pid});
  questions.push_back({Look::environment, pid});
  const auto answers = ask(questions);
  for (size_t i = 0; i < kQuestions; ++i) ASSERT_EQ(answers[i], "sleep " + std::string(4'000, '1')) << i;
  const std::string said = answers.back().value_or("");
  EXPECT_EQ(environment_variable(said, "OMIG_JOB"), "lock");
  EXPECT_TRUE(environment_variable(said, "OMIG_DIR"));
  EXPECT_LT(said.size(), 10'000u);
  kill(pid, SIGKILL);
  waitpid(pid, nullptr, 0);
}

TEST_F(OnlookerTest, HoldsNothingOfHomeds) {
  const Sleeper other;
  ask({{Look::engine, other.pid()}});
  // Three times /dev/null, and the call. The sheet is a mapping.
  EXPECT_EQ(list_numbers("/proc/" + std::to_string(onlooker_.pid()) + "/fd").size(), 4u);
}

TEST_F(OnlookerTest, IsReplacedWhenItIsKilled) {
  const Sleeper other;
  ask({{Look::engine, other.pid()}});
  kill(children_.front(), SIGKILL);
  siginfo_t end{};
  waitid(P_PID, static_cast<id_t>(children_.front()), &end, WEXITED | WNOWAIT);
  EXPECT_EQ(ask({{Look::engine, other.pid()}}).front(), "");
  EXPECT_EQ(children_.size(), 2u);
}

TEST_F(OnlookerTest, ASilentProcessCostsASecondOnce) {
  const Sleeper one, silent(fall_silent), other;
  if (!silent.ready()) GTEST_SKIP() << "no userfaultfd here that stops the kernel as well (not root?)";
  const std::vector<Question> all{{Look::engine, one.pid()}, {Look::engine, silent.pid()}, {Look::engine, other.pid()}};
  ask({all.front()});
  const auto began = Clock::now();
  EXPECT_EQ(ask(all), (std::vector<Answer>{"", std::nullopt, std::nullopt}));
  EXPECT_GE(Clock::now() - began, std::chrono::milliseconds(900));
  ASSERT_EQ(log_.size(), 1u);
  EXPECT_TRUE(log_.front().starts_with("process " + std::to_string(silent.pid()) + " of uid ")) << log_.front();
  EXPECT_EQ(onlooker_.pid(), -1);

  EXPECT_EQ(ask(all), (std::vector<Answer>{"", std::nullopt, ""}));
  EXPECT_EQ(ask({all[1]}), std::vector<Answer>{std::nullopt});
  EXPECT_TRUE(onlooker_.why_stays(silent.pid()));
  EXPECT_EQ(log_.size(), 1u) << "it was looked at again";
  EXPECT_EQ(onlooker_.waited_in_vain(), std::chrono::seconds(1));
}

// Views of one page that the kernel cannot join.
bool map_views(int count) {
  const int written = memfd_create("many", MFD_CLOEXEC);
  if (ftruncate(written, kPageSize) != 0) return false;
  const int file = open(("/proc/self/fd/" + std::to_string(written)).c_str(), O_RDONLY | O_CLOEXEC);
  for (int i = 0; i < count; ++i)
    if (mmap(nullptr, kPageSize, PROT_READ, MAP_SHARED, file, 0) == MAP_FAILED) return false;
  return true;
}

TEST_F(OnlookerTest, ManyMappingsCostTheirNumberAndNotItsSquare) {
  const Sleeper few([] { return map_views(6'000); }), one([] { return map_views(60'000); });
  if (!one.ready()) GTEST_SKIP() << "so many mappings are not allowed here";
  const Question stays{Look::stays, one.pid()};
  ask({{Look::stays, few.pid()}});
  const auto few_ns = process_cpu_ns(onlooker_.pid());
  ask({stays});
  const auto both_ns = process_cpu_ns(onlooker_.pid());
  ASSERT_TRUE(few_ns && both_ns) << (log_.empty() ? "" : log_.front());
  EXPECT_LT(*both_ns - *few_ns, 40 * *few_ns);  // Their number gives a factor of 10, and its square one of 100.

  Onlooker hurried([this](std::string_view line) { log_.emplace_back(line); }, milliseconds(10));
  EXPECT_EQ(hurried.ask(stays), std::nullopt);
  ASSERT_EQ(log_.size(), 1u);
  EXPECT_TRUE(log_.front().starts_with("process " + std::to_string(one.pid()) + " of uid ")) << log_.front();
  EXPECT_NE(log_.front().find("takes too long"), std::string::npos) << log_.front();
}

TEST_F(OnlookerTest, WhoHasSeveralSilentOnesIsLeftAlone) {
  if (geteuid() != 0) GTEST_SKIP() << "not root: cannot become somebody else";
  const Sleeper one(fall_silent, kUser), two(fall_silent, kUser), three(fall_silent, kUser), four(fall_silent, kUser);
  if (!four.ready()) GTEST_SKIP() << "no userfaultfd here";
  const Sleeper other({}, kAnother);
  const std::vector<Question> all{{Look::engine, one.pid()},
                                  {Look::engine, two.pid()},
                                  {Look::engine, three.pid()},
                                  {Look::engine, four.pid()},
                                  {Look::engine, other.pid()}};
  for (size_t i = 0; i < Bars::kMost; ++i) EXPECT_EQ(ask(all).back(), std::nullopt);
  EXPECT_EQ(ask(all).back(), "");
  ASSERT_EQ(log_.size(), Bars::kMost);
  EXPECT_NE(log_.back().find("any other of uid 54321 for 60 s"), std::string::npos) << log_.back();
}

TEST(Bars, AProcessForAWhileAndThenItsUser) {
  const Sleeper one, two, three, other;
  Bars bars;
  const uid_t user = answerable_user(one.pid());
  i64 now_ms = 5'000;
  const auto allowed = [&](const Sleeper& s) { return bars.allow(s.pid(), user, now_ms); };
  EXPECT_EQ(bars.add(one.pid(), user, now_ms), 0);
  EXPECT_FALSE(allowed(one));
  EXPECT_TRUE(allowed(other));
  now_ms += Bars::kMinute_ms;  // that was too long ago to count
  EXPECT_EQ(bars.add(two.pid(), user, now_ms), 0);
  EXPECT_EQ(bars.add(three.pid(), user, now_ms), 0);
  EXPECT_TRUE(allowed(other));
  EXPECT_EQ(bars.add(three.pid(), user, now_ms), Bars::kMinute_ms);
  EXPECT_FALSE(allowed(other));
  EXPECT_TRUE(bars.allow(other.pid(), user + 1, now_ms));
  now_ms += Bars::kMinute_ms;
  EXPECT_TRUE(allowed(other));
  EXPECT_TRUE(allowed(one));
  EXPECT_FALSE(allowed(three)) << "the second time for longer";
  for (size_t i = 1; i < Bars::kMost; ++i) EXPECT_EQ(bars.add(two.pid(), user, now_ms), 0);
  EXPECT_EQ(bars.add(two.pid(), user, now_ms), 2 * Bars::kMinute_ms) << "the second time for longer";
}

// In a user namespace of kUser's, as one of the others that /etc/subuid may give him.
bool become_another_of_his() {
  constexpr const char* kMap = "0 100000 1";
  int made[2], mapped[2];
  if (pipe2(made, O_CLOEXEC) != 0 || pipe2(mapped, O_CLOEXEC) != 0) return false;
  const std::string map = "/proc/" + std::to_string(getpid()) + "/uid_map";
  char byte = 0;
  if (fork() == 0) {  // root still, as newuidmap is
    close(made[1]);
    const bool told = read(made[0], &byte, 1) == 1;
    if (told && (std::ofstream(map) << kMap).flush()) byte = write(mapped[1], "", 1) == 1;
    _exit(0);
  }
  close(mapped[1]);
  return setuid(kUser) == 0 && unshare(CLONE_NEWUSER) == 0 && write(made[1], "", 1) == 1 &&
         read(mapped[0], &byte, 1) == 1 && setuid(0) == 0;
}

// By /etc/subuid a user is many, but only in a namespace that he has made.
TEST(Bars, WhoMadeTheNamespaceAnswersForIt) {
  if (geteuid() != 0) GTEST_SKIP() << "not root: cannot become somebody else";
  const Sleeper inside(become_another_of_his);
  if (!inside.ready()) GTEST_SKIP() << "users may not make user namespaces here";
  const auto status = read_text_file("/proc/" + std::to_string(inside.pid()) + "/status");
  EXPECT_EQ(effective_uid(status.value_or("")), 100'000u);
  EXPECT_EQ(answerable_user(inside.pid()), kUser);
  EXPECT_EQ(answerable_user(getpid()), 0u);
}

}  // namespace
}  // namespace omig
