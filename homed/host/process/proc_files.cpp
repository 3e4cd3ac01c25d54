// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/proc_files.h"

#include <sys/syscall.h>
#include <unistd.h>

#include <algorithm>
#include <array>

namespace omig::host {
namespace {

// Returns the offset in `other` that has the line and column of the end of `read`.
size_t same_place(std::string_view read, std::string_view other) {
  const auto end_of_line = [&](size_t from) { return std::min(other.find('\n', from), other.size()); };
  size_t line = 0;
  for (auto lines = std::ranges::count(read, '\n'); lines > 0 && line < other.size(); --lines)
    line = end_of_line(line) + 1;
  const size_t column = read.size() - (read.rfind('\n') + 1);
  return line >= other.size() ? other.size() : std::min(line + column, end_of_line(line));
}

}  // namespace

bool has_composed_name(std::string_view path) {
  constexpr std::array<std::string_view, 9> kNames = {"mem",    "maps", "smaps",   "smaps_rollup", "statm",
                                                      "status", "stat", "cmdline", "environ"};
  return std::ranges::contains(kNames, path.substr(path.rfind('/') + 1));
}

bool is_memory_file(std::string_view path) { return path.ends_with("/mem"); }

void ProcFiles::suspect(HomeFd fd) { note_pass(fd, {}); }

void ProcFiles::forget(HomeFd fd) {
  const std::lock_guard lock(mutex_);
  passes_.erase(fd.value);
  is_used_ = !passes_.empty();
}

bool ProcFiles::is_suspected(HomeFd fd) const {
  if (!is_used_) return false;
  const std::lock_guard lock(mutex_);
  return passes_.contains(fd.value);
}

std::vector<i32> ProcFiles::suspected() const {
  const std::lock_guard lock(mutex_);
  std::vector<i32> fds;
  fds.reserve(passes_.size());
  for (const auto& [fd, pass] : passes_) fds.push_back(fd);
  return fds;
}

// A duplicate of the descriptor may have begun the pass.
std::shared_ptr<const std::string> ProcFiles::text_at(HomeFd fd, const std::string& path, u64 offset) const {
  const std::lock_guard lock(mutex_);
  std::shared_ptr<const std::string> text;
  for (const auto& [number, pass] : passes_)
    if (pass.path == path && pass.offset == offset && (!text || number == fd.value)) text = pass.text;
  return text;
}

void ProcFiles::note_pass(HomeFd fd, Pass pass) {
  const std::lock_guard lock(mutex_);
  passes_[fd.value] = std::move(pass);
  is_used_ = true;
}

bool ProcFiles::has_memory_file(Deputy& home) const {
  return std::ranges::any_of(suspected(), [&](i32 fd) { return is_memory_file(home.path_of(HomeFd{fd})); });
}

void ProcFiles::settle(Deputy& home) {
  std::unique_lock lock(mutex_);
  std::map<i32, Pass> passes = passes_;
  for (auto& [fd, pass] : passes_) pass = {};
  lock.unlock();
  for (const auto& [fd, pass] : passes) {
    if (!pass.text || home.path_of(HomeFd{fd}) != pass.path ||
        home.call(SYS_lseek, {fd, 0, SEEK_CUR}) != static_cast<long>(pass.offset))
      continue;
    if (pass.offset < pass.text->size()) {
      const std::string_view read = std::string_view(*pass.text).substr(0, pass.offset);
      home.call(SYS_lseek, {fd, same_place(read, home.read_file(pass.path)), SEEK_SET});
      continue;
    }
    std::vector<u8> rest(1U << 16);
    while (home.read(HomeFd{fd}, std::nullopt, rest) > 0) {
    }
  }
}

}  // namespace omig::host
