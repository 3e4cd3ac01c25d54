// SPDX-License-Identifier: Apache-2.0
// Root's homed at its usual place: it serves all users, and a reboot takes nothing from it that counts. /run and
// /var/lib are the test's own, in a mount namespace.
#include <gtest/gtest.h>
#include <unistd.h>

#include "tests/system/compare.h"

namespace omig::test {

namespace {

// Two nodes on loopback addresses. `wait_for COMMAND` waits until it succeeds; `$nobody COMMAND` is another user.
const std::string kTwoNodes = R"SH(
set -eu
cd "$1"; PATH="$1:$PATH"; export OMIG_LIBEXEC="$1"; unset OMIG_DIR LD_PRELOAD XDG_RUNTIME_DIR
mount -t tmpfs -o mode=755,noexec none /run; mount -t tmpfs -o mode=755 none /var/lib  # as on Debian
chmod g+w libomig.so  # so it is no file that the other node may map: it is copied
wait_for() { for _ in $(seq 300); do "$@" >/dev/null 2>&1 && return; sleep 0.1; done; echo "never: $*" >&2; exit 1; }
nobody="setpriv --reuid nobody --regid nogroup --clear-groups"
start() { homed --id 1 --name one --listen 127.0.0.1:17998 --no-balance --speed 1; }
end() { kill "$(cat "$1/homed.pid")"; wait_for flock -n "$1/homed.pid" true; }
trap 'kill $(jobs -p) $(cat /run/omig/homed.pid /run/two/homed.pid) 2>/dev/null || true' EXIT
start
join_two() {
  homed --id 2 --name two --state-dir /run/two --listen 127.0.0.2:17998 --no-balance --speed 1
  OMIG_DIR=/run/two omctl join "$(omctl cluster invite 2>/dev/null)" >/dev/null
  wait_for sh -c 'omctl nodes | grep "two .* up"'
}
)SH";

Outcome run_as_root(const std::string& script) {
  const Alone alone;  // homeds of root's at one place find each other's programs, and the addresses are the machine's
  const fs::path place = fresh_directory("users");
  fs::permissions(place, fs::perms::owner_all | fs::perms::group_exec | fs::perms::others_exec);
  for (const char* name : {"tools/omctl", "homed/homed", "homed/host/omig-host", "homed/host/omig-stub",
                           "preload/libomig.so", "preload/omig-engine"})
    fs::copy_file(build_path(name), place / fs::path(name).filename());
  // The daemons of a script that is killed are found by their environment.
  const fs::path output = fresh_directory("users-output");
  Child child({.words = {"unshare", "-m", "bash", "-c", kTwoNodes + script, "-", place},
               .environment = {{"OMIG_TEST_FIFOS", output}}},
              output);
  child.wait_for_end(milliseconds(120'000));
  return child.outcome();
}

TEST(RootsHomed, ServesOtherUsersAndKeepsThemApart) {
  if (geteuid() != 0) GTEST_SKIP() << "needs root to be two users";
  const Outcome outcome = run_as_root(R"SH(
join_two
omctl run -- sleep 1000 & roots=$!
$nobody omctl run -- sleep 1000 & own=$!
wait_for grep -qx sleep /proc/$roots/comm; wait_for grep -qx sleep /proc/$own/comm
wait_for omctl where $roots; wait_for $nobody omctl where $own
$nobody omctl ps | grep -c "\b$own .*sleep 1000"
wait_for $nobody omctl migrate $own two; $nobody omctl where $own
$nobody omctl migrate $own home; $nobody omctl where $own
$nobody omctl migrate $roots two 2>&1 || echo refused
$nobody omctl where 1 2>&1 || echo refused
$nobody omctl set stay on 2>&1 || echo refused
omctl where $roots
ls -ld /run/omig /run/omig/*.sock /run/omig/usage /var/lib/omig | cut -c1-10
$nobody sh -c 'ls /run/omig || ls /run/omig/hosts || ls /run/omig/usage || cat /run/omig/homed.log || ls /var/lib/omig' 2>/dev/null || echo closed
)SH");
  EXPECT_TRUE(outcome.succeeded()) << outcome.describe();
  std::string text = outcome.out;
  for (size_t at; (at = text.find("omctl: process ")) != std::string::npos;)  // their numbers
    text.replace(at, text.find(':', at + 7) - at, "that one");
  EXPECT_EQ(text,
            "1\ntwo\none\n"
            "that one: it is another user's process\nrefused\n"
            "that one: it is another user's process\nrefused\n"
            "omctl: only root and the user who runs this homed may change its settings\nrefused\n"
            "one\n"
            "drwx--x--x\nsrw-rw-rw-\nsrw-rw-rw-\ndrwx-wx-wt\ndrwx------\n"
            "closed\n")
      << outcome.err;
}

TEST(RootsHomed, CachesForAUserWhoseGroupsHaveChanged) {
  if (geteuid() != 0) GTEST_SKIP() << "needs root to be two users";
  const Outcome outcome = run_as_root(R"SH(
join_two
for groups in 54323 54323,54324; do
  setpriv --reuid 54321 --regid 54322 --groups $groups omctl run -n two -- \
    sh -c 'test -e /etc/passwd; omctl why --json $$; :' | grep -o '"cache_off":"[^"]*"'
done
)SH");
  EXPECT_EQ(outcome.out, "\"cache_off\":\"\"\n\"cache_off\":\"\"\n") << outcome.describe();
}

TEST(RootsHomed, KeepsEachUsersJobsAndHidesTheDetailsOfOthers) {
  if (geteuid() != 0) GTEST_SKIP() << "needs root to be two users";
  const Outcome outcome = run_as_root(R"SH(
join_two
omctl run -- true private
$nobody omctl run --stats -n two -- true own 2>&1 | grep -c 'by node: .*two'
for user in env "$nobody"; do
  $user omctl jobs --json | grep -oE '"command":"[^"]*"|held_back|"jobs":1' | xargs
done
)SH");
  EXPECT_EQ(outcome.out,
            "1\ncommand:true private held_back command:true own held_back jobs:1 jobs:1\n"
            "command:true command:true own held_back jobs:1 jobs:1\n")
      << outcome.describe();
}

// The mover has kept its connection to the first guest's host, which takes nobody after the restart.
TEST(RootsHomed, TakesAUsersNextProgramAfterARestart) {
  if (geteuid() != 0) GTEST_SKIP() << "needs root to be two users";
  const Outcome outcome = run_as_root(R"SH(
join_two
$nobody omctl run -- sleep 1000 & pid=$!
wait_for grep -qx sleep /proc/$pid/comm; wait_for omctl migrate $pid two
end /run/two
homed --id 2 --name two --state-dir /run/two --listen 127.0.0.2:17998 --no-balance --speed 1
wait_for sh -c 'OMIG_DIR=/run/two omctl nodes | grep "one .* up" && omctl nodes | grep "two .* up"'
$nobody omctl run -n two -- sh -c 'omctl where $$; :'
)SH");
  EXPECT_EQ(outcome.out, "two\n") << outcome.describe();
}

TEST(RootsHomed, KeepsAProgramFromANodeWithLowerLimits) {
  if (geteuid() != 0) GTEST_SKIP() << "needs root to be two users";
  const Outcome outcome = run_as_root(R"SH(
(ulimit -t 1000; join_two)
omctl run -n two -- sh -c 'omctl where $$; :'
(ulimit -t 500; omctl run -n two -- sh -c 'omctl where $$; :')
)SH");
  EXPECT_EQ(outcome.out, "one\ntwo\n") << outcome.describe();
}

TEST(RootsHomed, GivesEachUserAHost) {
  if (geteuid() != 0) GTEST_SKIP() << "needs root to be two users";
  const Outcome outcome = run_as_root(R"SH(
join_two
for user in env "$nobody" "$nobody"; do
  $user omctl run -- sleep 1000 & pid=$!
  wait_for grep -qx sleep /proc/$pid/comm; wait_for omctl migrate $pid two
  ls /run/two/hosts/*.json | wc -l
done
stat -c %a /run/two/stores/*
)SH");
  EXPECT_TRUE(outcome.succeeded()) << outcome.describe();
  EXPECT_EQ(outcome.out, "1\n2\n2\n700\n700\n") << outcome.err;
}

// Root's mover is started only for what the user's own cannot inspect.
TEST(RootsHomed, MovesProgramsWithTheirUsersRights) {
  if (geteuid() != 0) GTEST_SKIP() << "needs root to be two users";
  const Outcome outcome = run_as_root(R"SH(
join_two
user="setpriv --reuid 54321 --regid 54322 --groups 54323,54324"
movers() { pgrep -P "$(cat /run/omig/homed.pid)" -f 'omig-host mover' || true; }
# Starts a Python program as that user, moves it away and back, and lists the movers' users.
moves() {
  $user omctl run -- /usr/bin/python3 -c "$1; import signal; signal.pause()" & own=$!
  wait_for grep -q '^34 ' /proc/$own/syscall  # It is in pause().
  wait_for omctl migrate $own two; omctl where $own; omctl migrate $own home
  for mover in $(movers); do awk '$1 == "Uid:" { print $2 }' /proc/$mover/status; done | sort | xargs
}
moves pass
mover=$(movers)
grep -E '^(Uid|Gid|Groups|NoNewPrivs):' /proc/$mover/status | xargs
[ "$(cat /proc/sys/kernel/yama/ptrace_scope 2>/dev/null)" = 2 ] && kept=80000 || kept=0
grep -cE "^Cap(Prm|Eff):.0*$kept$" /proc/$mover/status
$user cat /proc/$mover/maps 2>/dev/null || echo closed
ls /run/omig/movers/54321/file-hashes | grep -q . && echo remembered
moves 'import mmap; m = mmap.mmap(-1, 4096)'
roots=$(movers | grep -vx $mover); kill $roots; wait_for test ! -e /proc/$roots
moves 'import ctypes; ctypes.CDLL(None).prctl(4, 0, 0, 0, 0)'  # PR_SET_DUMPABLE
)SH");
  EXPECT_TRUE(outcome.succeeded()) << outcome.describe();
  EXPECT_EQ(outcome.out,
            "two\n54321\n"
            "Uid: 54321 54321 54321 54321 Gid: 54322 54322 54322 54322 Groups: 54323 54324 NoNewPrivs: 1\n"
            "2\nclosed\nremembered\n"
            "two\n0 54321\n"
            "two\n0 54321\n")
      << outcome.err;
}

// A user who starts a homed has it look after his programs, also while it is restarted.
TEST(RootsHomed, LeavesProgramsToTheirUsersOwn) {
  if (geteuid() != 0) GTEST_SKIP() << "needs root to be two users";
  const Outcome outcome = run_as_root(R"SH(
trap 'kill $(jobs -p) $(cat /run/omig/homed.pid run/omig/homed.pid) 2>/dev/null || true' EXIT
mkdir run; chown nobody run
nobody="$nobody env XDG_RUNTIME_DIR=$1/run XDG_STATE_HOME=$1/run/kept"
$nobody omctl run -- sleep 1000 & own=$!
wait_for omctl where $own
own_homed() { $nobody homed --id 7 --name seven --listen 127.0.0.3:17998 --no-balance --speed 1; }
own_homed
roots_has_none() { [ "$(omctl ps | grep -c 'sleep 1000')" = 0 ]; }
wait_for roots_has_none
$nobody omctl where $own
end run/omig
sleep 4
roots_has_none && echo "still not root's"
own_homed
wait_for $nobody omctl where $own
$nobody omctl where $own
)SH");
  EXPECT_TRUE(outcome.succeeded()) << outcome.describe();
  EXPECT_EQ(outcome.out, "seven\nstill not root's\nseven\n") << outcome.err;
}

TEST(RootsHomed, IsTheSameNodeAfterAReboot) {
  if (geteuid() != 0) GTEST_SKIP() << "needs root";
  const Outcome outcome = run_as_root(R"SH(
echo 'read /etc' > allow
$nobody omctl allow allow >/dev/null
omctl set stay on >/dev/null
omctl cluster status > before
end /run/omig
umount -l /run; mount -t tmpfs -o mode=755,noexec none /run
start
omctl cluster status | diff before - && echo same
$nobody omctl allow
omctl set | awk '$1 == "stay" { print $2 }'
join_two && echo joined
)SH");
  EXPECT_TRUE(outcome.succeeded()) << outcome.describe();
  EXPECT_EQ(outcome.out, "same\nread /etc\non\njoined\n") << outcome.err;
}

}  // namespace

}  // namespace omig::test
