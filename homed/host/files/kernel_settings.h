// SPDX-License-Identifier: Apache-2.0
// The files of /proc and /sys in which runtimes look up their CPUs and limits. Reading them has no effect, and nobody
// polls them, so they are kept as observations. Any thread may use this class.
#pragma once

#include <sys/stat.h>

#include <map>
#include <string>

#include "homed/host/files/news.h"

namespace omig::host {

struct KernelSetting {
  long result = 0;  // This is that of statx.
  struct statx status{};
  std::string text;  // It is empty if only home can read it as the program would.
  Observation seen;
};

class KernelSettings {
 public:
  using Ptr = std::shared_ptr<const KernelSetting>;

  static bool covers(const std::string& path);
  // Returns this path, and those that the host's guests have lately used after it.
  static std::vector<std::string> with_successors(const std::string& path);

  void note_use(const std::string& path);
  Ptr find(const std::string& path) const;
  void keep(const std::string& path, Ptr setting);

 private:
  mutable std::mutex mutex_;  // Protects the following fields.
  std::map<std::string, Ptr> known_;
  std::string last_used_;
};

}  // namespace omig::host
