// SPDX-License-Identifier: Apache-2.0
#include "homed/monitor/report_reader.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <sys/stat.h>

#include <algorithm>
#include <cstdio>

#include "lib/monitor/job_usage.h"

namespace omig::monitor {

ReportReader::ReportReader(const std::string& state_dir, uid_t uid)
    : path_(fmt::format("{}/usage/{}{}", state_dir, kReportsPrefix, uid)), uid_(uid) {}

ReportReader::~ReportReader() { unlink(path_.c_str()); }

// A user can write anything there, so the work is bounded and no byte of a flood is read twice.
std::string ReportReader::File::read_lines() {
  constexpr off_t kMostBytes = 256 << 10;
  constexpr size_t kLongestLine = 8 << 10;
  struct stat status{};
  if (!fd || fstat(fd.get(), &status) != 0 || status.st_size <= offset) return "";
  offset = std::max(offset, status.st_size - kMostBytes);
  std::string text(static_cast<size_t>(status.st_size - offset), '\0');
  text.resize(static_cast<size_t>(std::max<ssize_t>(0, pread(fd.get(), text.data(), text.size(), offset))));
  const size_t whole = text.rfind('\n') + 1;
  offset += static_cast<off_t>(text.size() - whole > kLongestLine ? text.size() : whole);
  text.resize(whole);
  return text;
}

// Under root's homed, another user may have made something of this name.
void ReportReader::open_if_new() {
  constexpr off_t kRenewAtBytes = 64 << 10;
  struct stat status{};
  if (lstat(path_.c_str(), &status) != 0) return;
  if (!current_.fd || status.st_ino != current_.inode) {
    Fd fd(open(path_.c_str(), O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY));
    if (!fd || fstat(fd.get(), &status) != 0 || !S_ISREG(status.st_mode) || status.st_uid != uid_) {
      static_cast<void>(std::remove(path_.c_str()));
      return;
    }
    previous_ = std::exchange(current_, {std::move(fd), status.st_ino});
  }
  if (status.st_size >= kRenewAtBytes) unlink(path_.c_str());
}

std::string ReportReader::read() {
  std::string lines = previous_.read_lines();
  open_if_new();
  lines += previous_.read_lines();
  return lines + current_.read_lines();
}

}  // namespace omig::monitor
