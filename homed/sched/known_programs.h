// SPDX-License-Identifier: Apache-2.0
// Tells libomig.so which programs are worth placing before their main function. Each is an empty file in known/ of the
// state directory, under the name that the kernel gives the process. Other programs pay for one failing access(2).
#pragma once

#include <fcntl.h>
#include <sys/stat.h>

#include <filesystem>
#include <set>
#include <string>

#include "lib/os/fd.h"
#include "lib/os/proc.h"

namespace omig {

class KnownPrograms {
 public:
  // Users may ask for a name, but may not list what others run.
  explicit KnownPrograms(const std::string& state_dir) : directory_(state_dir + "/known/") {
    std::error_code ignored;
    std::filesystem::remove_all(directory_, ignored);
    if (mkdir(directory_.c_str(), 0700) == 0) chmod(directory_.c_str(), 0711);
  }

  // Adds or removes the program that this process runs.
  void set(pid_t pid, bool is_worth_placing) {
    constexpr size_t kMostNames = 256;
    const std::optional<ProcStat> stat = read_stat(pid);
    if (!stat || stat->name.starts_with('.') || stat->name.find('/') != std::string::npos) return;
    const std::string path = directory_ + stat->name;
    if (!is_worth_placing && names_.erase(stat->name) != 0) unlink(path.c_str());
    if (is_worth_placing && names_.size() < kMostNames && names_.insert(stat->name).second)
      Fd(open(path.c_str(), O_WRONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600)).reset();
  }

 private:
  const std::string directory_;
  std::set<std::string> names_;
};

}  // namespace omig
