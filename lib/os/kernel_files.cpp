// SPDX-License-Identifier: Apache-2.0
#include "lib/os/kernel_files.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <utility>

#include "lib/os/file.h"

namespace omig {
namespace {

thread_local KernelFileCache* cache_of_this_thread = nullptr;

Fd open_to_read(const std::string& path) { return Fd(open(path.c_str(), O_RDONLY | O_CLOEXEC)); }

std::optional<std::string> read_from_start(const Fd& file) {
  if (!file) return std::nullopt;
  std::string text;
  std::array<char, 4096> block;  // NOLINT(cppcoreguidelines-pro-type-member-init): The read fills it.
  for (;;) {
    const ssize_t got = pread(file.get(), block.data(), block.size(), static_cast<off_t>(text.size()));
    if (got < 0 && errno == EINTR) continue;
    if (got < 0) return std::nullopt;
    text.append(block.data(), static_cast<size_t>(got));
    if (got < std::ssize(block) || text.size() >= kDefaultReadLimit) return text;
  }
}

size_t spare_descriptors() {
  constexpr long kMost = 256, kShare = 16;
  return static_cast<size_t>(std::clamp(sysconf(_SC_OPEN_MAX) / kShare, 0L, kMost));
}

}  // namespace

std::optional<std::string> read_kernel_file(const std::string& path) {
  return cache_of_this_thread != nullptr ? cache_of_this_thread->read(path) : read_from_start(open_to_read(path));
}

KernelFileCache::KernelFileCache()
    : outer_(std::exchange(cache_of_this_thread, this)), capacity_(spare_descriptors()) {}

void KernelFileCache::keep_reserve() { reserve_ = open_to_read("/"); }

KernelFileCache::~KernelFileCache() { cache_of_this_thread = outer_; }

std::optional<std::string> KernelFileCache::read(const std::string& path) {
  constexpr std::chrono::seconds kKeptFor{5};
  if (const auto now = std::chrono::steady_clock::now(); now >= expires_at_) {
    files_.clear();
    expires_at_ = now + kKeptFor;
  }
  if (const auto kept = files_.find(path); kept != files_.end()) {
    if (std::optional<std::string> text = read_from_start(kept->second)) return text;
    files_.erase(kept);  // Another task or cgroup may have that name by now.
  }
  Fd file = open_to_read(path);
  if (!file && reserve_ && (errno == EMFILE || errno == ENFILE)) {
    reserve_.reset();
    std::optional<std::string> text = read_from_start(open_to_read(path));
    keep_reserve();
    return text;
  }
  std::optional<std::string> text = read_from_start(file);
  if (text && files_.size() < capacity_) files_.emplace(path, std::move(file));
  return text;
}

}  // namespace omig
