// SPDX-License-Identifier: Apache-2.0
// A homed without root can neither ask a mapping for its file nor inspect every process. It must not conclude from that
// that nobody else can reach the memory.
#include "homed/process/named_files.h"

#include <fcntl.h>
#include <gtest/gtest.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <csignal>
#include <filesystem>

#include "homed/host/ptrace/proc.h"

namespace omig {
namespace {

struct UnlinkedFile {
  std::string folder;
  bool has_second_name = false, stays_open = false;
};

// Returns what `judge` finds in a child that is not root.
bool as_ordinary_user(const std::function<std::optional<bool>()>& judge) {
  constexpr uid_t kUser = 54'321;
  constexpr int kFailed = 2;
  const pid_t child = fork();
  if (child == 0) {
    const bool is_ready = geteuid() != 0 || (setuid(kUser) == 0 && prctl(PR_SET_DUMPABLE, 1) == 0);
    const std::optional<bool> result = is_ready ? judge() : std::nullopt;
    _exit(result ? static_cast<int>(*result) : kFailed);
  }
  int status = 0;
  waitpid(child, &status, 0);
  EXPECT_TRUE(WIFEXITED(status) && WEXITSTATUS(status) != kFailed) << status;
  return WEXITSTATUS(status) == 1;
}

SharedMapping map_shared(int fd) {
  const int flags = MAP_SHARED | (fd < 0 ? MAP_ANONYMOUS : 0);
  const auto start = reinterpret_cast<u64>(mmap(nullptr, kPageSize, PROT_READ | PROT_WRITE, flags, fd, 0));
  for (const host::MapsLine& line : host::read_maps(getpid()))
    if (line.start == start) return {line.start, line.end, 0, line.device, line.inode, line.path};
  return {};
}

std::optional<bool> map_and_judge(const UnlinkedFile& file, const std::string& directory) {
  const std::string first = directory + "/first";
  const int fd = open(first.c_str(), O_RDWR | O_CREAT, 0600);
  SharedMapping mapping = map_shared(fd);
  mapping.path += " (deleted)";
  if (fd < 0 || (file.has_second_name && link(first.c_str(), (directory + "/second").c_str()) != 0) ||
      unlink(first.c_str()) != 0 || (!file.stays_open && close(fd) != 0))
    return std::nullopt;
  return why_named_file(getpid(), {mapping}).has_value();
}

bool counts_as_named(const UnlinkedFile& file) {
  std::string directory = file.folder + "/omig-named-XXXXXX";
  EXPECT_TRUE(mkdtemp(directory.data()) != nullptr && chmod(directory.c_str(), 0777) == 0);
  const bool is_named = as_ordinary_user([&] { return map_and_judge(file, directory); });
  std::filesystem::remove_all(directory);
  return is_named;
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

TEST(HiddenUsers, AChildThatIsNotDumpableMayShareItsParentsMemory) {
  EXPECT_TRUE(as_ordinary_user([]() -> std::optional<bool> {
    prctl(PR_SET_NAME, "omig-parent");
    SharedMapping mapping = map_shared(-1);
    mapping.path += " (deleted)";
    std::array<int, 2> ready{};
    if (why_shared(getpid(), {mapping}) || pipe(ready.data()) != 0) return std::nullopt;
    char byte = 0;
    if (fork() == 0) {
      prctl(PR_SET_PDEATHSIG, SIGKILL);
      prctl(PR_SET_NAME, "omig-child");
      prctl(PR_SET_DUMPABLE, 0);
      if (write(ready[1], &byte, 1) == 1) pause();
      _exit(0);
    }
    return read(ready[0], &byte, 1) == 1 && why_shared(getpid(), {mapping});
  }));
}

}  // namespace
}  // namespace omig
