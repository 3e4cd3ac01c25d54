// SPDX-License-Identifier: Apache-2.0
#include "homed/host/migrate/relatives.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <openssl/hmac.h>

#include <condition_variable>
#include <set>

#include "lib/base/fields.h"

namespace omig::host {
namespace {

constexpr milliseconds kLongestTurn{45'000};
constexpr milliseconds kRelativesTimeout{60'000};

// The target sends these by TLS, up to one with the address 0.
struct InheritedPage {
  u64 address = 0;
  wire::PageDigest digest;
};

struct FirstMoves {
  std::mutex mutex;
  std::condition_variable ended;
  std::set<std::string> families;
};

FirstMoves& first_moves() {
  static FirstMoves moves;
  return moves;
}

// A child has its parent's layout, and every exec chooses a new one. A false match only wastes time.
std::string family_name(const image::MmMap& mm, const std::string& node) {
  static const Ticket secret = Ticket::fresh();
  const std::string text = fmt::format("{:x} {:x} {:x} {}", mm.start_code, mm.start_brk, mm.start_stack, node);
  std::array<u8, 32> name{};
  const bool made = HMAC(EVP_sha256(), secret.key.data(), static_cast<int>(secret.key.size()),
                         reinterpret_cast<const u8*>(text.data()), text.size(), name.data(), nullptr) != nullptr;
  return made ? hex_encode(name.data(), name.size()) : "";
}

// A relative inherits a mapping only if the template's contains it, and a parent's heap grows between its forks.
void leave_room_for_heap(const image::MmMap& mm, std::vector<Preparation>* shared) {
  const auto heap = std::ranges::upper_bound(*shared, mm.start_brk, {}, &Preparation::end);
  if (heap == shared->end() || heap->start > mm.start_brk) return;
  const Range room(heap->end, heap->end + (heap->end - heap->start) / 2 / kPageSize * kPageSize);
  if (!boost::icl::intersects(areas_of(*shared), room)) heap->end = room.upper();
}

}  // namespace

Family Family::of(pid_t pid, const std::string& node, std::span<const Preparation> prepared) {
  constexpr u64 kWorthSharingBytes = 4 << 20;
  const std::optional<image::MmMap> mm = read_mm(pid);
  if (!mm) return {};
  Family family{family_name(*mm, node)};
  const Fd pagemap(open(proc_file(pid, "pagemap").c_str(), O_RDONLY | O_CLOEXEC));
  for (const Preparation& each : prepared)
    if (is_mostly_shared(pagemap, {each.start, each.end})) family.shared.push_back(each);
  if (boost::icl::length(areas_of(family.shared)) < kWorthSharingBytes) family.shared.clear();
  leave_room_for_heap(*mm, &family.shared);
  return family;
}

Family Family::from_offer(const nlohmann::json& offer) {
  return {text_field(offer, "family"), preparations_from_json(offer.value("shared", nlohmann::json::array()))};
}

void Family::add_to(nlohmann::json* offer) const {
  if (name.empty()) return;
  (*offer)["family"] = name;
  (*offer)["shared"] = preparations_to_json(shared);
}

Ranges inheritable(std::span<const Preparation> in_template, std::span<const Preparation> prepared) {
  Ranges inherited;
  for (const Preparation& each : prepared) {
    const auto holds_it = [&](const Preparation& area) { return area.start <= each.start && each.end <= area.end; };
    if (std::ranges::any_of(in_template, holds_it)) inherited += Range(each.start, each.end);
  }
  return inherited;
}

FamilyTurn::FamilyTurn(std::string family) : family_(std::move(family)) {
  FirstMoves& moves = first_moves();
  std::unique_lock lock(moves.mutex);
  is_first_ = moves.families.insert(family_).second;
  if (!is_first_) moves.ended.wait_for(lock, kLongestTurn, [&] { return !moves.families.contains(family_); });
}

FamilyTurn::~FamilyTurn() {
  if (!is_first_) return;
  FirstMoves& moves = first_moves();
  const std::lock_guard lock(moves.mutex);
  moves.families.erase(family_);
  moves.ended.notify_all();
}

bool send_digest_key(Conversation& target, const PreCopy& pre_copy) {
  const PageDigests::Key& key = pre_copy.digest_key();
  return target.send({{"digest_key", hex_encode(key.data(), key.size())}});
}

std::optional<PageDigests::Key> receive_digest_key(Conversation& source) {
  const std::optional<nlohmann::json> request = source.receive(kMaxMessageBytes, kRelativesTimeout);
  PageDigests::Key key{};
  if (!request || !hex_decode(text_field(*request, "digest_key"), key.data(), key.size())) return std::nullopt;
  return key;
}

bool receive_digests(Conversation& target, PreCopy& pre_copy) {
  u64 last = 0;
  for (InheritedPage page; target.read(&page, sizeof page, kRelativesTimeout); last = page.address) {
    if (page.address == 0) return true;
    if (page.address <= last || page.address % kPageSize != 0 || !boost::icl::contains(pre_copy.areas(), page.address))
      break;
    pre_copy.assume(page.address, page.digest);
  }
  return false;
}

bool tell_digests(Conversation& source, const PageDigests::Key& key, pid_t guest, const Ranges& inherited) {
  const Fd mem(open(proc_file(guest, "mem").c_str(), O_RDONLY | O_CLOEXEC));
  PageDigests digests(key);
  PageBatch batch;
  std::vector<InheritedPage> pages;
  const auto tell = [&] {
    const bool told = source.write(pages.data(), pages.size() * sizeof(InheritedPage), kRelativesTimeout);
    pages.clear();
    return told;
  };
  const auto digest = [&] {
    constexpr size_t kToldTogether = 2048;
    const size_t wanted = batch.bytes().size();
    batch.read_shared(mem);
    if (batch.bytes().size() != wanted) return false;  // The source would take a page that is left out for zeros.
    batch.keep_if([&](u64 address, std::span<const u8> page) {
      if (!is_zero_page(page.data())) pages.push_back({address, digests.of(page)});
      return true;
    });
    return pages.size() < kToldTogether || tell();
  };
  if (!batch.for_each_of(pages_in(guest, inherited), digest)) return false;
  pages.emplace_back();
  return tell();
}

}  // namespace omig::host
