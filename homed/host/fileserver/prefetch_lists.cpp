// SPDX-License-Identifier: Apache-2.0
#include "homed/host/fileserver/prefetch_lists.h"

#include <fmt/format.h>

#include "homed/node/cache.h"
#include "lib/os/file.h"
#include "lib/os/settled.h"

namespace omig::host {
namespace {

using Kind = NameItem::Kind;

constexpr size_t kMostListed = 4'096;
constexpr size_t kMostPrograms = 256;

// Returns how many components of the path, counting the root, are among those that have been described.
u32 described_components(const std::set<std::string, std::less<>>& described, std::string_view path) {
  if (!described.contains("/")) return 0;
  u32 count = 1;
  for (size_t end = path.find('/', 1); end != std::string_view::npos && described.contains(path.substr(0, end));
       end = path.find('/', end + 1))
    ++count;
  return count;
}

}  // namespace

bool PrefetchLists::Reader::take(Kind kind, const std::string& path) {
  if (questions.size() >= 8 * kMostListed) questions.clear();
  return questions.insert(std::hash<std::string>()(path) + static_cast<size_t>(kind)).second;
}

std::string PrefetchLists::file_of(const std::string& program) const {
  return fmt::format("{}/prefetch/{:016x}", cache_dir_, std::hash<std::string>()(program));
}

// A file that is damaged or of another format counts as empty.
PrefetchLists::List& PrefetchLists::list_of(const std::string& program) {
  constexpr size_t kMostInMemory = 32;
  if (const auto found = lists_.find(program); found != lists_.end()) return found->second;
  if (lists_.size() >= kMostInMemory) {
    save();
    lists_.clear();
  }
  List& list = lists_[program];
  list.version = ++last_version_;
  list.questions = decode_items(read_file(file_of(program))).value_or(NameMessage());
  for (const NameItem& question : list.questions) list.known.emplace(question.kind, question.path);
  return list;
}

// Temporary files would soon push everything else out.
void PrefetchLists::add(Reader& host, const std::string& program, Kind kind, const std::string& path) {
  struct stat status {};
  if (lstat(path.c_str(), &status) != 0 || has_just_changed(status, time(nullptr))) return;
  host.take(kind, path);
  List& list = list_of(program);
  if (!list.known.emplace(kind, path).second) return;
  list.questions.push_back({kind, path});
  list.is_changed = true;
  if (u64& had = host.versions[program]; had == std::exchange(list.version, ++last_version_)) had = list.version;
  if (list.questions.size() <= kMostListed) return;
  const auto oldest = std::span(list.questions).first(kMostListed / 4);
  for (const NameItem& question : oldest) list.known.erase({question.kind, question.path});
  list.questions.erase(list.questions.begin(), list.questions.begin() + std::ssize(oldest));
}

void PrefetchLists::note(Reader& host, const std::string& program, const NameItem& question,
                         std::span<const NameItem> answer) {
  if (answer.empty()) return;
  const NameItem& last = answer.back();
  if (question.kind == Kind::survey || question.kind == Kind::fetch)
    add(host, program, question.kind, question.path);
  else if (last.kind == Kind::listing)
    add(host, program, Kind::list, last.path);
  else if (last.kind == Kind::present)
    add(host, program, Kind::look_up, last.path);
}

void PrefetchLists::replay(Reader& host, const std::string& program, milliseconds limit, WatchedTree& tree,
                           NameMessage* answer) {
  constexpr size_t kMostItems = 8'192;
  const auto end = std::chrono::steady_clock::now() + limit;
  std::set<std::string, std::less<>> described;
  const List& list = list_of(program);
  if (host.versions[program] == list.version) return;
  for (const NameItem& question : list.questions) {
    if (answer->size() > kMostItems || std::chrono::steady_clock::now() > end) return;
    const std::string& path = question.path;
    if (!host.take(question.kind, path)) continue;
    const size_t before = answer->size();
    if (!described.contains(path)) tree.look_up(path, described_components(described, path), answer);
    if (question.kind == Kind::list || question.kind == Kind::survey)
      tree.list(path, question.kind == Kind::survey, answer);
    for (const NameItem& item : std::span(*answer).subspan(before))
      if (item.kind == Kind::present) described.insert(item.path);
    if (question.kind == Kind::fetch) answer->push_back({Kind::hint, path});
  }
  host.versions[program] = list.version;
}

void PrefetchLists::save() {
  bool has_written = false;
  for (auto& [program, list] : lists_) {
    if (!std::exchange(list.is_changed, false)) continue;
    mkdir((cache_dir_ + "/prefetch").c_str(), 0700);
    has_written = replace_file_for_now(file_of(program), encode_items(list.questions)) || has_written;
  }
  if (has_written) keep_newest(cache_dir_ + "/prefetch", kMostPrograms, ~0ULL);
}

}  // namespace omig::host
