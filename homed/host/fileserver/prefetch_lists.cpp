// SPDX-License-Identifier: Apache-2.0
#include "homed/host/fileserver/prefetch_lists.h"

#include <fmt/format.h>

#include "homed/node/cache.h"
#include "lib/os/file.h"

namespace omig::host {
namespace {

constexpr size_t kMostPrograms = 256;

}  // namespace

std::string PrefetchLists::file_of(const std::string& program) const {
  return fmt::format("{}/prefetch/{:016x}", cache_dir_, std::hash<std::string>()(program));
}

AccessList& PrefetchLists::list_of(const std::string& program) {
  constexpr u64 kMostInMemory = 4 * AccessList::kMostEntries;
  if (const auto found = lists_.find(program); found != lists_.end()) return found->second.entries;
  u64 in_memory = 0;
  for (const auto& [name, list] : lists_) in_memory += list.entries.end() - list.entries.begin();
  if (lists_.size() >= kMostPrograms || in_memory > kMostInMemory) {
    save();
    for (const auto& [name, list] : lists_) first_position_ = std::max(first_position_, list.entries.end());
    lists_.clear();
  }
  List& list = lists_.try_emplace(program, first_position_).first->second;
  list.entries.add_encoded(read_file(file_of(program)));
  list.saved_up_to = list.entries.end();
  return list.entries;
}

void PrefetchLists::take_report(Positions& host, const NameItem& report) {
  const auto had = host.find(report.path);
  if (had == host.end()) return;
  AccessList& list = list_of(report.path);
  const bool has_all = had->second == list.end();
  list.add_encoded(report.data);
  if (has_all) had->second = list.end();
}

void PrefetchLists::pass_on(Positions& host, const std::string& program, NameMessage* answer) {
  if (host.size() > 16 * kMostPrograms) host.clear();
  const AccessList& list = list_of(program);
  if (const u64 had = std::exchange(host[program], list.end()); std::max(had, list.begin()) < list.end())
    answer->push_back({NameItem::Kind::accessed, program, list.encode_from(had)});
}

void PrefetchLists::save() {
  bool has_written = false;
  for (auto& [program, list] : lists_) {
    if (std::exchange(list.saved_up_to, list.entries.end()) == list.entries.end()) continue;
    mkdir((cache_dir_ + "/prefetch").c_str(), 0700);
    has_written = replace_file_for_now(file_of(program), list.entries.encode_from(0)) || has_written;
  }
  if (has_written) keep_newest(cache_dir_ + "/prefetch", kMostPrograms, ~0ULL);
}

}  // namespace omig::host
