// SPDX-License-Identifier: Apache-2.0
#include "homed/process/memory_users.h"

#include <algorithm>
#include <ranges>
#include <sstream>

#include "homed/process/named_files.h"
#include "homed/process/proc.h"
#include "lib/image/anchor.h"

namespace omig::lending {
namespace {

// Less than this holds locks and counters, which are better used at home.
constexpr u64 kLeastBytes = 256 << 10;
constexpr size_t kMostFiles = 64;

std::vector<MappingLine> file_mappings(std::string_view maps) {
  std::vector<MappingLine> lines;
  for (const std::string_view text : split_at(maps, '\n'))
    if (const auto line = parse_mapping_line(text); line && line->inode != 0) lines.push_back(*line);
  return lines;
}

// Anybody who knows the number of a System V segment can attach it.
std::vector<FileIdentity> lendable_files(pid_t pid) {
  std::vector<FileIdentity> files;
  const std::string maps = living_thread_of(pid).maps.value_or("");
  for (const MappingLine& line : file_mappings(maps)) {
    const SharedMapping mapping{line.start, line.end, line.offset, line.device, line.inode, std::string(line.path)};
    if (line.shared && line.end - line.start >= kLeastBytes && files.size() < kMostFiles && has_no_name(line.path) &&
        !line.path.starts_with("/SYSV") && !why_named_file(pid, {mapping}))
      files.push_back({line.device, line.inode, name_of_file(line.path)});
  }
  return files;
}

void add_user(pid_t pid, pid_t thread, std::string_view maps, const std::vector<FileIdentity>& files, Users* users) {
  std::vector<View> views;
  std::vector<FileIdentity> unmapped = files;
  for (const MappingLine& line : file_mappings(maps)) {
    const auto is_it = [&](const FileIdentity& file) {
      return file.device == line.device && file.inode == line.inode && !line.path.starts_with("/SYSV");
    };
    if (std::ranges::none_of(files, is_it)) continue;
    const bool is_first_view = std::erase_if(unmapped, is_it) != 0;
    users->are_all_plain &= is_first_view && line.shared && (line.start < kEngineBase || line.start >= kEngineEnd);
    views.push_back({line.device, line.inode, line.start, line.end, line.offset});
  }
  if (!unmapped.empty() && !descriptors_of(thread, unmapped).empty()) users->are_all_plain = false;
  if (!views.empty() && thread != pid) users->are_all_plain = false;  // It cannot leave home.
  if (!views.empty()) users->views[pid] = std::move(views);
}

}  // namespace

std::string Users::to_text() const {
  std::ostringstream text;
  text << are_all_plain << '\n';
  for (const auto& [pid, its_views] : views)
    for (const View& v : its_views)
      text << pid << ' ' << v.device << ' ' << v.inode << ' ' << v.start << ' ' << v.end << ' ' << v.offset << '\n';
  return text.str();
}

Users Users::from_text(const std::string& text) {
  Users users;
  std::istringstream words(text);
  words >> users.are_all_plain;
  pid_t pid = 0;
  for (View v; words >> pid >> v.device >> v.inode >> v.start >> v.end >> v.offset;) users.views[pid].push_back(v);
  return users;
}

Users find_users(pid_t pid, const MayLook& may_look) {
  Users users;
  const std::vector<FileIdentity> files = lendable_files(pid);
  if (files.empty()) return users;
  std::vector<pid_t> hidden;
  for (const pid_t other : list_pids()) {
    const bool may = other == pid || !may_look || may_look(other);
    if (const auto [thread, maps] = may ? living_thread_of(other) : LivingThread(); maps)
      add_user(other, thread, *maps, files, &users);
    else
      hidden.push_back(other);
  }
  if (find_hidden_user(hidden, std::ranges::to<std::vector>(std::views::keys(users.views))))
    users.are_all_plain = false;
  return users;
}

}  // namespace omig::lending
