// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/direct_reads.h"

#include <fmt/format.h>

#include "lib/mfs/connection.h"
#include "lib/os/error_text.h"

namespace omig::host {
namespace {

// Returns the offset of a block. The cache is locked.
std::optional<u64> first_missing(const NameNode& file, u64 from, u64 to) {
  for (u64 number = from / kBlockBytes; number * kBlockBytes < std::min(to, file.size()); ++number)
    if (const auto slot = file.blocks.find(number); slot == file.blocks.end() || slot->second.bytes.expired())
      return number * kBlockBytes;
  return std::nullopt;
}

}  // namespace

// A connection costs two round trips and a process, which a guest that reads little would not get back.
bool DirectReads::takes(const NameNode& file, u64 bytes) {
  constexpr u64 kWorthFrom = 1 << 20, kMostAtOnce = mfs::kMostTransferBytes - kBlockBytes;
  return file.attributes.is_shared != 0 && file.size() > kMostSmallBytes &&
         ((wanted_bytes_ += bytes) > kWorthFrom || prefers_direct_reads(file)) && bytes <= kMostAtOnce &&
         NameCache::Clock::now() >= paused_until_[device_of(file.attributes.status)];
}

Expected<DirectReads::Source> DirectReads::source_of(const NodePtr& file) {
  constexpr size_t kMostOpen = 32;
  constexpr milliseconds kLongestSilence{5'000};  // The guest can be neither frozen nor signalled meanwhile.
  constexpr u64 kAsLongAsBytes = 40 << 20;        // Home may wait for a ticket as long as reading these would take.
  for (const Source& source : sources_)
    if (source.file.lock() == file && source.connection->is_usable()) return source;
  for (; !sources_.empty() && (sources_.size() >= kMostOpen || sources_.front().file.expired()); sources_.pop_front())
    sources_.front().connection->call({.op = mfs::Op::close, .handle = sources_.front().handle});
  std::erase_if(connections_, [](const auto& each) { return !each.second->is_usable(); });
  nlohmann::json question{{"node", node_}};
  for (const auto& [server, connection] : connections_) question["servers"][server] = true;
  NameCache::Lock lock = cache_->lock();
  const u64 request = cache_->ask({.pid = pid_.value}, {{NameItem::Kind::locate, file->path, question.dump()}});
  const NameMessage items = cache_->await_personal(lock, request, WaitReason::content, kAsLongAsBytes);
  // If the file has been dropped, the answer may be about its successor.
  if (items.empty() || file->is_dropped) return failure("the file was changing, or home was busy");
  lock.unlock();
  const nlohmann::json answer = json_from(items.front().data);
  if (answer.contains("reason")) return failure(text_field(answer, "reason"));
  const std::string server = text_field(answer, "server");
  std::shared_ptr<mfs::Connection>& connection = connections_[server];
  if (!connection) connection = std::make_shared<mfs::Connection>(answer, kLongestSilence, node_);
  const i64 handle = connection
                         ->call({mfs::Op::open_version,
                                 items.front().path,
                                 {field<u32>(answer, "proof", 0)},
                                 text_field(answer, "fingerprint")})
                         .result;
  if (handle == -ESTALE) return failure(fmt::format("{} has another file as {}", server, items.front().path));
  if (handle < 0)
    return failure(
        fmt::format("{} does not serve {}: {}", server, items.front().path, error_text(static_cast<int>(-handle))));
  return sources_.emplace_back(Source{file, connection, static_cast<u32>(handle)});
}

void DirectReads::load_ahead(const NodePtr& file, u64 from, u64 ahead) {
  constexpr u64 kStep = mfs::kMostTransferBytes;
  if (ahead < 2 * kStep || is_loading_ahead_ || !first_missing(*file, from, from + kStep)) return;
  is_loading_ahead_ = true;
  const auto work = [self = shared_from_this(), file, from] {
    self->load(file, from, from + kStep, kStep);
    self->is_loading_ahead_ = false;
  };
  if (!cache_->workers().try_submit(work)) is_loading_ahead_ = false;
}

void DirectReads::load(const NodePtr& file, u64 from, u64 to, u64 ahead) {
  constexpr std::chrono::seconds kPause{5};
  constexpr size_t kMostReasonBytes = 300;
  const std::lock_guard one_at_a_time(mutex_);
  NameCache::Lock lock = cache_->lock();
  const std::optional<u64> missing = first_missing(*file, from, to);
  if (!missing || !takes(*file, 0)) return;  // The load before this one may have failed.
  lock.unlock();
  from = *missing;
  const u64 bytes = std::min({(to + ahead - from + kBlockBytes - 1) / kBlockBytes * kBlockBytes,
                              mfs::kMostTransferBytes, file->size() - from});
  const Expected<Source> source = source_of(file);
  std::vector<std::string> blocks;
  if (source) blocks = source->connection->read_blocks(source->handle, from, bytes, kBlockBytes);
  lock.lock();
  if (blocks.empty()) {
    failure_ = source ? "the file has changed, or its server has not answered"
                      : source.error().message.substr(0, kMostReasonBytes);
    paused_until_[device_of(file->attributes.status)] = NameCache::Clock::now() + kPause;
    return;
  }
  failure_.clear();
  direct_bytes_ += bytes;
  for (u64 number = from / kBlockBytes; std::string& block : blocks)
    cache_->tree().keep(file, number++, std::make_shared<const std::string>(std::move(block)));
}

std::string DirectReads::why_off() const {
  if (cache_ == nullptr) return "";
  const NameCache::Lock lock = cache_->lock();
  return failure_;
}

}  // namespace omig::host
