// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/contents.h"

#include "homed/host/store/content_store.h"

namespace omig::host {
namespace {

std::optional<Blocks> blocks_at_hand(const NameNode& file, const Contents::Range& range) {
  Blocks blocks;
  for (u64 number = range.at / kBlockBytes; number * kBlockBytes < range.at + range.bytes; ++number) {
    const auto slot = file.blocks.find(number);
    if (slot == file.blocks.end() || !blocks.emplace_back(slot->second.bytes.lock())) return std::nullopt;
  }
  return blocks;
}

// More than the link holds would only delay the answers to other questions.
u64 largest_window(const NameCache& cache) { return cache.bytes_to_fill_link(2 << 20); }

// Returns how many more blocks a random miss brings: what a gigabit link carries during the wait, or more as the guests
// turn out to need much of the file. A search that looks at a few places thus costs little.
u64 blocks_with_scattered_miss(const NameNode& file, const NameCache& cache) {
  constexpr u64 kBytesPerUs = 125, kGrowth = 32, kMissesPerBlock = 4;
  const u64 carried = cache.round_trip() / std::chrono::microseconds(1) * kBytesPerUs / kBlockBytes;
  return std::min({std::max(carried, kGrowth * file.scattered_misses * kBlockBytes / file.size()),
                   file.scattered_misses / kMissesPerBlock, largest_window(cache) / kBlockBytes});
}

}  // namespace

Block read_block(int fd, u64 at, u64 size) {
  const auto block = std::make_shared<std::string>(std::min(kBlockBytes, size - at), '\0');
  return pread(fd, block->data(), block->size(), static_cast<off_t>(at)) == std::ssize(*block) ? block : nullptr;
}

std::vector<std::string_view> Contents::Range::pieces_in(const Blocks& blocks) const {
  std::vector<std::string_view> pieces;
  for (u64 done = 0; const Block& block : blocks)
    done += pieces.emplace_back(std::string_view(*block).substr((at + done) % kBlockBytes, bytes - done)).size();
  return pieces;
}

// The cache is locked for this and the next. Returns how many blocks it has asked for.
u64 Contents::request(NameNode& file, u64 from, u64 to, u64 most_blocks) {
  const auto is_missing = [&](u64 number) {
    if (number * kBlockBytes >= std::min(to, file.size())) return false;
    const BlockPool::Slot& slot = file.blocks[number];
    return slot.bytes.expired() && !cache_->is_open(slot.request) &&
           !(number < Fetch::kMostBlocks && cache_->is_open(file.request));
  };
  u64 asked = 0;
  for (u64 first = from / kBlockBytes; first * kBlockBytes < std::min(to, file.size()) && asked < most_blocks;
       ++first) {
    Fetch fetch{first};
    while (fetch.blocks < std::min<u64>(Fetch::kMostBlocks, most_blocks - asked) && is_missing(first + fetch.blocks))
      ++fetch.blocks;
    if (fetch.blocks == 0) continue;
    const u64 id = cache_->ask({.pid = pid_.value}, {NameItem::of(NameItem::Kind::fetch, file.path, fetch)});
    for (u32 i = 0; i < fetch.blocks; ++i) file.blocks[first + i].request = id;
    asked += fetch.blocks;
  }
  return asked;
}

// Read-ahead ends at a multiple of a whole request, or each step of a run would ask for one block.
void Contents::request_around(NameNode& file, const Range& range, u64 before) {
  const auto aligned = [](u64 at) { return at - at % Fetch::kMostBytes; };
  const u64 end = range.at + range.bytes, window = largest_window(*cache_);
  const u64 wanted = end + std::min(range.ahead, window);
  const u64 far = range.ahead < Fetch::kMostBytes ? wanted : aligned(wanted + Fetch::kMostBytes - 1);
  const bool has_asked = request(file, range.at, far) != 0;
  if (before != 0) request(file, aligned(range.at - std::min({before, window, range.at})), range.at);
  if (!has_asked || range.ahead != 0 || before != 0) return;
  ++file.scattered_misses;
  const u64 more = blocks_with_scattered_miss(file, *cache_);
  if (more != 0 && cache_->tree().pool_of(file).reserve(file.size()))
    request(file, 0, range.at, more - request(file, end, file.size(), more));
}

// The hash of this node's file is never sent, because home has no right to learn what that file holds.
std::optional<FileDigest> Contents::hash_of(NameNode& file) {
  NameCache::Lock lock = cache_->lock();
  cache_->await(lock, file.request, WaitReason::content, file.size());
  if (file.content.has_hash == 0) {
    const Fetch fetch{0, file.size() <= kMostSmallBytes ? 1U : 0U, 1};
    file.request = cache_->ask({.pid = pid_.value}, {NameItem::of(NameItem::Kind::fetch, file.path, fetch)});
    prefetcher_.on_missing_file(lock, file);
    cache_->await(lock, file.request, WaitReason::content, file.size());
  }
  return file.content.has_hash != 0 ? std::optional(file.content.hash) : std::nullopt;
}

// The node's own file may change at any moment, so the very bytes that are kept are hashed.
bool Contents::load_from_this_node(const NodePtr& node, Range range) {
  NameNode& file = *node;
  const bool is_small = file.size() <= kMostSmallBytes;
  Fd source = open_stored_content(store_, stat_of(file.attributes.status));
  std::optional<FileDigest> expected;
  if (!source && !(is_small && file.attributes.is_shared == 0 && (source = open_own_file(file.path, file.size())) &&
                   (expected = hash_of(file))))
    return false;
  u64 number = is_small ? 0 : range.at / kBlockBytes;
  const u64 end =
      is_small ? file.size() : std::min(file.size(), range.at + range.bytes + std::min(range.ahead, Fetch::kMostBytes));
  Blocks blocks;
  std::optional<FileHasher> hasher;
  if (expected) hasher.emplace(DigestMethod::of(*expected));
  for (u64 at = number * kBlockBytes; at < end; at += kBlockBytes) {
    if (!blocks.emplace_back(read_block(source.get(), at, file.size()))) return false;
    if (hasher) hasher->add(blocks.back()->data(), blocks.back()->size());
  }
  if (hasher && hasher->finish() != expected) return false;
  const NameCache::Lock lock = cache_->lock();
  for (Block& block : blocks) cache_->tree().keep(node, number++, std::move(block));
  return true;
}

std::optional<Blocks> Contents::read(const NodePtr& file, Range range, bool may_block) {
  if (range.bytes == 0) return Blocks();
  const u64 end = range.at + range.bytes;
  NameCache::Lock lock = cache_->lock();
  if (file->reads == 0) prefetcher_.note_first_read(*file);
  if (end == file->size()) prefetcher_.note_read_to_end(file);
  std::optional<Blocks> blocks = blocks_at_hand(*file, range);
  // The file server opens a file by its name, which may be forbidden although the guest has a descriptor.
  if (!blocks && (!may_block || file->attributes.read_error != 0)) return blocks;
  const bool may_be_run = range.ahead == 0 && file->size() > Fetch::kMostBytes;
  const auto run = may_be_run ? streams_.follow(*file, range.at, range.bytes) : ReadStreams::Forecast();
  range.ahead += run.behind;
  if (file->attributes.is_settled != 0 && !file->is_only_at_home) {
    if (blocks) return blocks;
    lock.unlock();
    const bool is_loaded = load_from_this_node(file, range);
    lock.lock();
    if (is_loaded) return blocks_at_hand(*file, range);
    file->is_only_at_home = true;
  }
  if (direct_->takes(*file, range.bytes)) {
    if (blocks) direct_->load_ahead(file, end, range.ahead);
    if (blocks) return blocks;
    lock.unlock();
    direct_->load(file, range.at, end, range.ahead);
    lock.lock();
    blocks = blocks_at_hand(*file, range);
    if (blocks) return blocks;
  }
  const bool was_foreseen = cache_->is_open(file->request);
  if (!blocks || run.is_new || range.at == 0 || range.at / Fetch::kMostBytes != end / Fetch::kMostBytes)
    request_around(*file, range, run.before);
  if (blocks) return blocks;
  if (!was_foreseen && range.at == 0) prefetcher_.on_missing_file(lock, *file);
  std::set<u64, std::greater<>> requests{file->request};  // The latest is mostly answered last.
  for (u64 number = range.at / kBlockBytes; number * kBlockBytes < end; ++number)
    requests.insert(file->blocks[number].request);
  for (const u64 each : requests) cache_->await(lock, each, WaitReason::content);
  return blocks_at_hand(*file, range);
}

std::shared_ptr<const Fd> Contents::copy(const NodePtr& file, bool may_travel, i64 now_s) {
  NameCache::Lock lock = cache_->lock();
  if (std::shared_ptr<const Fd> known = file->copy.lock()) return known;
  lock.unlock();
  const u64 size = file->size();
  const struct stat version = stat_of(file->attributes.status);
  // Home sends no digest of a file that was new when it was described.
  const bool has_digest = file->attributes.is_settled != 0;
  const std::string store = file->attributes.has_settled_by(now_s) && can_map_from(store_) ? store_ : "";
  if (size == 0 || size > kMostHashedBytes) return nullptr;
  Fd made = store.empty() ? Fd() : open_stored_content(store, version);
  const bool is_compared = has_digest && !store.empty() && size > kMostSmallBytes;
  if (made && is_compared) hash_of(*file);  // Without it the bytes would travel with the next move.
  if (Fd own; !made && is_compared && ((own = open_own_file(file->path, size)) || may_travel)) {
    const std::optional<FileDigest> hash = hash_of(*file);
    if (Fd brought = hash ? open_own_file(store + "/files/" + known_hash(*file), size) : Fd()) own = std::move(brought);
    // Programs of one kind start together. The first makes the copy, and the others find it.
    static std::array<std::mutex, 61> copying;
    const std::lock_guard turn(copying.at(version.st_ino % copying.size()));
    made = open_stored_content(store, version);
    if (!made && hash) made = refer_to_own_file(store, version, {file->path, size, known_hash(*file)});
    if (!made && hash && own)
      made = store_content(store, version, [&](u64 at) { return read_block(own.get(), at, size); }, hash);
  }
  if (!made && may_travel)
    made = store_content(store, version, [&](u64 at) {
      return read(file, {at, std::min(kBlockBytes, size - at), size}, true).value_or(Blocks(1)).front();
    });
  lock.lock();
  std::shared_ptr<const Fd> copy = file->copy.lock();
  if (!copy && made) file->copy = copy = std::make_shared<const Fd>(std::move(made));
  if (copy) file->is_only_at_home = false;
  return copy;
}

// Whoever holds them keeps them from being evicted.
std::optional<Blocks> Contents::if_all_here(const NameNode& file) const {
  constexpr u64 kMostBytes = 24 << 20;
  const NameCache::Lock lock = cache_->lock();
  return file.size() <= kMostBytes ? blocks_at_hand(file, {0, file.size()}) : std::nullopt;
}

std::shared_ptr<const Fd> Contents::stored_or_expected(const NodePtr& file) {
  if (Fd stored =
          file->attributes.is_settled != 0 ? open_stored_content(store_, stat_of(file->attributes.status)) : Fd())
    return std::make_shared<const Fd>(std::move(stored));
  if (prefers_direct_reads(*file)) return nullptr;
  NameCache::Lock lock = cache_->lock();
  if (request(*file, 0, file->attributes.is_settled != 0 ? Fetch::kMostBytes : largest_window(*cache_) / 4) != 0)
    prefetcher_.on_missing_file(lock, *file);
  return nullptr;
}

// Several inputs are mostly read in order. A settled one may be on this node already.
void Contents::expect_inputs() {
  const NameCache::Lock lock = cache_->lock();
  u64 blocks = cache_->bytes_to_fill_link(0) / Fetch::kMostBytes * Fetch::kMostBlocks;
  for (const NameRef& hint : prefetcher_.hints())
    if (const NodePtr file = hint.lock(); file && file->is_prefetched && file->attributes.is_settled == 0)
      blocks -= request(*file, 0, file->size(), blocks);
}

void Contents::note_delegation(NameNode& file, const std::shared_ptr<Delegation>& delegation) {
  const NameCache::Lock lock = cache_->lock();
  std::erase_if(file.delegations, [&](const auto& each) { return each.expired() || each.lock() == delegation; });
  file.delegations.push_back(delegation);
  if (file.is_dropped) delegation->revoke_file();
}

void Contents::note_paged(u64 inode, const NameRef& file) {
  const NameCache::Lock lock = cache_->lock();
  std::erase_if(paged_, [](const auto& each) { return each.second.expired(); });
  paged_[inode] = file;
}

NameRef Contents::paged(u64 inode) const {
  const NameCache::Lock lock = cache_->lock();
  const auto found = paged_.find(inode);
  return found != paged_.end() ? found->second : NameRef();
}

std::string Contents::known_hash(const NameNode& file) const {
  const NameCache::Lock lock = cache_->lock();
  return file.content.has_hash != 0 ? hex_encode(file.content.hash.data(), file.content.hash.size()) : "";
}

u64 Contents::bytes_to_fill_link() const {
  const NameCache::Lock lock = cache_->lock();
  return cache_->bytes_to_fill_link(0);
}

bool Contents::is_dense(const NameNode& file) const {
  const NameCache::Lock lock = cache_->lock();
  return file.content.is_dense != 0;
}

}  // namespace omig::host
