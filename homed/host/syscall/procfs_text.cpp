// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/procfs_text.h"

#include <fmt/format.h>

#include <algorithm>
#include <array>
#include <cstring>
#include <map>
#include <sstream>

#include "homed/host/process/usage.h"
#include "lib/image/anchor.h"
#include "lib/os/proc.h"

namespace omig::host {
namespace {

// Lines of /proc/PID/status that are about memory, state and signals; all others are about who the process is.
bool is_guests_line(std::string_view line) {
  static constexpr std::array kNames = {
      "Vm", "Rss", "HugetlbPages", "Threads:", "SigQ:", "SigPnd:", "ShdPnd:", "SigBlk:", "SigIgn:", "SigCgt:"};
  if (line.starts_with("VmLck:")) return false;  // Locked memory stays at home.
  return std::any_of(kNames.begin(), kNames.end(), [&](const char* name) { return line.starts_with(name); });
}

}  // namespace

std::string without_engine(const std::string& text) {
  std::string result;
  bool ours = false;
  for (size_t at = 0; at < text.size();) {
    size_t end = text.find('\n', at);
    end = end == std::string::npos ? text.size() : end + 1;
    char* dash = nullptr;
    const u64 start = strtoull(text.c_str() + at, &dash, 16);
    if (*dash == '-')
      ours = start >= kEngineBase && start < kEngineEnd;  // a mapping's first line; smaps has more below it
    if (!ours) result.append(text, at, end - at);
    at = end;
  }
  return result;
}

std::string merge_status(const std::string& home, const std::string& guest, u64 peak_kib) {
  const auto key = [](const std::string& line) { return line.substr(0, line.find(':')); };
  std::map<std::string, std::string> guests;
  std::istringstream guest_lines(guest);
  for (std::string line; std::getline(guest_lines, line);) {
    if (is_guests_line(line)) guests[key(line)] = line;
  }
  for (const auto& [name, at_least] : {std::pair{"VmHWM", peak_kib}, std::pair{"VmPeak", u64{0}}}) {
    const auto kib = [name = name](const std::string& text) { return leading_integer<u64>(status_field(text, name)); };
    if (guests.contains(name))
      guests[name] = fmt::format("{}:\t{:8} kB", name, std::max({kib(home), kib(guest), at_least}));
  }
  std::string result;
  std::istringstream home_lines(home);
  for (std::string line; std::getline(home_lines, line);) {
    const auto other = guests.find(key(line));
    result += (other == guests.end() ? line : other->second) + "\n";
  }
  return result;
}

// Fields of /proc/PID/stat by their numbers in proc(5).
std::string merge_stat(const std::string& home, const std::string& guest, const image::CpuTime& own,
                       const image::CpuTime& children, const image::MemoryUse& own_faults,
                       const image::MemoryUse& childrens_faults) {
  const auto split = [](const std::string& text) {
    std::vector<std::string> fields;
    const auto close = text.rfind(')');
    if (close == std::string::npos || text.find('(') > close) return fields;
    fields = {text.substr(0, text.find(' ')), text.substr(text.find('('), close - text.find('(') + 1)};
    std::istringstream rest(text.substr(close + 1));
    for (std::string field; rest >> field;) fields.push_back(field);
    return fields;
  };
  const std::vector<std::string> fields = split(home), away = split(guest);
  const auto guests_field = [](size_t number) {
    return number == 20 || (number >= 23 && number <= 24) || (number >= 26 && number <= 37 && number != 35) ||
           (number >= 45 && number <= 51);
  };
  const auto sum = [&](size_t at, u64 more) {
    return std::to_string(strtoull(fields[at].c_str(), nullptr, 10) + more);
  };
  std::string result;
  for (size_t i = 0; i < fields.size(); ++i) {
    std::string text = i < away.size() && guests_field(i + 1) ? away[i] : fields[i];
    if (i == 9) text = sum(i, own_faults.minor_faults);
    if (i == 10) text = sum(i, childrens_faults.minor_faults);
    if (i == 11) text = sum(i, own_faults.major_faults);
    if (i == 12) text = sum(i, childrens_faults.major_faults);
    if (i == 13) text = std::to_string(to_ticks(own.user_ns));
    if (i == 14) text = std::to_string(to_ticks(own.system_ns));
    if (i == 15) text = sum(i, to_ticks(children.user_ns));
    if (i == 16) text = sum(i, to_ticks(children.system_ns));
    result += text + (i + 1 < fields.size() ? " " : "\n");
  }
  return result;
}

std::vector<u8> without(const std::vector<u8>& list, const std::function<bool(std::string_view)>& ours) {
  constexpr size_t kLengthAt = 16, kNameAt = 19;  // of struct linux_dirent64
  std::vector<u8> kept;
  for (size_t at = 0; at + kNameAt < list.size();) {
    u16 length = 0;
    memcpy(&length, list.data() + at + kLengthAt, sizeof length);
    if (length <= kNameAt || at + length > list.size()) return list;
    const char* name = reinterpret_cast<const char*>(list.data() + at + kNameAt);
    if (!ours(std::string_view(name, strnlen(name, length - kNameAt))))
      kept.insert(kept.end(), list.begin() + static_cast<long>(at), list.begin() + static_cast<long>(at + length));
    at += length;
  }
  return kept;
}

}  // namespace omig::host
