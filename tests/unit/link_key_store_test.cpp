// SPDX-License-Identifier: Apache-2.0
// No failure and no crash may cost a key. The replacement runs in a traced child, which is killed, or given an error,
// at each of its file system calls in turn.
#include <gtest/gtest.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/user.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <csignal>
#include <filesystem>
#include <functional>
#include <map>

#include "homed/node/directories.h"
#include "lib/link/key_store.h"
#include "lib/os/file.h"
#include "tests/unit/temporary_directory.h"

namespace omig::key_store_test {
namespace {

namespace fs = std::filesystem;
using test::TemporaryDirectory;

// Maps the path of every file below `dir` to its contents.
std::map<std::string, std::string> snapshot(const std::string& dir) {
  std::map<std::string, std::string> files;
  for (const auto& entry : fs::recursive_directory_iterator(dir))
    if (entry.is_regular_file()) files[fs::relative(entry.path(), dir)] = read_file(entry.path());
  return files;
}

bool holds(const std::string& dir, const std::string& text) {
  return std::ranges::any_of(snapshot(dir), [&](const auto& file) { return file.second == text; });
}

std::string store(const std::string& dir, const Identity& identity) {
  std::string error;
  std::string backup;
  EXPECT_TRUE(keep_identity(dir, identity, &error, &backup)) << error;
  return backup;
}

// Does what homed does when it starts.
Identity start(const std::string& dir) {
  std::string error;
  const auto identity = load_or_found(dir, "node", &error);
  EXPECT_TRUE(identity) << error;
  return identity.value_or(Identity{});
}

bool same_keys(const Identity& a, const Identity& b) {
  return identity_pem(a) == identity_pem(b) && a.authority == b.authority;
}

enum class Fault { crash, full_disk };
enum class Ending { succeeded, failed, crashed, fault_not_reached };

bool touches_files(u64 call) {
  constexpr std::array<u64, 8> kCalls{SYS_openat, SYS_read,  SYS_write,  SYS_fsync,
                                      SYS_rename, SYS_mkdir, SYS_unlink, SYS_newfstatat};
  return std::ranges::count(kCalls, call) != 0;
}

// Runs `action` in a child and injects the fault at its file system call number `position`, counted from 0.
Ending run_with_fault(Fault fault, int position, const std::function<bool()>& action) {
  const pid_t child = fork();
  if (child == 0) {
    if (ptrace(PTRACE_TRACEME, 0, nullptr, nullptr) != 0 || raise(SIGSTOP) != 0) _exit(2);
    _exit(action() ? 0 : 1);
  }
  int status = 0;
  waitpid(child, &status, 0);
  const auto next_stop = [&] {
    return ptrace(PTRACE_SYSCALL, child, nullptr, nullptr) == 0 && waitpid(child, &status, 0) == child &&
           WIFSTOPPED(status);
  };
  int calls = 0;
  while (next_stop()) {
    user_regs_struct registers{};
    ptrace(PTRACE_GETREGS, child, nullptr, &registers);
    const bool inject = touches_files(registers.orig_rax) && calls++ == position;
    if (inject && fault == Fault::crash) {
      kill(child, SIGKILL);
      waitpid(child, &status, 0);
      return Ending::crashed;
    }
    if (inject) {
      registers.orig_rax = ~0ULL;  // The kernel skips a call with this number.
      ptrace(PTRACE_SETREGS, child, nullptr, &registers);
    }
    if (!next_stop()) break;
    if (inject) {
      registers.rax = static_cast<u64>(-ENOSPC);
      ptrace(PTRACE_SETREGS, child, nullptr, &registers);
    }
  }
  EXPECT_TRUE(WIFEXITED(status) && WEXITSTATUS(status) < 2) << "the child ended with status " << status;
  if (calls <= position) return Ending::fault_not_reached;
  return WEXITSTATUS(status) == 0 ? Ending::succeeded : Ending::failed;
}

void replace_with_every_fault(Fault fault, const Identity& next) {
  const Identity founder = new_cluster("old");
  int with_old_keys = 0;
  int with_new_keys = 0;
  for (int position = 0;; ++position) {
    SCOPED_TRACE("fault at call " + std::to_string(position));
    const TemporaryDirectory dir;
    store(dir.path(), founder);
    const auto before = snapshot(dir.path());
    std::string error;
    const Ending ending = run_with_fault(fault, position, [&] { return keep_identity(dir.path(), next, &error); });
    if (ending == Ending::fault_not_reached) break;
    EXPECT_TRUE(ending != Ending::failed || snapshot(dir.path()) == before);
    const auto read_only = load_identity(dir.path(), &error);
    const Identity now = start(dir.path());
    EXPECT_TRUE(read_only && same_keys(*read_only, now)) << error;
    const bool replaced = same_keys(now, next);
    ++(replaced ? with_new_keys : with_old_keys);
    EXPECT_TRUE(replaced || same_keys(now, founder)) << "the node has a mixture of old and new keys";
    EXPECT_TRUE(ending != Ending::succeeded || replaced);
    // Whatever the fault has left behind must not make the next replacement lose a key either.
    store(dir.path(), new_cluster("later"));
    for (const Identity* used : {&founder, &now}) {
      EXPECT_TRUE(holds(dir.path(), identity_pem(*used)));
      EXPECT_TRUE(used->authority.empty() || holds(dir.path(), used->authority));
    }
  }
  EXPECT_GT(with_old_keys, 0);
  EXPECT_GT(with_new_keys, 0);
}

TEST(KeyStore, ACrashWhileFoundingCostsNoKey) { replace_with_every_fault(Fault::crash, new_cluster("new")); }

TEST(KeyStore, ACrashWhileJoiningCostsNoKey) {
  replace_with_every_fault(Fault::crash, new_member(new_cluster("new"), "node"));
}

TEST(KeyStore, AFullDiskWhileFoundingCostsNoKey) { replace_with_every_fault(Fault::full_disk, new_cluster("new")); }

TEST(KeyStore, AFullDiskWhileJoiningCostsNoKey) {
  replace_with_every_fault(Fault::full_disk, new_member(new_cluster("new"), "node"));
}

TEST(KeyStore, ANodeStartsAfterACrashDuringItsFirstStart) {
  for (int position = 0;; ++position) {
    const TemporaryDirectory dir;
    std::string error;
    const auto first_start = [&] { return load_or_found(dir.path(), "node", &error).has_value(); };
    if (run_with_fault(Fault::crash, position, first_start) == Ending::fault_not_reached) break;
    const std::string authority = start(dir.path()).authority;
    EXPECT_NE(authority, "") << position;
    EXPECT_EQ(read_file(dir / "authority.pem"), authority) << position;
  }
}

TEST(KeyStore, AnErrorWhileStartingChangesNoKey) {
  const TemporaryDirectory dir;
  start(dir.path());
  const auto before = snapshot(dir.path());
  std::string error;
  const auto restart = [&] { return load_or_found(dir.path(), "node", &error).has_value(); };
  for (int position = 0; run_with_fault(Fault::full_disk, position, restart) != Ending::fault_not_reached; ++position)
    EXPECT_EQ(snapshot(dir.path()), before) << position;
}

TEST(KeyStore, EachReplacementHasAPrivateBackupOfItsOwn) {
  const TemporaryDirectory dir;
  const std::vector<Identity> identities{new_cluster("a"), new_cluster("b"), new_cluster("c"), new_cluster("d")};
  EXPECT_EQ(store(dir.path(), identities[0]), "");
  ASSERT_TRUE(replace_file(dir / "revoked.json", "the list"));
  std::vector<std::string> backups;
  for (size_t index = 1; index < identities.size(); ++index) backups.push_back(store(dir.path(), identities[index]));
  for (size_t index = 0; index < backups.size(); ++index) {
    EXPECT_TRUE(same_keys(start(backups[index]), identities[index])) << backups[index];
    EXPECT_EQ(read_file(backups[index] + "/revoked.json"), "the list");
    EXPECT_EQ(fs::status(backups[index]).permissions(), fs::perms::owner_all);
    for (const auto& file : fs::directory_iterator(backups[index]))
      EXPECT_EQ(file.status().permissions(), fs::perms::owner_read | fs::perms::owner_write) << file;
  }
}

TEST(KeyStore, ANewCertificateOfTheSameClusterKeepsTheAuthority) {
  const TemporaryDirectory dir;
  const Identity founder = start(dir.path());
  store(dir.path(), new_member(founder, "node"));
  EXPECT_EQ(start(dir.path()).authority, founder.authority);
}

TEST(KeyStore, AStartWithDamagedFilesChangesNothing) {
  using Damage = std::function<void(const std::string&)>;
  const std::map<std::string, Damage> damages{
      {"missing", [](const std::string& file) { fs::remove(file); }},
      {"empty", [](const std::string& file) { fs::resize_file(file, 0); }},
      {"cut short", [](const std::string& file) { fs::resize_file(file, fs::file_size(file) / 2); }},
      {"dangling link", [](const std::string& file) {
         fs::remove(file);
         fs::create_symlink("nowhere", file);
       }}};
  for (const auto& [name, damage] : damages) {
    for (const std::string file : {"identity.pem", "authority.pem"}) {
      const TemporaryDirectory dir;
      start(dir.path());
      damage(dir / file);
      const auto before = snapshot(dir.path());
      std::string error;
      const bool started = load_or_found(dir.path(), "node", &error).has_value();
      EXPECT_EQ(started, file == "authority.pem" && name != "dangling link") << file << " " << name;
      EXPECT_TRUE(started || error.contains(dir / file)) << error;
      EXPECT_EQ(snapshot(dir.path()), before) << file << " " << name;
    }
  }
}

TEST(KeyStore, BackupsMoveToTheKeptDirectoryWithTheKeys) {
  const TemporaryDirectory from;
  const TemporaryDirectory to;
  start(from.path());
  store(from.path(), new_cluster("new"));
  const auto before = snapshot(from.path());
  take_over(from.path(), to.path());
  EXPECT_EQ(snapshot(to.path()), before);
  EXPECT_TRUE(fs::is_empty(from.path()));
}

}  // namespace
}  // namespace omig::key_store_test
