// SPDX-License-Identifier: Apache-2.0
// The file helpers and /proc readers of lib/os.
#include <fcntl.h>
#include <gtest/gtest.h>
#include <sys/sysmacros.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <csignal>
#include <filesystem>
#include <thread>

#include "lib/os/file.h"
#include "lib/os/proc.h"
#include "tests/unit/temporary_directory.h"

namespace omig::os_test {
namespace {

namespace fs = std::filesystem;
using test::TemporaryDirectory;

TEST(OsKernelFiles, AKeptFileFollowsItsTaskToTheEnd) {
  KernelFileCache cache;
  const pid_t child = fork();
  if (child == 0) _exit(raise(SIGSTOP));
  siginfo_t info{};
  waitid(P_PID, child, &info, WSTOPPED);
  const size_t descriptors = list_numbers("/proc/self/fd").size();
  EXPECT_EQ(read_raw_stat(child).value_or(ProcStat()).state, 'T');
  EXPECT_EQ(list_numbers("/proc/self/fd").size(), descriptors + 1);
  kill(child, SIGKILL);
  waitid(P_PID, child, &info, WEXITED | WNOWAIT);
  EXPECT_EQ(read_raw_stat(child).value_or(ProcStat()).state, 'Z');
  waitpid(child, nullptr, 0);
  EXPECT_FALSE(read_raw_stat(child));
  EXPECT_EQ(list_numbers("/proc/self/fd").size(), descriptors);
}

TEST(OsKernelFiles, ManyFilesTakeFewDescriptors) {
  KernelFileCache cache;
  const size_t descriptors = list_numbers("/proc/self/fd").size();
  for (std::string path = "/proc/version"; path.size() < 1000; path.insert(0, "/"))
    ASSERT_EQ(read_kernel_file(path), read_file(path));
  EXPECT_LE(list_numbers("/proc/self/fd").size(), descriptors + 256);
}

TEST(OsFile, ReadsNoMoreThanTheLimit) {
  const TemporaryDirectory dir;
  const std::string text(40'000, 'x');
  ASSERT_TRUE(write_file_in_place(dir / "file", text));
  EXPECT_EQ(read_text_file(dir / "file"), text);
  EXPECT_EQ(read_file(dir / "file", 20'000).size(), 20'000u);
  EXPECT_EQ(read_file("/dev/zero", 3), std::string(3, '\0'));
}

TEST(OsFile, TellsAnUnreadableFileFromAnEmptyOne) {
  const TemporaryDirectory dir;
  ASSERT_TRUE(write_file_in_place(dir / "empty", ""));
  EXPECT_EQ(read_text_file(dir / "empty"), "");
  EXPECT_EQ(read_text_file(dir / "missing"), std::nullopt);
  EXPECT_EQ(errno, ENOENT);
  EXPECT_EQ(read_text_file(dir.path()), std::nullopt);
  EXPECT_EQ(errno, EISDIR);
  EXPECT_FALSE(write_file_in_place("/dev/full", "x"));
  EXPECT_EQ(errno, ENOSPC);
}

TEST(OsFile, AStagedFileChangesNothingUntilItIsCommitted) {
  const TemporaryDirectory dir;
  ASSERT_TRUE(replace_file(dir / "file", "old"));
  ASSERT_TRUE(StagedFile::write(dir / "file", "abandoned"));
  EXPECT_FALSE(fs::exists(dir / "file.new"));
  auto staged = StagedFile::write(dir / "file", "new");
  ASSERT_TRUE(staged);
  EXPECT_EQ(read_file(dir / "file"), "old");
  EXPECT_TRUE(staged->commit());
  EXPECT_EQ(read_file(dir / "file"), "new");
}

TEST(OsFile, ReplacementDoesNotWriteThroughALeftoverLink) {
  const TemporaryDirectory dir;
  ASSERT_TRUE(write_file_in_place(dir / "other", "untouched"));
  fs::create_symlink(dir / "other", dir / "file.new");
  ASSERT_TRUE(replace_file_for_now(dir / "file", "secret"));
  EXPECT_EQ(read_file(dir / "other"), "untouched");
  EXPECT_EQ(fs::symlink_status(dir / "file").permissions(), fs::perms::owner_read | fs::perms::owner_write);
}

TEST(OsFile, AFailedReplacementKeepsItsCauseAndLeavesNothing) {
  const TemporaryDirectory dir;
  fs::create_directory(dir / "file");
  EXPECT_FALSE(replace_file(dir / "file", "text"));
  EXPECT_EQ(errno, EISDIR);
  EXPECT_FALSE(fs::exists(dir / "file.new"));
}

// Each numeric field holds its own number from proc(5).
std::string numbered_stat_line(int last_field) {
  std::string line = "5 (a) (b\n c) S";
  for (int field = 4; field <= last_field; ++field) line += " " + std::to_string(field);
  return line + "\n";
}

TEST(OsProc, StatFieldsHaveTheirNumbers) {
  const auto stat = parse_stat(numbered_stat_line(52));
  ASSERT_TRUE(stat);
  EXPECT_EQ(stat->name, "a) (b\n c");
  EXPECT_EQ(stat->state, 'S');
  EXPECT_EQ(stat->ppid, 4);
  EXPECT_TRUE(stat->leads_group);
  EXPECT_EQ(stat->user_ticks, 14u);
  EXPECT_EQ(stat->cpu_ticks, 14u + 15u);
  EXPECT_EQ(stat->threads, 20u);
  EXPECT_EQ(stat->start_ticks, 22u);
  EXPECT_EQ(stat->rss_bytes, 24 * kPageSize);
  EXPECT_EQ(stat->last_cpu, 39);
  EXPECT_EQ(stat->rt_policy, 41u);
  EXPECT_EQ(stat->layout.start_code, 26u);
  EXPECT_EQ(stat->layout.start_brk, 47u);
  EXPECT_EQ(stat->layout.env_end, 51u);
  EXPECT_FALSE(parse_stat(numbered_stat_line(40)));
  EXPECT_FALSE(parse_stat(""));
}

TEST(OsProc, ReadsThisProcessAndItsThreads) {
  std::thread([] {
    const std::vector<pid_t> tids = list_tids(getpid());
    EXPECT_EQ(std::ranges::count(tids, gettid()), 1);
    EXPECT_EQ(read_thread_stat(getpid(), gettid()).value_or(ProcStat{}).state, 'R');
  }).join();
  EXPECT_EQ(read_stat(getpid()).value_or(ProcStat{}).ppid, getppid());
  EXPECT_EQ(effective_uid(read_file(proc_file(getpid(), "status"))), geteuid());
  EXPECT_FALSE(read_stat(0));
}

TEST(OsProc, StatusFieldsMatchWholeNames) {
  constexpr std::string_view kStatus = "Name:\tUid: 1 2\nUids:\t3\nUid:\t10\t11\t12\t13\nNSpid:\t700\t7";
  EXPECT_EQ(real_uid(kStatus), 10u);
  EXPECT_EQ(effective_uid(kStatus), 11u);
  EXPECT_EQ(namespace_pids(kStatus), (std::vector<pid_t>{700, 7}));
  EXPECT_EQ(status_field(kStatus, "pid"), "");
  EXPECT_EQ(effective_uid("Uid:\t10"), std::nullopt);
}

TEST(OsProc, ParsesMappings) {
  const auto file = parse_mapping_line("7f00-7fa0 r-xs 00001000 fd:01 42     /a b (deleted)");
  ASSERT_TRUE(file);
  EXPECT_EQ(file->end - file->start, 0xa0u);
  EXPECT_TRUE(file->readable && !file->writable && file->executable && file->shared);
  EXPECT_EQ(file->offset, 0x1000u);
  EXPECT_EQ(file->device, makedev(0xfd, 1));
  EXPECT_EQ(file->inode, 42u);
  EXPECT_EQ(file->path, "/a b (deleted)");
  EXPECT_FALSE(parse_mapping_line("7f00-7fa0 r-xs 00001000 fd:"));
  EXPECT_FALSE(parse_mapping_line("Rss:   4 kB"));
}

TEST(OsProc, ListsADirectoryThatTakesSeveralReads) {
  const TemporaryDirectory dir;
  constexpr int kFiles = 1'000;
  for (int number = 0; number < kFiles; ++number) ASSERT_TRUE(write_file_in_place(dir / std::to_string(number), ""));
  ASSERT_TRUE(write_file_in_place(dir / "1x", ""));
  EXPECT_EQ(list_numbers(dir.path()).size(), size_t{kFiles});
}

}  // namespace
}  // namespace omig::os_test
