// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/prefetch.h"

#include <bit>
#include <ranges>

#include "homed/host/files/direct_reads.h"
#include "homed/host/store/content_store.h"
#include "homed/host/store/files.h"
#include "lib/os/settled.h"

namespace omig::host {
namespace {

using Kind = NameItem::Kind;

// A program that lists a directory and its parent is probably walking a tree.
NodePtr top_of_walk(NodePtr directory) {
  for (NodePtr parent; directory->is_listed && (parent = directory->parent.lock()) && parent->is_listed;)
    directory = parent;
  return directory;
}

// An interpreter lists its packages, but reads little of what it finds. So a guest that has listed more directories
// than it has read files must have left out few files beside those.
bool is_being_read(const NameNode& top) {
  constexpr u32 kLeastReads = 4;
  if (top.reads > top.listings) return top.files_beside_reads <= 3 * top.reads;
  return top.reads >= kLeastReads && 2 * top.files_beside_reads <= 3 * top.reads;
}

// A guest may have so many files come along for the ones that it has read beside them.
size_t most_files_for(u32 reads) {
  constexpr size_t kFactor = 32, kMost = 2'048;
  return std::min(kFactor * (std::max(reads, 1U) - 1), kMost);
}

bool lacks_block(const NameCache& cache, const NameNode& file, u64 number) {
  const auto slot = file.blocks.find(number);
  return slot == file.blocks.end() || (slot->second.bytes.expired() && !cache.is_open(slot->second.request));
}

// `bytes` is how much of the file a prefetch would bring. A settled one may be in the store instead.
bool is_worth_fetching(const NameCache& cache, const NameNode& node, u64 bytes) {
  return node.is_stable_file() && node.size() > 0 && node.attributes.read_error == 0 && !cache.is_open(node.request) &&
         (node.content.has_hash == 0 || node.is_only_at_home) && !prefers_direct_reads(node) &&
         (lacks_block(cache, node, 0) ||
          (node.attributes.is_settled == 0 && lacks_block(cache, node, (bytes - 1) / kBlockBytes)));
}

// Workers that share out a directory must not each be sent all of it. So prefetch goes on only while half of its bytes
// are used, or while those that are wasted cost less than the waits would.
i64 earned_by_opening(NameNode& file, u64 bytes) {
  constexpr i64 kWorthOfAWait = 32 << 10;
  return kWorthOfAWait + (std::exchange(file.is_prefetched, false) ? 2 * static_cast<i64>(bytes) : 0);
}

// Returns true if no guest has looked into a directory that is `known` or lies below it.
bool is_unexplored(const NameNode& known, const std::string& directory) {
  if (directory != known.path) return directory.size() > known.path.size();
  return known.children.empty() && !known.listing && !known.is_touched;
}

// Adds a question for a missing name. `asked` has the paths that earlier questions describe, which the server skips.
void add_look_up(const NameItem& question, std::set<std::string>& asked, NameMessage* questions) {
  std::string known = question.path;
  while (known.size() > 1 && asked.insert(known).second) known = directory_of(known);
  if (known.size() > 1 && known == question.path) return;
  const u32 described = known.size() > 1 ? 1 + std::ranges::count(known, '/') : 0;
  questions->push_back(NameItem::of(Kind::look_up, question.path, std::max(described, question.as<u32>().value_or(0))));
}

// Returns the questions for what this node lacks of a file before it can open and map it. The cache is not locked.
NameMessage questions_about(const NameNode& file, u64 bytes, bool may_be_here, const std::string& store) {
  const bool is_settled = file.attributes.is_settled != 0;
  if (is_settled && open_stored_content(store, stat_of(file.attributes.status)))
    return bytes == file.size() ? NameMessage()
                                : NameMessage{NameItem::of(Kind::fetch, file.path, Fetch{.prefers_hash = 1})};
  NameMessage questions{first_fetch(file.path, is_settled && may_be_here, file.size())};
  if (questions.front().as<Fetch>()->prefers_hash != 0) return questions;
  for (u64 block = Fetch::kMostBlocks; block * kBlockBytes < bytes; block += Fetch::kMostBlocks)
    questions.push_back(NameItem::of(Kind::fetch, file.path, Fetch{block, Fetch::kMostBlocks}));
  return questions;
}

}  // namespace

NameItem first_fetch(const std::string& path, bool may_be_here, std::optional<u64> size) {
  return NameItem::of(Kind::fetch, path,
                      Fetch{0, Fetch::kMostBlocks, may_be_here && has_named_file(path, size) ? 1U : 0U});
}

Prefetcher::~Prefetcher() {
  if (!program_) return;
  const Lock lock = cache_->lock();
  report();
}

void Prefetcher::on_join(Lock& lock, const NameMessage& items) {
  std::vector<NodePtr> hinted;
  for (const NameItem& item : items) {
    if (item.kind == Kind::program) program_ = cache_->program(item.path);
    if (item.kind == Kind::program) scans_.add_arguments(items.front().path, item.data);
    if (item.kind == Kind::hint) hinted.push_back(cache_->tree().walk({}, item.path, false, Need::nothing).node);
  }
  hints_.assign(hinted.begin(), hinted.end());
  fetch(lock, hinted);
}

// A settled file is worth having whole, because it is kept. Of new ones a program may want only the headers.
u64 Prefetcher::bytes_at_once(const NameNode& file) const {
  constexpr u32 kHabit = 2;
  const bool is_whole = file.size() <= kMostSmallBytes && (file.attributes.is_settled != 0 || whole_reads_ >= kHabit);
  return is_whole ? file.size() : std::min(file.size(), Fetch::kMostBytes);
}

void Prefetcher::note_read_to_end(const NodePtr& file) {
  if (file->attributes.is_settled == 0 && file->size() > Fetch::kMostBytes &&
      std::exchange(last_read_to_end_, file).lock() != file)
    ++whole_reads_;
}

// Temporary files would soon push everything else out.
void Prefetcher::note(Kind kind, const NameNode& node) {
  if (has_just_changed(stat_of(node.attributes.status), time(nullptr))) return;
  if (AccessList::Entry* const entry = program_->accessed.add(kind, node.path)) {
    entry->added_by = pid_.value;
    program_->unreported.push_back({kind, node.path});
  }
}

void Prefetcher::report() {
  if (!program_->unreported.empty())
    cache_->ask({.pid = pid_.value},
                {{Kind::accessed, program_->path, encode_items(std::exchange(program_->unreported, {}))}});
}

void Prefetcher::note_use(const Walk& walk, Need need) {
  constexpr size_t kMostUnreported = 16;
  if (need == Need::content && walk.node)
    budget_bytes_ =
        std::min<i64>(budget_bytes_ + earned_by_opening(*walk.node, bytes_at_once(*walk.node)), 2 * kMostFetchBytes);
  if (constexpr u32 kOpensExpected = 3; need == Need::content && walk.node && walk.node->path == last_missed_name_)
    opens_expected_ = kOpensExpected;
  has_checked_output_directory_ |= need == Need::attributes && walk.node && walk.node == output_directory_.lock();
  scans_.keep_listing();
  if (walk.node && S_ISREG(walk.attributes.status.stx_mode) && !std::exchange(walk.node->is_counted, true))
    if (const NodePtr directory = walk.node->parent.lock()) scans_.note_first_use(directory);
  walk_.note_use(walk, need);
  if (uses_until_renewal_ > 1) --uses_until_renewal_;
  if (!program_) return;
  for (const NodePtr& node : walk.detours) note(Kind::look_up, *node);
  if (walk.searched && walk.searched->listing && walk.searched->attributes.is_shared == 0)
    note(Kind::list, *walk.searched);
  if (walk.node && need == Need::listing)
    note(Kind::list, *walk.node);
  else if (walk.node)
    note(need == Need::content && walk.node->is_stable_file() ? Kind::fetch : Kind::look_up, *walk.node);
  if (program_->unreported.size() >= kMostUnreported) report();
}

std::optional<Prefetcher::Position> Prefetcher::find(Kind kind, const std::string& path) {
  for (AccessList* const list : {&scans_.expected(), program_ ? &program_->accessed : nullptr})
    if (const std::optional<u64> at = list != nullptr ? list->find(kind, path) : std::nullopt)
      return Position{list, *at};
  return std::nullopt;
}

// The question may go on beyond a link that is listed. The listing of a changing directory would be of no lasting use.
std::optional<Prefetcher::Position> Prefetcher::position_of(const Walk& miss) {
  const size_t known = miss.node ? miss.node->path.size() : 1;
  std::string path = miss.question.path;
  for (; path.size() > known; path = directory_of(path))
    for (const Kind kind : {Kind::fetch, Kind::look_up, Kind::list})
      if (const std::optional<Position> position = find(kind, path)) return position;
  return miss.node && !miss.node->listing && !miss.node->is_touched ? find(Kind::list, path) : std::nullopt;
}

u64 Prefetcher::request_for(const Walk& miss) {
  const std::optional<Position> position = position_of(miss);
  for (const u64 request :
       {miss.node ? miss.node->request : 0, position ? position->list->at(position->at).request : 0})
    if (cache_->is_open(request)) return request;
  return 0;
}

// gcc resolves the path of each header before it opens that, and many programs first ask for a file's status.
bool Prefetcher::expects_open(const Walk& miss, Need need) {
  if (need == Need::content || need == Need::listing) return need == Need::content;
  last_missed_name_ = miss.question.path;
  if (opens_expected_ == 0) return false;
  --opens_expected_;
  return true;
}

// Who looks into a new directory will look at more of it, which is cheap if it is small.
u64 Prefetcher::ask_with(Lock& lock, const Walk& miss, NameMessage questions, u64 news) {
  constexpr u32 kSmallDirectory = 64;
  if (miss.node && miss.node->is_touched && miss.node->path == miss.question.path) output_directory_ = miss.node;
  std::optional<Position> position = position_of(miss);
  const std::string directory = directory_of(miss.question.path);
  if (!position && miss.node) {
    if (scans_.note_miss(miss.node, miss.question.path)) questions.push_back({Kind::list, directory});
    position = find(Kind::fetch, miss.question.path);
  }
  if (!position && miss.node && miss.node->attributes.is_shared == 0 && is_unexplored(*miss.node, directory))
    questions.push_back(NameItem::of(Kind::survey, directory, kSmallDirectory));
  const u64 request = cache_->ask({.pid = pid_.value}, std::move(questions));
  if (position)
    follow_list(lock, *position);
  else if (miss.node)
    survey_near(lock, miss, news);
  return request;
}

// Only a file's attributes tell whether this node has its bytes. So those whose names are missing wait for a later
// miss.
void Prefetcher::follow_list(Lock& lock, Position from) {
  constexpr u64 kGrowth = 8, kLargestWindow = 4'096;
  const NameRequest head{.pid = pid_.value, .purpose = NameRequest::Purpose::prefetch_names};
  AccessList& list = *from.list;
  u64 position = from.at;
  std::set<std::string> asked;
  std::vector<NodePtr> files;
  u64 missing = 0;
  for (const u64 end = std::min(list.end(), position + window_); position < end;) {
    NameMessage questions;
    std::vector<AccessList::Entry*> entries;
    for (; position < end && questions.size() + 2 <= kMostQuestions; ++position) {
      AccessList::Entry& entry = list.at(position);
      if (cache_->is_open(entry.request)) continue;
      const Walk walk = cache_->tree().walk({}, entry.path, false, Need::nothing);
      const bool lacks_name = walk.outcome == Walk::Outcome::miss;
      const bool lacks_listing = entry.kind == Kind::list && (lacks_name || (walk.node && walk.node->needs_listing()));
      if (lacks_name) add_look_up(walk.question, asked, &questions);
      if (lacks_listing) questions.push_back({Kind::list, entry.path});
      if (lacks_name || lacks_listing) entries.push_back(&entry);
      if (!lacks_name && entry.kind == Kind::fetch) files.push_back(walk.node);
    }
    const u64 request = questions.empty() ? 0 : cache_->ask(head, std::move(questions));
    for (AccessList::Entry* const entry : entries) entry->request = request;
    missing += entries.size();
  }
  missing += fetch(lock, files);
  window_ = std::clamp(kGrowth * missing, kLeastWindow, kLargestWindow);
}

// A linker reads what has been made in a directory since its survey, and `tar` walks a tree that has changed since. But
// a guest that makes the changes itself has news between its misses, and must not cause a survey with each. The
// doubling limits the surveys of directories that others keep changing.
void Prefetcher::note_miss_after_survey(const NodePtr& directory, u64 news) {
  constexpr u32 kLeastMisses = 3;
  const auto is_due = [](u32 count) { return count >= kLeastMisses && std::has_single_bit(count + 1); };
  if (std::exchange(misses_.news, news) != news) misses_.without_news = 0;
  const bool is_elsewhere = std::exchange(misses_.directory, directory).lock() != directory;
  misses_.directories += is_elsewhere ? 1 : 0;
  if (is_due(++misses_.without_news) || (is_elsewhere && is_due(misses_.directories))) renews_before_ = next_tick();
}

bool Prefetcher::needs_survey(const NameNode& node, bool has_missed) const {
  constexpr u64 kMostBytes = 96 << 10;
  const bool is_outdated = node.request < renews_before_ && (node.has_changed || has_missed);
  return node.is_directory() && (node.request == 0 || is_outdated) && node.size() <= kMostBytes;
}

void Prefetcher::survey(NameNode& directory) {
  directory.has_changed = false;
  directory.request =
      cache_->ask({.pid = pid_.value, .purpose = NameRequest::Purpose::survey}, {{Kind::survey, directory.path}});
}

// What is here already counts against the limits until it is used, so they bound how far this runs ahead. A file's name
// must be here before its bytes are asked for, so the surveys go twice as far.
void Prefetcher::fetch_ahead(Lock& lock, const NodePtr& directory) {
  constexpr size_t kFactor = 16, kMostDirectories = 1'024, kMostFiles = 4'096, kMostVisited = 16'384;
  constexpr size_t kVisitedPerUse = 16, kLeastUses = 4;
  const NodePtr top = directory && directory->is_listed ? top_of_walk(directory) : nullptr;
  if (!top || top->listings <= 1) return;
  const size_t most_directories = std::min(kFactor * top->listings, kMostDirectories);
  const bool reads_all = is_being_read(*top);
  const size_t most_files = most_files_for(reads_all ? top->reads : walk_.opens());
  std::vector<NodePtr> to_survey, to_fetch, links;
  size_t visited = 0, directories = 0, files = 0, bytes = 0;
  bool is_under_way = false;
  walk_.visit_ahead(directory, top, most_files != 0, [&](const NodePtr& entry) {
    const Walk target = entry->is_link() ? cache_->tree().walk({}, entry->path, true, Need::nothing) : Walk();
    const NodePtr& node = target.outcome == Walk::Outcome::found && !target.node->is_directory() ? target.node : entry;
    is_under_way |= cache_->is_open(node->request);
    if (target.outcome == Walk::Outcome::miss && !cache_->is_open(entry->request)) {
      links.push_back(entry);
    } else if (node->is_directory()) {
      const bool is_wanted = needs_survey(*node, false);
      if (is_wanted) to_survey.push_back(node);
      directories += is_wanted || !node->is_listed ? 1 : 0;
    } else if ((node->size() <= Fetch::kMostBytes || reads_large_files_) && (reads_all || walk_.opens_kind_of(*node))) {
      const bool is_wanted = is_worth_fetching(*cache_, *node, bytes_at_once(*node));
      if (is_wanted && files < most_files && bytes < kMostFetchBytes) to_fetch.push_back(node);
      const bool is_unused = is_wanted || node->is_prefetched || node->reads == 0;
      files += is_unused ? 1 : 0;
      bytes += is_unused ? bytes_at_once(*node) : 0;
    }
    return ++visited < kMostVisited && directories + links.size() < most_directories && files < kMostFiles &&
           bytes < 2 * kMostFetchBytes;
  });
  const bool goes_on = is_under_way || !to_survey.empty() || !to_fetch.empty() || !links.empty();
  uses_until_renewal_ =
      goes_on && (reads_all || walk_.is_orderly()) ? std::max(visited / kVisitedPerUse, kLeastUses) : 0;
  for (const NodePtr& each : to_survey) survey(*each);
  look_up_targets(links);
  fetch(lock, to_fetch);
}

void Prefetcher::look_up_targets(std::span<const NodePtr> links) {
  const NameRequest head{.pid = pid_.value, .purpose = NameRequest::Purpose::prefetch_names};
  std::set<std::string> asked;
  for (const auto some : links | std::views::chunk(kMostQuestions / 2)) {
    NameMessage questions;
    for (const NodePtr& link : some)
      if (const Walk walk = cache_->tree().walk({}, link->path, true, Need::nothing);
          walk.outcome == Walk::Outcome::miss)
        add_look_up(walk.question, asked, &questions);
    const u64 request = cache_->ask(head, std::move(questions));
    for (const NodePtr& link : some) link->request = request;
  }
}

void Prefetcher::renew(Lock& lock) {
  uses_until_renewal_ = 0;
  fetch_ahead(lock, walk_.position());
}

// Who has read a directory, or looked at a few of its entries, will probably look at more of them.
void Prefetcher::survey_near(Lock& lock, const Walk& miss, u64 news) {
  constexpr size_t kFew = 2;
  constexpr u64 kBytesPerName = 8 << 10;
  const NodePtr& directory = miss.node;
  if (directory->request != 0) note_miss_after_survey(directory, news);
  // Describing all of /usr/bin takes home as long as a hundred waits on a LAN.
  const size_t few = kFew + directory->size() / kBytesPerName;
  if ((directory->is_listed || (directory->children.size() >= few && !directory->is_public())) &&
      needs_survey(*directory, true))
    survey(*directory);
  if (miss.last_link && walk_.is_orderly())
    renew(lock);
  else if (top_of_walk(directory) != directory)
    fetch_ahead(lock, directory);
  else if (!directory->is_listed && walk_.is_orderly())  // `fd` looks for .git in a directory before it lists that.
    fetch_ahead(lock, directory->parent.lock());
}

// Returns how many of the files it has taken up. Looking for this node's copy of a shared file would cost its server
// more than the bytes cost home.
size_t Prefetcher::fetch(Lock& lock, const std::vector<NodePtr>& files) {
  constexpr size_t kMostTogether = kMostQuestions / 2;
  const NameRequest head{.pid = pid_.value, .purpose = NameRequest::Purpose::prefetch_bytes};
  NameMessage questions;
  std::vector<std::pair<NodePtr, u64>> blocks;  // Each question is for these.
  u64 bytes = 0, sent_bytes = 0;
  size_t taken = 0;
  const auto send = [&] {
    const u64 request = questions.empty() ? 0 : cache_->ask(head, std::exchange(questions, {}));
    for (const auto& [file, first] : std::exchange(blocks, {})) {
      file->request = request;
      for (u64 number = first; first > 0 && number < first + Fetch::kMostBlocks; ++number)
        file->blocks[number].request = request;
    }
    sent_bytes = bytes;
  };
  for (const NodePtr& file : files) {
    if (!file || bytes > kMostFetchBytes || budget_bytes_ <= 0 ||
        !is_worth_fetching(*cache_, *file, bytes_at_once(*file)))
      continue;
    ++taken;
    const bool may_be_here = file->attributes.is_shared == 0 && !file->is_only_at_home;
    lock.unlock();
    NameMessage more = questions_about(*file, bytes_at_once(*file), may_be_here, store_);
    lock.lock();
    std::erase_if(more,
                  [&](const NameItem& each) { return !lacks_block(*cache_, *file, each.as<Fetch>()->first_block); });
    const bool goes_alone = !more.empty() && more.front().as<Fetch>()->blocks == 0;  // The server hashes in a thread.
    if (goes_alone) send();
    for (const NameItem& question : more) {
      blocks.emplace_back(file, question.as<Fetch>()->first_block);
      questions.push_back(question);
      const u64 size = goes_alone ? 0 : std::min(file->size() - blocks.back().second * kBlockBytes, Fetch::kMostBytes);
      bytes += size;
      file->is_prefetched = question.as<Fetch>()->prefers_hash == 0;
      if (file->is_prefetched) budget_bytes_ -= static_cast<i64>(size);
    }
    if (goes_alone || questions.size() >= kMostTogether || bytes - sent_bytes >= Fetch::kMostBytes) send();
  }
  send();
  return taken;
}

// Programs make sure of a directory before each output, and each output changes its status.
void Prefetcher::on_creation() {
  if (cache_ == nullptr) return;
  const Lock lock = cache_->lock();
  if (const NodePtr directory = output_directory_.lock();
      std::exchange(has_checked_output_directory_, false) && directory)
    directory->request =
        cache_->ask({.pid = pid_.value}, {NameItem::of(Kind::look_up, directory->path, directory->depth())});
}

// A wrong guess of a larger file is dear, so that takes an order in its directory, or a walk that reads most files.
void Prefetcher::on_missing_file(Lock& lock, const NameNode& file) {
  const NodePtr directory = file.parent.lock();
  const bool is_large = file.size() > Fetch::kMostBytes;
  std::optional<Position> position = find(Kind::fetch, file.path);
  if (is_large && directory && !position) {
    scans_.note_miss(directory, file.path);
    position = find(Kind::fetch, file.path);  // The scan may expect it now.
  }
  if (position && position->list->at(position->at).added_by != pid_.value)
    return follow_list(lock, {position->list, position->at + 1});
  if (!directory) return;
  const NodePtr top = top_of_walk(directory);
  const bool reads_all = top->is_listed && top->listings > 1 && is_being_read(*top);
  const bool is_walk = reads_all || walk_.opens_kind_of(file);
  reads_large_files_ |= is_large && is_walk && top != directory;
  std::vector<NodePtr> neighbours;
  for (const NodePtr& each : std::views::values(directory->children)) {
    if (is_large || neighbours.size() >= most_files_for((reads_all ? top : directory)->reads)) break;
    if (each->size() <= Fetch::kMostBytes && is_worth_fetching(*cache_, *each, each->size()))
      neighbours.push_back(each);
  }
  fetch(lock, neighbours);
  if (is_walk) renew(lock);
}

}  // namespace omig::host
