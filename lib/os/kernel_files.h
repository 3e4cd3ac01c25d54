// SPDX-License-Identifier: Apache-2.0
// Reads the small files of /proc and /sys that the kernel formats in one piece, such as stat, status, meminfo and a
// cgroup's counters. Lists such as maps, mounts and cgroup.procs come in several pieces, and need read_file().
#pragma once

#include <chrono>
#include <optional>
#include <string>
#include <unordered_map>

#include "lib/os/fd.h"

namespace omig {

// Returns nothing if the file cannot be opened or read.
std::optional<std::string> read_kernel_file(const std::string& path);

// While one of these exists, its thread keeps those files open for a few seconds. A read then takes one system call and
// no lookup. The file of a task or cgroup that has gone fails to be read, so the results are the same.
class KernelFileCache {
 public:
  KernelFileCache();
  ~KernelFileCache();
  KernelFileCache(const KernelFileCache&) = delete;
  KernelFileCache& operator=(const KernelFileCache&) = delete;

  std::optional<std::string> read(const std::string& path);
  // Keeps a descriptor for reads at the limit, because a process whose files cannot be read passes for ended.
  void keep_reserve();

 private:
  KernelFileCache* const outer_;
  const size_t capacity_;
  Fd reserve_;
  std::unordered_map<std::string, Fd> files_;
  std::chrono::steady_clock::time_point expires_at_;
};

}  // namespace omig
