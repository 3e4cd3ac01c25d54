// SPDX-License-Identifier: Apache-2.0
// A program that writes to a named file through a mapping sees the same bytes as everybody else.
#include <gtest/gtest.h>

#include "tests/system/script.h"

namespace omig::test {

namespace {

// The script moves itself. `move` returns "moved", or the refusal with the directory's name left out.
std::string moving_itself(const std::string& script) {
  return output_of(shared_lab(), "directory = '" + fresh_directory("named").string() + "'\n" + R"py(
import mmap
os.chdir(directory)
def move(to):
    answer = homed({"op": "migrate", "pid": os.getpid(), "to": to})
    return "moved" if answer["ok"] else answer["reason"].split(": ", 1)[1].replace(directory + "/", "")
def where(): return homed({"op": "where", "pid": os.getpid()})["node"]
def mapped(name):
    with open(name, "w+b") as f:
        f.write(b"old"); f.flush()
        return mmap.mmap(f.fileno(), 3)
)py" + script);
}

TEST(NamedMapping, LetsAProgramLeaveAndShowsItsStoresAtOnce) {
  EXPECT_EQ(moving_itself(R"py(
memory = mapped("data")
print(move("node2"))
memory[:] = b"new"
print(subprocess.run(["cat", "data"], capture_output=True, text=True).stdout, where())
)py"),
            "moved\nnew node2\n");
}

TEST(NamedMapping, BringsAGuestHomeWhereOthersSeeItsStores) {
  EXPECT_EQ(moving_itself(R"py(
print(move("node2"))
memory = mapped("data")
print(where())
memory[:] = b"new"
print(subprocess.run(["cat", "data"], capture_output=True, text=True).stdout)
)py"),
            "moved\nnode1\nnew\n");
}

TEST(NamedMapping, CountsASecondName) {
  EXPECT_EQ(moving_itself(R"py(
memory = mapped("first")
os.link("first", "second")
os.unlink("first")
print(move("node2"))
memory[:] = b"new"
print(subprocess.run(["cat", "second"], capture_output=True, text=True).stdout, where())
)py"),
            "moved\nnew node2\n");
}

// The index of the write-ahead log is such a mapping, and another connection changes it between the moves.
TEST(NamedMapping, LeavesASqliteDatabaseWhole) {
  EXPECT_EQ(moving_itself(R"py(
import sqlite3
base = sqlite3.connect("base.db", isolation_level=None)
base.execute("pragma journal_mode=wal")
base.execute("create table t(a)")
move("node2"), move("node3")
subprocess.run([sys.executable, "-c", """import sqlite3
with sqlite3.connect("base.db") as base: base.executemany("insert into t values(?)", [(i,) for i in range(2000)])"""])
move("home")
base.execute("insert into t values(-1)")
print(*base.execute("select count(*) from t").fetchone(), *base.execute("pragma integrity_check").fetchone())
)py"),
            "2001 ok\n");
}

}  // namespace

}  // namespace omig::test
