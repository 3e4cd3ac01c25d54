// SPDX-License-Identifier: Apache-2.0
#include "homed/host/shared/block_reader.h"

#include "homed/host/shared/home_access.h"

namespace omig::host {

void BlockReader::digest(Deputy& home, std::span<ViewBlock> blocks, std::span<ViewBlock> later) {
  constexpr size_t kMostInRequest = 1024;
  std::vector<ViewBlock*> sorted;
  for (const std::span<ViewBlock> pass : {blocks, later}) {
    for (ViewBlock& block : pass) sorted.push_back(&block);
    std::ranges::sort(std::span(sorted).last(pass.size()), {},
                      [](const ViewBlock* block) { return block->range.lower(); });
  }
  std::vector<wire::PageDigest> digests(sorted.size());
  std::vector<u8> room(wire::kDigestBlockBytes);  // The result is 0, so none of it travels.
  std::vector<DeputyCall> calls;
  for (size_t first = 0, end = 1; first < sorted.size(); first = end++) {
    while (end < sorted.size() && end - first < kMostInRequest &&
           length(sorted[end - 1]->range) == wire::kDigestBlockBytes &&
           sorted[end]->range.lower() == sorted[end - 1]->range.upper())
      ++end;
    const u64 start = sorted[first]->range.lower();
    const std::span answer(reinterpret_cast<u8*>(&digests[first]), (end - first) * sizeof(wire::PageDigest));
    calls.push_back({wire::kAccessCall,
                     {wire::Access::digest, start, sorted[end - 1]->range.upper() - start, Argument::in(store_->key()),
                      Argument::out(answer), Argument::out_up_to(room)}});
    if (calls.size() < wire::kBlocksAtOnce && end < sorted.size()) continue;
    home.execute_all(std::exchange(calls, {}));
    note_news_();
  }
  for (size_t i = 0; i < sorted.size(); ++i) sorted[i]->digest = digests[i];
}

u64 BlockReader::end_of_readable(Deputy& home, Range block) {
  std::vector<ViewBlock> pages;
  for (u64 at = block.lower(); at < block.upper(); at += kPageSize) pages.push_back({Range(at, at + kPageSize)});
  digest(home, pages);
  const auto unreadable = std::ranges::find(pages, wire::PageDigest(), &ViewBlock::digest);
  return unreadable == pages.end() ? block.upper() : unreadable->range.lower();
}

void BlockReader::fetch(Deputy& home, std::span<ViewBlock* const> blocks) {
  std::vector<std::shared_ptr<std::vector<u8>>> buffers;
  std::vector<DeputyCall> calls;
  for (const ViewBlock* const block : blocks) {
    std::vector<u8>& bytes = *buffers.emplace_back(std::make_shared<std::vector<u8>>(length(block->range)));
    calls.push_back(load_call(block->range.lower(), bytes));
  }
  const std::vector<long> results = home.execute_all(calls);
  note_news_();
  for (size_t i = 0; i < blocks.size(); ++i) {
    if (results[i] != 0) continue;
    blocks[i]->bytes = std::move(buffers[i]);
    blocks[i]->digest = store_->add(blocks[i]->bytes);
  }
}

u64 BlockReader::fill(Deputy& home, std::vector<ViewBlock>* blocks, u64 most_bytes,
                      const std::function<bool()>& goes_on) {
  u64 fetched = 0;
  std::vector<ViewBlock*> missing;
  for (ViewBlock& block : *blocks) {
    if (block.digest == wire::PageDigest()) continue;
    block.bytes = store_->find(block.digest);
    if (block.bytes) continue;
    if (fetched >= most_bytes || !goes_on()) break;
    fetched += length(block.range);
    missing.push_back(&block);
    if (missing.size() == wire::kBlocksAtOnce) fetch(home, std::exchange(missing, {}));
  }
  if (!missing.empty()) fetch(home, missing);
  std::erase_if(*blocks, [](const ViewBlock& block) { return !block.bytes; });
  return fetched;
}

}  // namespace omig::host
