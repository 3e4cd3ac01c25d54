// SPDX-License-Identifier: Apache-2.0
// During a stream of tiny programs libomig.so sends no announcements, and homed must find new programs all the same.
#include <gtest/gtest.h>

#include "tests/system/script.h"

namespace omig::test {
namespace {

// homed lists a program as worth placing only if it has watched two of its runs.
TEST(Churn, ProgramsThatDoNotAnnounceThemselvesEnterTheHistory) {
  Lab lab(2, {"--balance"});
  EXPECT_EQ(output_of(lab, R"py(
import atexit, shutil, stat, tempfile
state = os.environ["OMIG_DIR"]
os.chdir(tempfile.mkdtemp(dir=state))
def is_muted(): return bool(os.stat(state + "/announce.sock").st_mode & stat.S_ISVTX)
def launch(*words):
    child = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
    atexit.register(child.kill)
    return child
COMPUTES = "mkdir 'begun'; 1 until (times)[0] + do { $sum += $_ for 1 .. 1e5; 0 } > 0.4"
def as_new_process(program): return lambda: launch("sh", "-c", 'exec "$@" </dev/null', "sh", program, "-e", COMPUTES)
def in_known_process(program):
    child = launch("sh", "-c", 'read line; exec "$@" </dev/null', "sh", program, "-e", COMPUTES)
    until(lambda: child.pid in processes(), processes)
    return lambda: child.stdin.close() or child
def runs_silently(begin):
    until(is_muted, processes)
    before = os.stat(state + "/announce.sock")  # Its ctime changes with its mode.
    child = begin()
    until(lambda: os.path.exists("begun"), processes)
    os.rmdir("begun")
    was_muted = before.st_mode & stat.S_ISVTX and before.st_ctime_ns == os.stat(state + "/announce.sock").st_ctime_ns
    return child.wait() == 0 and was_muted
loop = launch("omctl", "run", "--lock", "--", "sh", "-c", "while :; do /bin/true; done")
for prepare in as_new_process, in_known_process:
    for attempt in range(20):
        name = f"{prepare.__name__[:8]}{attempt}"
        shutil.copy(shutil.which("perl"), name)
        if all(runs_silently(prepare(f"./{name}")) for _ in range(2)): break
    else:
        sys.exit("the socket never stays muted")
    until(lambda: os.path.exists(f"{state}/known/{name}"), lambda: name, 20)
loop.kill()
until(lambda: not is_muted(), processes)
print("listed")
)py"),
            "listed\n");
}

}  // namespace
}  // namespace omig::test
