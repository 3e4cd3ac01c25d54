// SPDX-License-Identifier: Apache-2.0
// Disks and memory that run out. Both take root.
#pragma once

#include <fcntl.h>
#include <fmt/format.h>
#include <poll.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cstdlib>

#include "lib/base/types.h"
#include "tests/system/child.h"

namespace omig::test {

inline constexpr u64 kMiB = 1 << 20;

inline u64 resident_kib(pid_t pid) { return std::strtoull(status_field(pid, "VmRSS").c_str(), nullptr, 10); }

// A small file system of memory, as long as this lives.
class SmallDisk {
 public:
  SmallDisk(const std::string& name, const char* size) : place_(fresh_directory(name)) {
    mounted_ = mount("none", place_.c_str(), "tmpfs", MS_NOSUID | MS_NODEV, fmt::format("size={}", size).c_str()) == 0;
  }
  ~SmallDisk() {
    if (mounted_) umount2(place_.c_str(), MNT_DETACH);
  }
  SmallDisk(const SmallDisk&) = delete;
  SmallDisk& operator=(const SmallDisk&) = delete;
  bool mounted() const { return mounted_; }
  const fs::path& place() const { return place_; }

  // Until not a byte fits any more.
  void fill() const {
    int fd = open((place_ / "filler").c_str(), O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    std::string piece(65'536, 'x');
    for (size_t size = piece.size(); size > 0; size /= 2)
      while (write(fd, piece.data(), size) > 0) {
      }
    close(fd);
  }
  void make_room() const { fs::remove(place_ / "filler"); }

 private:
  fs::path place_;
  bool mounted_ = false;
};

// A memory cgroup of our own (v1 or v2), which a node's daemon is put into: what it starts is in there as well.
class SmallMemory {
 public:
  explicit SmallMemory(u64 bytes) {
    std::string name = fmt::format("omig-test-{}", getpid());
    for (auto [root, limit, usage] :
         {std::tuple("/sys/fs/cgroup/memory", "memory.limit_in_bytes", "memory.usage_in_bytes"),
          std::tuple("/sys/fs/cgroup", "memory.max", "memory.current"),
          std::tuple("/sys/fs/cgroup/unified", "memory.max", "memory.current")}) {
      write_text(fs::path(root) / "cgroup.subtree_control", "+memory");
      fs::path place = fs::path(root) / name;
      std::error_code error;
      if (!fs::create_directory(place, error)) continue;
      if (fs::exists(place / limit)) {
        place_ = place, limit_ = place / limit, usage_ = place / usage;
        set_limit(bytes);
        return;
      }
      fs::remove(place, error);
    }
  }
  ~SmallMemory() {
    if (place_.empty()) return;
    // Who was in there has been killed, but may not be gone yet.
    auto end = Clock::now() + std::chrono::seconds(10);
    while (rmdir(place_.c_str()) != 0 && errno == EBUSY && Clock::now() < end) poll(nullptr, 0, 10);
  }
  SmallMemory(const SmallMemory&) = delete;
  SmallMemory& operator=(const SmallMemory&) = delete;
  bool exists() const { return !place_.empty(); }
  void take(pid_t pid) const { write_text(place_ / "cgroup.procs", std::to_string(pid)); }
  bool has(pid_t pid) const {
    return ("\n" + read_file(place_ / "cgroup.procs")).find(fmt::format("\n{}\n", pid)) != std::string::npos;
  }
  void set_limit(u64 bytes) const { write_text(limit_, std::to_string(bytes)); }
  u64 left() const {
    u64 limit = number_in(limit_), used = number_in(usage_);
    return limit > used ? limit - used : 0;
  }

 private:
  fs::path place_, limit_, usage_;
};

// Somebody else in that cgroup who takes memory: in a file of memory that nobody has mapped, so that he is a small
// process, and not the one to be killed for it. If he wants more than there is the kernel kills the guests there, and
// then him.
class Hog {
 public:
  Hog(const SmallMemory& memory, u64 bytes) {
    int said[2];
    if (pipe2(said, O_CLOEXEC) != 0) return;
    pid_ = fork();
    if (pid_ == 0) {
      prctl(PR_SET_PDEATHSIG, SIGKILL);
      memory.take(getpid());
      write_text("/proc/self/oom_score_adj", "250");  // guests have 500 (homed/host/sandbox/sandbox.cpp)
      bool got = fallocate(memfd_create("hog", 0), 0, 0, static_cast<off_t>(bytes)) == 0;
      if (write(said[1], got ? "y" : "n", 1) != 1) _exit(1);
      for (;;) pause();
    }
    close(said[1]);
    char answer = 'n';
    fed_ = read(said[0], &answer, 1) == 1 && answer == 'y';
    close(said[0]);
  }
  ~Hog() {
    kill(pid_, SIGKILL);
    waitpid(pid_, nullptr, 0);
  }
  Hog(const Hog&) = delete;
  Hog& operator=(const Hog&) = delete;
  bool fed() const { return fed_; }

 private:
  pid_t pid_ = -1;
  bool fed_ = false;
};

}  // namespace omig::test
