// SPDX-License-Identifier: Apache-2.0
// The lab as its users meet it: through the command line, with real daemons. $OMCTL is the omctl under test.
//
// What needs root (or a cgroup) is skipped by name where it is not to be had, never silently passed.
#include <fcntl.h>
#include <gtest/gtest.h>
#include <poll.h>
#include <signal.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include <chrono>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <functional>
#include <nlohmann/json.hpp>
#include <random>
#include <sstream>
#include <string>
#include <vector>

namespace {

namespace fs = std::filesystem;
using std::string;

struct Outcome {
  int status = -1;  // as wait(2) gives it
  string out;
  int exit_code() const { return WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status); }
  std::vector<string> lines() const {
    std::vector<string> all;
    std::istringstream text(out);
    for (string line; std::getline(text, line);) all.push_back(line);
    return all;
  }
};

// Runs a shell command; stderr comes along only if the command says 2>&1.
Outcome shell(const string& command) {
  Outcome outcome;
  FILE* pipe = popen(command.c_str(), "r");
  char buffer[4096];
  for (size_t got; (got = fread(buffer, 1, sizeof buffer, pipe)) > 0;) outcome.out.append(buffer, got);
  outcome.status = pclose(pipe);
  return outcome;
}

// A number of seconds by which this test knows its own sleepers.
string nap() { return std::to_string(1'000'000 + getpid()); }

string omctl() {
  const char* path = getenv("OMCTL");
  return path ? path : "omctl";
}

class LabTest : public testing::Test {
 protected:
  void SetUp() override {
    ASSERT_EQ(access(omctl().c_str(), X_OK), 0) << "set OMCTL to the omctl to be tested, not " << omctl();
    char name[] = "/tmp/omig-lab-test.XXXXXX";
    ASSERT_NE(mkdtemp(name), nullptr);
    base_ = name;
    dir_ = base_ / "lab";
    unsetenv("OMIG_DIR");
  }

  void TearDown() override {
    if (base_.empty()) return;
    lab("down 2>/dev/null");
    shell("umount -R " + (base_ / "outer").string() + " 2>/dev/null");  // of a test that failed
    EXPECT_EQ(left_over(), "");
    fs::remove_all(base_);
  }

  // `omctl lab WHAT` on this test's lab; WHAT may go on with shell syntax.
  Outcome lab(const string& what) {
    size_t space = what.find(' ');
    string rest = space == string::npos ? "" : what.substr(space);
    return shell(omctl() + " lab " + what.substr(0, space) + " --dir " + dir_.string() + rest);
  }

  void up(const string& options) {
    Outcome outcome = lab("up " + options + " 2>&1");
    ASSERT_EQ(outcome.exit_code(), 0) << outcome.out;
  }

  // The beginning of a shell command that runs `omctl lab` without root.
  string lab_of_ordinary_user() {
    // The build may lie where that user may not look.
    fs::path bin = base_ / "bin";
    fs::create_directory(bin);
    fs::permissions(base_, fs::perms::all);
    string here = fs::path(omctl()).parent_path();
    for (string each :
         {here + "/omctl", here + "/../homed/homed", here + "/../homed/host/omig-host",
          here + "/../homed/host/omig-stub", here + "/../preload/libomig.so", here + "/../preload/omig-engine"})
      if (fs::exists(each)) fs::copy_file(each, bin / fs::path(each).filename());
    return "cd / && OMIG_LIBEXEC=" + bin.string() + " setpriv --reuid 65534 --regid 65534 --clear-groups " +
           bin.string() + "/omctl lab ";
  }

  nlohmann::json status() { return nlohmann::json::parse(lab("status --json").out); }
  bool has_namespaces() { return status()["mode"] == "namespaces"; }

  // Everything that a lab could have left on the machine: processes, cgroups, mounts, files.
  string left_over() {
    string found;
    std::error_code gone;
    for (const auto& entry : fs::directory_iterator("/proc", gone))
      if (file_holds(entry.path() / "environ", "OMIG_DIR=" + dir_.string() + "/"))
        found += "process " + entry.path().filename().string() + "\n";
    for (auto at = fs::recursive_directory_iterator("/sys/fs/cgroup", gone); at != fs::recursive_directory_iterator();
         at.increment(gone))
      if (!tag_.empty() && at->path().filename() == tag_) found += "cgroup " + at->path().string() + "\n";
    if (file_holds("/proc/self/mountinfo", " " + dir_.string())) found += "a mount\n";
    if (fs::exists(dir_)) found += dir_.string() + "\n";
    return found;
  }

  static bool file_holds(const fs::path& file, const string& text) {
    std::ifstream in(file, std::ios::binary);
    return string(std::istreambuf_iterator<char>(in), {}).find(text) != string::npos;
  }

  // The name of its cgroup, read while it is up.
  void remember_tag() {
    string cgroup = status()["cgroup"];
    if (!cgroup.empty()) tag_ = fs::path(cgroup).filename();
  }

  fs::path base_, dir_;
  string tag_;
};

TEST_F(LabTest, UpPrintsOneLinePerNodeAndReturnsWhenAllSeeEachOther) {
  Outcome outcome = lab("up --nodes 3");
  ASSERT_EQ(outcome.exit_code(), 0);
  ASSERT_EQ(outcome.lines().size(), 3u) << outcome.out;
  for (int id = 1; id <= 3; ++id) EXPECT_EQ(outcome.lines()[id - 1].rfind("node" + std::to_string(id) + " ", 0), 0u);
  remember_tag();
  auto report = status();
  EXPECT_EQ(report["complete"], true);
  ASSERT_EQ(report["nodes"].size(), 3u);
  for (const auto& node : report["nodes"]) EXPECT_EQ(node["sees"], 3) << node;
  EXPECT_EQ(lab("status").exit_code(), 0);
  EXPECT_EQ(lab("down").exit_code(), 0);
  EXPECT_EQ(left_over(), "");
}

TEST_F(LabTest, ExecIsTheCommand) {
  up("--nodes 2");
  remember_tag();
  EXPECT_EQ(lab("exec 1 -- sh -c 'exit 37'").exit_code(), 37);
  EXPECT_EQ(lab("exec node2 -- sh -c 'kill -TERM $$'").exit_code(), 128 + SIGTERM);
  EXPECT_EQ(shell("printf hello | " + omctl() + " lab exec --dir " + dir_.string() + " 1 -- tr a-z A-Z").out, "HELLO");
  EXPECT_EQ(shell("cd /usr && " + omctl() + " lab exec --dir " + dir_.string() + " 2 -- pwd").out, "/usr\n");
  EXPECT_EQ(lab("exec 2 -- printenv OMIG_DIR").out, (dir_ / "node2").string() + "\n");
  EXPECT_NE(lab("exec 2 -- sh -c 'grep -c libomig.so /proc/self/maps'").out, "0\n");
  EXPECT_EQ(lab("exec 1 -- echo -- -x --dir").out, "-- -x --dir\n");
  EXPECT_EQ(lab("exec 1 -- no-such-command 2>/dev/null").exit_code(), 127);
  EXPECT_EQ(lab("exec 1 -- omctl lab status >/dev/null").exit_code(), 0);  // this very omctl, this very lab
}

TEST_F(LabTest, NodesDifferInNameAddressAndPrivateDirectory) {
  up("--nodes 2");
  remember_tag();
  if (!has_namespaces()) GTEST_SKIP() << "needs root";
  string before = shell("ls /sys/class/net; cat /proc/net/route").out;
  for (string id : {"1", "2"}) {
    EXPECT_EQ(lab("exec " + id + " -- cat /proc/sys/kernel/hostname").out, "node" + id + "\n");
    EXPECT_NE(lab("exec " + id + " -- cat /proc/net/fib_trie").out.find("10.77.0." + id), string::npos);
    EXPECT_EQ(lab("exec " + id + " -- sh -c 'echo " + id + " >" + dir_.string() + "/private/mark'").exit_code(), 0);
  }
  for (string id : {"1", "2"})
    EXPECT_EQ(lab("exec " + id + " -- cat " + dir_.string() + "/private/mark").out, id + "\n");
  EXPECT_FALSE(fs::exists(dir_ / "private" / "mark"));
  EXPECT_EQ(shell("ls /sys/class/net; cat /proc/net/route").out, before) << "the host's network is nobody's business";
}

// Three busy processes for two seconds: the CPU time they get, as a part of one core.
double burn(const std::function<Outcome(const string&)>& run) {
  Outcome outcome =
      run("python3 -c 'import os,time\n"
          "t=time.time()\n"
          "for i in range(3):\n"
          "  if not os.fork():\n"
          "    while time.time()-t<2: pass\n"
          "    os._exit(0)\n"
          "for i in range(3): os.wait()\n"
          "u=os.times()\n"
          "print((u.children_user+u.children_system)/(time.time()-t))'");
  return std::atof(outcome.out.c_str());
}

TEST_F(LabTest, CpuShareIsKept) {
  up("--nodes 2 --cpu 40 --no-balance");  // else the other node's share counts as well
  remember_tag();
  if (status()["cpu_percent"].is_null()) GTEST_SKIP() << "needs a cgroup with the cpu controller";
  double got = burn([this](const string& command) { return lab("exec 1 -- " + command); });
  // The kernel looks at quotas by ticks, and how far it overshoots is the machine's: 0.41 to 0.56 was seen. Without any
  // limit it would be as many as there are CPUs.
  EXPECT_LE(got, 0.65);
  EXPECT_GT(got, 0.05);  // a busy machine may give less than the share, but not nothing
}

TEST_F(LabTest, RateIsKept) {
  up("--nodes 2 --rate 40");
  remember_tag();
  if (!has_namespaces()) GTEST_SKIP() << "needs root";
  // 10 MB from node 1 to node 2 over 40 Mbit/s: 2 s; without the limit a few ms.
  Outcome outcome = shell(omctl() + " lab exec --dir " + dir_.string() +
                          " 2 -- python3 -c 'import socket,subprocess,time\n"
                          "s=socket.create_server((\"10.77.0.2\",9000))\n"
                          "p=subprocess.Popen([\"" +
                          omctl() + "\",\"lab\",\"exec\",\"--dir\",\"" + dir_.string() +
                          "\",\"1\",\"--\",\"python3\",\"-c\",\"import "
                          "socket;socket.create_connection((\\\"10.77.0.2\\\",9000)).sendall(bytes(10**7))\"])\n"
                          "c,_=s.accept()\n"
                          "t=time.time();n=0\n"
                          "while True:\n"
                          "  d=c.recv(1<<20)\n"
                          "  if not d: break\n"
                          "  n+=len(d)\n"
                          "p.wait();print(n,time.time()-t)'");
  std::istringstream text(outcome.out);
  double bytes = 0, seconds = 0;
  text >> bytes >> seconds;
  EXPECT_EQ(bytes, 1e7);
  EXPECT_GT(seconds, 1.5);
}

TEST_F(LabTest, DownFindsWhatWasKilledHidOrForked) {
  up("--nodes 3");
  remember_tag();
  auto report = status();
  bool hidden = !string(report["cgroup"]).empty();
  lab("exec 1 -- sh -c 'setsid sleep " + nap() + " >/dev/null 2>&1 &'");
  if (hidden)
    lab("exec 1 -- sh -c 'setsid env -i sleep " + nap() + " >/dev/null 2>&1 &'");  // only its cgroup gives it away
  kill(report["nodes"][0]["homed_pid"].get<pid_t>(), SIGKILL);
  if (report["mode"] == "namespaces") {
    kill(report["nodes"][1]["holder_pid"].get<pid_t>(), SIGKILL);
    kill(report["bridge_holder_pid"].get<pid_t>(), SIGKILL);
  }
  EXPECT_NE(lab("status").exit_code(), 0);
  Outcome outcome = lab("down 2>&1");
  EXPECT_EQ(outcome.exit_code(), 0) << outcome.out;
  EXPECT_EQ(left_over(), "");
  EXPECT_EQ(shell("pgrep -fx 'sleep " + nap() + "'").out, "");
  EXPECT_EQ(lab("down 2>/dev/null").exit_code(), 0) << "once more does no harm";
}

TEST_F(LabTest, DownFromInsideRemovesDelayAndPrivateTmp) {
  up("--nodes 2 --delay 0.5 --private-tmp");
  remember_tag();
  if (!has_namespaces()) GTEST_SKIP() << "needs root";
  EXPECT_EQ(lab("exec 2 -- touch /tmp/left-behind").exit_code(), 0);
  const Outcome outcome =
      shell("cd / && " + omctl() + " lab exec --dir " + dir_.string() + " 1 -- omctl lab down 2>&1");
  EXPECT_EQ(outcome.exit_code(), 0) << outcome.out;
  EXPECT_EQ(left_over(), "");
}

TEST_F(LabTest, DownAfterAnUpThatWasKilled) {
  unsigned seed = std::random_device()();
  SCOPED_TRACE("seed " + std::to_string(seed));
  std::mt19937 random(seed);
  for (int round = 0; round < 15; ++round) {
    pid_t child = fork();
    if (child == 0) {
      int null = open("/dev/null", O_RDWR);
      dup2(null, 1);
      execl(omctl().c_str(), "omctl", "lab", "up", "--nodes", "3", "--dir", dir_.c_str(), nullptr);
      _exit(127);
    }
    // The moment of the kill is what this test varies; nothing is waited for.
    usleep(std::uniform_int_distribution<unsigned>(0, 250'000)(random));
    if (fs::exists(dir_ / "lab.json") && tag_.empty()) remember_tag();
    kill(child, SIGKILL);
    waitpid(child, nullptr, 0);
    Outcome outcome = lab("down 2>&1");
    EXPECT_EQ(outcome.exit_code(), 0) << outcome.out;
    EXPECT_EQ(left_over(), "") << "round " << round;
  }
}

TEST_F(LabTest, InterruptedUpCleansUpItself) {
  // A homed that never answers: `up` waits, and ^C ends the waiting.
  fs::path fake = base_ / "fake";
  fs::create_directory(fake);
  std::ofstream(fake / "homed") << "#!/bin/sh\nexec sleep " + nap() + "\n";
  fs::permissions(fake / "homed", fs::perms::owner_all);
  pid_t child = fork();
  if (child == 0) {
    setenv("OMIG_LIBEXEC", fake.c_str(), 1);
    int null = open("/dev/null", O_RDWR);
    dup2(null, 2);
    execl(omctl().c_str(), "omctl", "lab", "up", "--nodes", "2", "--dir", dir_.c_str(), nullptr);
    _exit(127);
  }
  auto limit = std::chrono::steady_clock::now() + std::chrono::seconds(20);
  while (shell("pgrep -fx 'sleep " + nap() + "'").out.empty() && std::chrono::steady_clock::now() < limit)
    usleep(20'000);
  kill(child, SIGINT);
  int status = 0;
  waitpid(child, &status, 0);
  EXPECT_TRUE(WIFEXITED(status) && WEXITSTATUS(status) == 1) << status;
  EXPECT_EQ(left_over(), "");
}

TEST_F(LabTest, TwoLabsDoNotCollide) {
  up("--nodes 2");
  remember_tag();
  fs::path other = base_ / "other";
  Outcome second = shell(omctl() + " lab up --nodes 2 --dir " + other.string() + " 2>&1");
  EXPECT_EQ(second.exit_code(), 0) << second.out;
  EXPECT_EQ(shell(omctl() + " lab down --dir " + other.string()).exit_code(), 0);
  EXPECT_EQ(status()["complete"], true);
}

TEST_F(LabTest, KilledHomedsAreStartedAgain) {
  up("--nodes 3");
  remember_tag();
  for (const int index : {1, 2}) {
    const pid_t homed = status()["nodes"][index]["homed_pid"].get<pid_t>();
    const int pidfd = static_cast<int>(syscall(SYS_pidfd_open, homed, 0));
    kill(homed, SIGKILL);
    pollfd end{pidfd, POLLIN, 0};
    EXPECT_EQ(poll(&end, 1, 20'000), 1);  // killed is not yet gone
    close(pidfd);
  }
  for (const string node : {"node2", "node3"}) {
    const Outcome outcome = lab("restart " + node + " 2>&1");
    EXPECT_EQ(outcome.exit_code(), 0) << outcome.out;
  }
  EXPECT_EQ(status()["complete"], true);
}

TEST_F(LabTest, KeepsNoLockOfWhoeverStartedIt) {
  const string lock = (base_ / "lock").string();
  const Outcome outcome =
      shell("exec 9>" + lock + "; flock 9; " + omctl() + " lab up --nodes 1 --dir " + dir_.string() + " 2>&1");
  ASSERT_EQ(outcome.exit_code(), 0) << outcome.out;
  remember_tag();
  EXPECT_EQ(shell("flock -n " + lock + " true").exit_code(), 0);
}

TEST_F(LabTest, WhatTheMachineUnmountsIsUnmountedOnItsNodes) {
  if (geteuid() != 0) GTEST_SKIP() << "needs root";
  const string outer = (base_ / "outer").string(), disk = outer + "/disk";
  const string mounting = "mkdir " + outer + " && mount -t tmpfs none " + outer + " && mount --make-shared " + outer +
                          " && mkdir " + disk + " && mount -t tmpfs none " + disk;
  if (shell(mounting + " 2>&1").exit_code() != 0) GTEST_SKIP() << "nothing can be mounted here";
  up("--nodes 1");
  remember_tag();
  if (has_namespaces()) {
    const string look = "exec 1 -- grep -c " + disk + " /proc/self/mountinfo";
    EXPECT_EQ(lab(look).out, "1\n");
    EXPECT_EQ(shell("umount " + disk).exit_code(), 0);
    EXPECT_EQ(lab(look).out, "0\n");
    EXPECT_EQ(lab("exec 1 -- mount -t tmpfs none " + disk).exit_code(), 0);
    EXPECT_FALSE(file_holds("/proc/self/mountinfo", disk)) << "what a node mounts is its own business";
  }
  EXPECT_EQ(lab("down").exit_code(), 0);
  shell("umount -R " + outer);
}

TEST_F(LabTest, DownTouchesNoMountOfADirectoryThatIsNoLab) {
  if (geteuid() != 0) GTEST_SKIP() << "needs root";
  const string disk = (dir_ / "node1").string();
  if (shell("mkdir -p " + disk + " && mount -t tmpfs none " + disk + " 2>&1").exit_code() != 0)
    GTEST_SKIP() << "nothing can be mounted here";
  EXPECT_EQ(lab("down 2>/dev/null").exit_code(), 0);
  EXPECT_TRUE(file_holds("/proc/self/mountinfo", disk));
  EXPECT_EQ(shell("umount " + disk).exit_code(), 0);
  fs::remove_all(dir_);
}

TEST_F(LabTest, ErrorsNameTheCause) {
  EXPECT_NE(lab("status 2>&1").out.find("there is no lab in " + dir_.string()), string::npos);
  EXPECT_EQ(lab("exec 1 -- true 2>/dev/null").exit_code(), 1);
  EXPECT_NE(lab("up --nodes 0 2>&1").out.find("--nodes: needs a whole number"), string::npos);
  EXPECT_NE(lab("up --cpu 40G 2>&1").out.find("--cpu: needs a whole number"), string::npos);
  for (const string bad : {"-1", "1001", "1ms", "0,5", "nan", "inf", "''"}) {
    const Outcome refused = lab("up --delay " + bad + " 2>&1");
    EXPECT_EQ(refused.exit_code(), 2) << bad;
    EXPECT_EQ(refused.lines().size(), 1u) << refused.out;
    EXPECT_NE(refused.out.find("--delay: needs milliseconds"), string::npos) << refused.out;
  }
  fs::create_directory(dir_);
  std::ofstream(dir_ / "mine") << "precious";
  EXPECT_NE(lab("up --nodes 1 2>&1").out.find("is not empty"), string::npos);
  EXPECT_EQ(lab("down 2>/dev/null").exit_code(), 0);
  EXPECT_TRUE(fs::exists(dir_ / "mine"));
  fs::remove_all(dir_);
  up("--nodes 1");
  remember_tag();
  EXPECT_NE(lab("up --nodes 1 2>&1").out.find("there is a lab in"), string::npos);
  EXPECT_NE(lab("exec 7 -- true 2>&1").out.find("no node '7'"), string::npos);
  EXPECT_EQ(lab("exec 1 -- true").exit_code(), 0) << "the lab that was there goes on";
}

TEST_F(LabTest, LabsWithoutRootThatStartTogetherGetOwnAddresses) {
  if (geteuid() != 0) GTEST_SKIP() << "needs root to become another user";
  const string as_user = lab_of_ordinary_user();
  const auto for_all = [&](const string& command) {
    return shell("for n in 1 2 3 4 5 6; do (" + as_user + command + " --dir " + dir_.string() +
                 "$n 2>&1 >/dev/null && echo done) & done; wait");
  };
  const std::vector<string> all_done(6, "done");
  EXPECT_EQ(for_all("up --nodes 2").lines(), all_done);
  EXPECT_EQ(for_all("down").lines(), all_done);
}

TEST_F(LabTest, AnOrdinaryUserHasOneToo) {
  if (geteuid() != 0) GTEST_SKIP() << "every other test is this one when not run by root";
  const string as_user = lab_of_ordinary_user();
  string dir = " --dir " + dir_.string();
  Outcome outcome = shell(as_user + "up" + dir + " --nodes 3 --delay 1 --private-tmp 2>&1");
  ASSERT_EQ(outcome.exit_code(), 0) << outcome.out;
  EXPECT_NE(outcome.out.find("the nodes talk without delay"), string::npos) << outcome.out;
  EXPECT_NE(outcome.out.find("the nodes share the machine's /tmp"), string::npos) << outcome.out;
  EXPECT_TRUE(status()["delay_ms"].is_null());
  EXPECT_EQ(status()["private_tmp"], false);
  EXPECT_NE(outcome.out.find("127."), string::npos);
  EXPECT_EQ(shell(as_user + "exec" + dir + " 2 -- id -u").out, "65534\n");
  EXPECT_EQ(shell(as_user + "down" + dir).exit_code(), 0);
  EXPECT_EQ(left_over(), "");
}

}  // namespace
