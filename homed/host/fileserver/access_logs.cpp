// SPDX-License-Identifier: Apache-2.0
#include "homed/host/fileserver/access_logs.h"

#include "homed/process/proc.h"
#include "lib/abi/access_log.h"
#include "lib/os/settled.h"

namespace omig::host {
namespace {

using direct::AccessLog;

std::vector<pid_t> parent_and_siblings_of(pid_t pid) {
  constexpr size_t kMostExamined = 32;
  const std::optional<ProcStat> stat = read_stat(pid);
  if (!stat) return {};
  std::vector<pid_t> relatives{stat->ppid}, threads = list_tids(stat->ppid);
  threads.resize(std::min(threads.size(), kMostExamined));
  for (const pid_t tid : threads)
    for (const pid_t child : list_children(stat->ppid, tid))
      if (child != pid && relatives.size() < kMostExamined) relatives.push_back(child);
  return relatives;
}

// A relative may have read secrets that no guest needs, and those should not travel.
bool may_be_foreseen(const struct statx& status) {
  return (status.stx_mode & S_IROTH) != 0 &&
         (S_ISDIR(status.stx_mode) || !has_just_changed(stat_of(status), time(nullptr)));
}

// The dynamic loader's opens are not logged, but interpreters look for a module before they load it.
NameItem::Kind use_of_file(std::string_view record) {
  return record.front() == AccessLog::kOpen || record.ends_with(".so") ? NameItem::Kind::fetch
                                                                       : NameItem::Kind::look_up;
}

void enter_links(const NameMessage& way, AccessList& list) {
  for (const NameItem& item : way)
    if (item.is_link()) list.add(NameItem::Kind::look_up, item.path);
}

}  // namespace

void AccessLogs::read_relatives_of(pid_t guest, const std::string& program) {
  constexpr size_t kMostLogs = 1'024;
  if (has_records()) return;
  if (bytes_read_.size() > kMostLogs) bytes_read_.clear();
  program_ = program;
  directories_.clear();
  for (const pid_t pid : parent_and_siblings_of(guest))
    if (records_.size() < AccessList::kMostEntries && executable_of(pid) == program) read_log(pid);
}

// A deputy's memory is not the program's any more.
void AccessLogs::read_log(pid_t pid) {
  u64 address = 0;
  AccessLog::Head head{};
  if (read_anchor(pid).value_or(Anchor()).where != Where::home ||
      !read_process_memory(pid, direct::kAccessLogPointer, &address, sizeof address) ||
      !read_process_memory(pid, address, &head, sizeof head) || head.magic != AccessLog::kMagic)
    return;
  const u64 end = std::min(head.used_bytes, AccessLog::kRecordBytes);
  const u64 begin = std::min(std::exchange(bytes_read_[{pid, address}], end), end);
  std::string bytes(end - begin, '\0');
  if (!read_process_memory(pid, address + sizeof head + begin, bytes.data(), bytes.size())) return;
  for (const std::string_view record : split_at(bytes, '\0'))
    if (record.find('/') == 1 && record.size() <= 1 + AccessLog::kLongestPath) records_.emplace_back(record);
}

void AccessLogs::enter_some(WatchedTree& tree, PrefetchLists& lists) {
  constexpr milliseconds kLongestTurn{5};
  const auto end = std::chrono::steady_clock::now() + kLongestTurn;
  if (!has_records()) return;
  for (AccessList& list = lists.list_of(program_); has_records() && std::chrono::steady_clock::now() < end;
       records_.pop_front())
    enter(records_.front(), tree, list);
}

// The tree keeps its descriptions for the hosts. A link tells its target's name, so it is entered only with that.
void AccessLogs::enter(const std::string& record, WatchedTree& tree, AccessList& list) {
  const std::string path = record.substr(1);
  if (list.find(use_of_file(record), path) || list.find(NameItem::Kind::list, path)) return;
  constexpr auto kReach = WatchedTree::Reach::known_servers;
  const auto [known, is_new] = directories_.try_emplace(directory_of(path));
  Directory& directory = known->second;
  if (is_new && tree.resolve(known->first, &directory.way, kReach)) directory.real_path = directory.way.back().path;
  NameMessage way;
  const bool is_found =
      !directory.real_path.empty() && tree.resolve(directory.real_path + path.substr(path.rfind('/')), &way, kReach);
  const std::optional<NameAttributes> found = is_found ? way.back().as<NameAttributes>() : std::nullopt;
  if (!found || !may_be_foreseen(found->status)) return;
  enter_links(std::exchange(directory.way, {}), list);
  enter_links(way, list);
  list.add(S_ISDIR(found->status.stx_mode) ? NameItem::Kind::list : use_of_file(record), way.back().path);
}

}  // namespace omig::host
