// SPDX-License-Identifier: Apache-2.0
// Only root can ask a mapping for its file, so a homed without root must find other names of that file in other ways.
#include "homed/process/named_files.h"

#include <fcntl.h>
#include <gtest/gtest.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <filesystem>

#include "homed/host/ptrace/proc.h"

namespace omig {
namespace {

struct UnlinkedFile {
  std::string folder;
  bool has_second_name = false, stays_open = false;
};

// This runs in a child, and its result is the exit status.
int map_and_judge(const UnlinkedFile& file, const std::string& directory) {
  constexpr uid_t kOrdinaryUser = 54'321;
  constexpr int kFailed = 2;
  if (geteuid() == 0 && (setuid(kOrdinaryUser) != 0 || prctl(PR_SET_DUMPABLE, 1) != 0)) return kFailed;
  const std::string first = directory + "/first";
  const int fd = open(first.c_str(), O_RDWR | O_CREAT, 0600);
  const auto start = reinterpret_cast<u64>(mmap(nullptr, kPageSize, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0));
  if ((file.has_second_name && link(first.c_str(), (directory + "/second").c_str()) != 0) ||
      unlink(first.c_str()) != 0 || (!file.stays_open && close(fd) != 0))
    return kFailed;
  const std::string path = first + " (deleted)";
  for (const host::MapsLine& line : host::read_maps(getpid()))
    if (line.start == start)
      return why_named_file(getpid(), {{line.start, line.end, 0, line.device, line.inode, path}}) ? 1 : 0;
  return kFailed;
}

bool counts_as_named(const UnlinkedFile& file) {
  std::string directory = file.folder + "/omig-named-XXXXXX";
  EXPECT_TRUE(mkdtemp(directory.data()) != nullptr && chmod(directory.c_str(), 0777) == 0);
  const pid_t child = fork();
  if (child == 0) _exit(map_and_judge(file, directory));
  int status = 0;
  waitpid(child, &status, 0);
  std::filesystem::remove_all(directory);
  EXPECT_TRUE(WIFEXITED(status) && WEXITSTATUS(status) <= 1) << status;
  return WEXITSTATUS(status) == 1;
}

TEST(NamedFiles, AFileThatHasLostOneNameMayHaveAnother) {
  for (const char* folder : {"/var/tmp", "/dev/shm"})
    for (const bool stays_open : {false, true})
      EXPECT_TRUE(counts_as_named({.folder = folder, .has_second_name = true, .stays_open = stays_open})) << folder;
}

TEST(NamedFiles, ADescriptorOrASearchOfDevShmShowsThatItHasNone) {
  EXPECT_FALSE(counts_as_named({.folder = "/var/tmp", .stays_open = true}));
  EXPECT_FALSE(counts_as_named({.folder = "/dev/shm"}));
}

}  // namespace
}  // namespace omig
