// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/pin_reads.h"

namespace omig::host {
namespace {

struct PinHolder {
  Guest* guest = nullptr;
  u64 address = 0;
};

struct PinAnswers {
  std::mutex mutex;
  std::condition_variable changed;
  size_t awaited = 0;
  std::vector<u8> bytes;
};

// The guest that has touched the page comes first.
std::vector<PinHolder> holders_of(std::span<const std::shared_ptr<Guest>> guests, const PagedRead& request) {
  std::vector<PinHolder> holders;
  for (const std::shared_ptr<Guest>& guest : guests) {
    const std::optional<u64> address = guest->files.paged_address(request.file, request.offset, request.bytes);
    if (!address) continue;
    const auto has_touched = [&](const auto& thread) { return thread->tid == request.toucher; };
    holders.insert(std::ranges::any_of(guest->threads(), has_touched) ? holders.begin() : holders.end(),
                   {guest.get(), *address});
  }
  return holders;
}

// The file server streams a file that is still as it was when it was mapped.
PagedBytes read_from_cache(Guest& guest, const PagedRead& request) {
  GuestCache& cache = guest.cache;
  Contents::Range range{request.offset, request.bytes};
  const NameRef file = cache.is_on() ? cache.contents.paged(request.file.second) : NameRef();
  waits_of_this_thread = {};
  const Walk walk = file.expired() ? Walk() : cache.names.look_up({.start = file, .need = Need::content}, true);
  if (!walk.is_stable() || range.at >= walk.node->size()) return {};
  range.bytes = std::min(range.bytes, walk.node->size() - range.at);
  const std::optional<Blocks> blocks = cache.contents.read(walk.node, range, true);
  guest.calls.count_waits("a page fault", waits_of_this_thread);
  if (!blocks) return {};
  PagedBytes bytes{range.pieces_in(*blocks), *blocks};
  if (range.bytes < request.bytes) bytes.append(std::string(request.bytes - range.bytes, '\0'));
  return bytes;
}

}  // namespace

// Several guests may wait for the same page. A deputy that is stopped must not hold up the others, so they are asked
// too if it is slow.
PagedBytes read_from_pins(std::span<const std::shared_ptr<Guest>> guests, const PagedRead& request,
                          const AfterPinRead& after) {
  constexpr milliseconds kAskNextAfter{200};
  const std::vector<PinHolder> holders = holders_of(guests, request);
  if (!holders.empty()) {
    ++holders.front().guest->calls.page_reads;
    if (PagedBytes cached = read_from_cache(*holders.front().guest, request); !cached.pieces.empty()) return cached;
  }
  const auto answers = std::make_shared<PinAnswers>();
  const auto is_decided = [&] { return !answers->bytes.empty() || answers->awaited == 0; };
  std::unique_lock lock(answers->mutex);
  for (const PinHolder& holder : holders) {
    ++answers->awaited;
    lock.unlock();
    holder.guest->calls.count_home();
    holder.guest->calls.count_waits("a page fault", {1});
    holder.guest->call_bytes += request.bytes;
    holder.guest->calls.fault_bytes += request.bytes;
    holder.guest->cache.outbox.flush(true);  // The making of the pin may still be there.
    holder.guest->signal_port->link().read_pin({holder.address, request.bytes},
                                               [answers, request](std::vector<u8> bytes) {
                                                 const std::lock_guard again(answers->mutex);
                                                 --answers->awaited;
                                                 if (bytes.size() == request.bytes) answers->bytes = std::move(bytes);
                                                 answers->changed.notify_one();
                                               });
    lock.lock();
    answers->changed.wait_for(lock, kAskNextAfter, is_decided);
    if (!answers->bytes.empty()) break;
  }
  answers->changed.wait(lock, is_decided);
  PagedBytes bytes;
  if (!answers->bytes.empty()) bytes.append({answers->bytes.begin(), answers->bytes.end()});
  lock.unlock();
  for (const std::shared_ptr<Guest>& guest : guests) after(guest, request.file);
  return bytes;
}

}  // namespace omig::host
