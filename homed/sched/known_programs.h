// SPDX-License-Identifier: Apache-2.0
// Tells libomig.so which programs are worth placing, before their main function or before their loader. Each is an
// empty file in a directory, under the name that the kernel gives the process. Others pay for one failing access(2).
#pragma once

#include <fcntl.h>
#include <sys/stat.h>

#include <algorithm>
#include <filesystem>
#include <map>
#include <string>

#include "lib/os/fd.h"

namespace omig {

class KnownPrograms {
 public:
  // Users may ask for a name, but may not list what others run. An earlier homed's names stay, as its history does.
  explicit KnownPrograms(std::string directory) : directory_(std::move(directory)) {
    if (mkdir(directory_.c_str(), 0700) == 0) chmod(directory_.c_str(), 0711);
    std::error_code ignored;
    for (std::filesystem::directory_iterator at(directory_, ignored), end; at != end; at.increment(ignored))
      entries_.emplace(at->path().filename(), Entry());
  }

  bool has(const std::string& name) const { return entries_.contains(name); }

  void add(const std::string& name, const std::string& executable) {
    constexpr size_t kMostNames = 256;
    if (name.empty() || name.starts_with('.') || name.contains('/')) return;
    if (!entries_.insert_or_assign(name, Entry{++uses_, executable}).second) return;
    Fd(open((directory_ + name).c_str(), O_WRONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600)).reset();
    if (entries_.size() > kMostNames)
      remove(std::ranges::min_element(entries_, {}, [](const auto& each) { return each.second.last_use; })->first);
  }

  void remove(const std::string& name) {
    if (const auto entry = entries_.extract(name)) unlink((directory_ + entry.key()).c_str());
  }

  // A wrapper often has its program's name, as those of rustup do, and says nothing about that program.
  void remove_if_added_for(const std::string& name, const std::string& executable) {
    const auto found = entries_.find(name);
    if (found != entries_.end() && (found->second.executable.empty() || found->second.executable == executable))
      remove(name);
  }

 private:
  struct Entry {
    size_t last_use = 0;
    std::string executable;  // It is empty if an earlier homed has added the name.
  };

  const std::string directory_;
  std::map<std::string, Entry> entries_;
  size_t uses_ = 0;
};

}  // namespace omig
