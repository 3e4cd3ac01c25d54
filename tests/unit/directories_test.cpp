// SPDX-License-Identifier: Apache-2.0
// Which homed a program belongs to, and where homed keeps what outlives a reboot.
#include "homed/node/directories.h"

#include <gtest/gtest.h>
#include <sys/stat.h>
#include <unistd.h>

#include <filesystem>
#include <fstream>
#include <map>

#include "homed/node/cache.h"
#include "homed/process/ledger.h"
#include "homed/process/proc.h"
#include "lib/base/paths.h"
#include "lib/image/ledger.h"

namespace omig {
namespace {

namespace fs = std::filesystem;

constexpr uid_t kNobodys = 4'000'000'000;  // who has no runtime directory

class Directories : public testing::Test {
 protected:
  Directories() {
    char name[] = "/tmp/omig-directories-XXXXXX";
    EXPECT_NE(mkdtemp(name), nullptr);
    path_ = name;
  }
  ~Directories() override { fs::remove_all(path_); }

  std::string make(const std::string& name) {
    fs::create_directories(path_ + "/" + name);
    return path_ + "/" + name;
  }
  static void write(const std::string& file, const std::string& text) { std::ofstream(file) << text; }
  static mode_t mode_of(const std::string& file) {
    struct stat info {};
    return stat(file.c_str(), &info) == 0 ? info.st_mode & 07777 : 0;
  }

  std::string path_;
};

Variable environment(std::map<std::string, std::string, std::less<>> variables) {
  return [variables = std::move(variables)](std::string_view name) -> std::optional<std::string> {
    const auto it = variables.find(name);
    return it == variables.end() ? std::nullopt : std::optional(it->second);
  };
}

TEST_F(Directories, OfTheStateAreFoundByTheEnvironmentAndWithoutIt) {
  EXPECT_EQ(state_dir_of(environment({{"OMIG_DIR", "/named"}, {"XDG_RUNTIME_DIR", "/r"}}), kNobodys), "/named");
  EXPECT_EQ(own_state_dir_of(environment({{"XDG_RUNTIME_DIR", "/r"}}), kNobodys), "/r/omig");
  EXPECT_EQ(own_state_dir_of(environment({}), kNobodys), "/tmp/omig-4000000000");
  EXPECT_EQ(own_state_dir_of(environment({{"XDG_RUNTIME_DIR", "/r"}}), 0), "/run/omig");
}

// One that cron started before its user had a runtime directory.
TEST_F(Directories, AHomedWithoutARuntimeDirectoryIsFoundByThoseWhoHaveOne) {
  if (geteuid() != 0) GTEST_SKIP() << "not root: cannot make another user's";
  const uid_t user = kNobodys - 1 - static_cast<uid_t>(getpid());
  const std::string early = "/tmp/omig-" + std::to_string(user), runtime = make("run");
  ASSERT_EQ(chown(runtime.c_str(), user, user), 0);
  const Variable get = environment({{"XDG_RUNTIME_DIR", runtime}});
  const auto start_homed = [&](const std::string& dir) {
    fs::create_directories(dir);
    write(dir + "/homed.pid", "1");
    EXPECT_EQ(chown(dir.c_str(), user, user) | chown((dir + "/homed.pid").c_str(), user, user), 0);
  };
  fs::create_directories(early);
  EXPECT_EQ(own_state_dir_of(get, user), runtime + "/omig") << "anybody may have made it";
  start_homed(early);
  EXPECT_EQ(own_state_dir_of(get, user), early);
  EXPECT_EQ(state_dir_of(get, user), early);
  start_homed(runtime + "/omig");
  EXPECT_EQ(state_dir_of(get, user), runtime + "/omig");
  fs::remove_all(early);
}

// Also while it is restarted, when there is no socket; and not by what somebody else has put there.
TEST_F(Directories, WhoHasAHomedOfHisOwnIsToldByItsPidFile) {
  const std::string dir = make("omig"), file = dir + "/homed.pid";
  EXPECT_FALSE(has_homed(dir, geteuid()));
  fs::create_symlink("/etc/passwd", file);
  EXPECT_FALSE(has_homed(dir, geteuid())) << "a link";
  fs::remove(file);
  write(file, "1");
  EXPECT_TRUE(has_homed(dir, geteuid()));
  EXPECT_FALSE(has_homed(dir, kNobodys)) << "another user's";
  fs::create_directory_symlink(dir, path_ + "/link");
  EXPECT_FALSE(has_homed(path_ + "/link", geteuid())) << "whoever made the link may let it lead elsewhere";
}

TEST_F(Directories, WhatIsKeptLiesInADirectoryThatWasChosen) {
  const std::string chosen = prepare_state_dir(make("chosen"));
  EXPECT_EQ(prepare_kept_dir(chosen, [](auto) {}).path, chosen);
  EXPECT_EQ(mode_of(chosen), 0700u);
  EXPECT_EQ(mode_of(chosen + "/usage"), 0700u);
  if (geteuid() != 0) return;
  EXPECT_EQ(kept_dir_of("/run/omig"), "/var/lib/omig");
}

TEST_F(Directories, WhatOlderVersionsLeftIsTakenOverOnce) {
  const std::string old = make("old"), now = make("new");
  write(old + "/identity.pem", "who");
  write(old + "/settings.json", "older");
  write(old + "/homed.log", "stays");
  write(make("old/deputy.allow") + "/1000", "read /etc\n");
  write(now + "/settings.json", "newer");
  take_over(old, now);
  EXPECT_EQ(read_text_file(now + "/identity.pem"), "who");
  EXPECT_EQ(mode_of(now + "/identity.pem"), 0600u);
  EXPECT_FALSE(fs::exists(old + "/identity.pem"));
  EXPECT_EQ(read_text_file(now + "/settings.json"), "newer");
  EXPECT_EQ(read_text_file(now + "/deputy.allow/1000"), "read /etc\n");
  EXPECT_EQ(mode_of(now + "/deputy.allow"), 0700u);
  EXPECT_FALSE(fs::exists(old + "/deputy.allow"));
  EXPECT_TRUE(fs::exists(old + "/homed.log"));
  fs::remove(now + "/identity.pem");
  take_over(old, now);
  EXPECT_FALSE(fs::exists(now + "/identity.pem"));
}

TEST_F(Directories, WhatCannotBeTakenOverStaysWhereItIs) {
  const std::string old = make("old"), now = make("new");
  write(old + "/identity.pem", "who");
  write(old + "/settings.json", "what");
  make("new/settings.json.new");  // in the way of the last copy, as a full disk would be
  std::string said;
  const auto log = [&](std::string_view text) { said = text; };
  EXPECT_EQ(prepare_kept_dir(old, now, log).path, old);
  EXPECT_TRUE(said.starts_with("cannot write " + now + "/settings.json: ")) << said;
  EXPECT_EQ(read_text_file(old + "/identity.pem"), "who");
  EXPECT_FALSE(fs::exists(now + "/identity.pem"));
  fs::remove(now + "/settings.json.new");
  EXPECT_EQ(prepare_kept_dir(old, now, log).path, now);
  EXPECT_EQ(read_text_file(now + "/identity.pem"), "who");
  make("new/revoked.json.new");
  write(old + "/revoked.json", "whom");
  EXPECT_THROW(prepare_kept_dir(old, now, log), std::runtime_error) << "who it is lies there already";
}

TEST_F(Directories, OneHomeIsOneNodes) {
  const std::string one = make("one"), other = make("other"), home = make("home");
  const auto log = [](std::string_view) {};
  {
    const KeptDir kept = prepare_kept_dir(one, home, log);
    EXPECT_EQ(kept.path, home);
    EXPECT_THROW(prepare_kept_dir(other, home, log), std::runtime_error);
  }
  EXPECT_EQ(prepare_kept_dir(other, home, log).path, home);
}

TEST_F(Directories, ALogBeginsAnewForThoseWhoHoldItOpen) {
  const std::string file = path_ + "/host.log";
  std::ofstream host(file, std::ios::app);
  const std::string line(4'000, 'x');
  host << line << std::flush;
  keep_short(file, 1 << 20);
  EXPECT_FALSE(fs::exists(file + ".old"));
  keep_short(file, 1'000);
  EXPECT_EQ(read_text_file(file + ".old"), line);
  host << "more" << std::flush;
  EXPECT_EQ(read_text_file(file), "more");
}

// Under root's homed users make the files of the ledger.
TEST_F(Directories, ALedgerThatIsNoFileKeepsNobodyWaiting) {
  make("usage");
  ASSERT_EQ(mkfifo((path_ + "/usage/1").c_str(), 0600), 0);
  fs::create_symlink("/dev/zero", path_ + "/usage/2");
  write(path_ + "/usage/3", std::string(sizeof(image::UsageRecord), '\0') + "and a half");
  EXPECT_TRUE(image::read_ledger(path_, 1).empty());
  EXPECT_TRUE(image::read_ledger(path_, 2).empty());
  EXPECT_EQ(image::read_ledger(path_, 3).size(), 1u);
  EXPECT_TRUE(image::read_ledger(path_, 4).empty());
  write(path_ + "/usage/5", "");
  fs::resize_file(path_ + "/usage/5", 1 << 20);
  EXPECT_TRUE(image::read_ledger(path_, 5).empty()) << "a hole";
  write(path_ + "/usage/6", std::string(100 * sizeof(image::UsageRecord), '\0'));
  EXPECT_EQ(image::read_ledger(path_, 6, 10 * sizeof(image::UsageRecord)).size(), 10u);
}

TEST_F(Directories, ALedgerThatSomebodyElseMadeSaysNothing) {
  if (geteuid() != 0) GTEST_SKIP() << "needs root to be two users";
  make("usage");
  const std::string file = path_ + "/usage/" + std::to_string(getpid());
  write(file, std::string(sizeof(image::UsageRecord), '\0'));
  EXPECT_EQ(image::read_ledger(path_, getpid()).size(), 1u);
  ASSERT_EQ(chown(file.c_str(), 54'321, 54'321), 0);
  EXPECT_TRUE(image::read_ledger(path_, getpid()).empty());
}

TEST_F(Directories, TheLedgerIsSweptAFewFilesAtATime) {
  const std::string own = make("usage") + "/" + std::to_string(getpid());
  write(own, "");
  if (getppid() > 1) make("usage/" + std::to_string(getppid()));
  make("usage/a folder");
  fs::create_symlink("/etc/passwd", path_ + "/usage/1");
  for (int i = 0; i < LedgerSweep::kMostAtOnce; ++i) write(path_ + "/usage/nobody's " + std::to_string(i), "");
  const auto left = [&] { return std::distance(fs::directory_iterator(path_ + "/usage"), fs::directory_iterator()); };
  LedgerSweep ledger(path_, [](pid_t) { return false; });
  ledger.sweep();
  EXPECT_GT(left(), 1);
  ledger.sweep();
  EXPECT_EQ(left(), 1);
  ledger.sweep(LedgerSweep::booted_at_s() + 3'600);
  ledger.sweep(LedgerSweep::booted_at_s() + 3'600);
  EXPECT_TRUE(fs::exists(own)) << "the clock was set forward";
  EXPECT_TRUE(fs::exists("/etc/passwd"));
}

TEST_F(Directories, TheLedgerOfAnEndedProcessStaysWhileItIsNeeded) {
  constexpr pid_t kNoProcess = 5'000'000;
  const std::string file = make("usage") + "/" + std::to_string(kNoProcess);
  write(file, "");
  pid_t needed = kNoProcess;
  LedgerSweep ledger(path_, [&](pid_t pid) { return pid == needed; });
  ledger.sweep();
  EXPECT_TRUE(fs::exists(file));
  needed = 0;
  ledger.sweep();
  EXPECT_FALSE(fs::exists(file));
}

}  // namespace
}  // namespace omig
