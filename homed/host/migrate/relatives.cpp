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
struct CopiedPage {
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

}  // namespace

// A child has its parent's layout, and every exec chooses a new one. A false match only wastes time.
std::string family_name(pid_t pid, const std::string& node) {
  static const Ticket secret = Ticket::fresh();
  const std::optional<image::MmMap> mm = read_mm(pid);
  if (!mm) return "";
  const std::string text = fmt::format("{:x} {:x} {:x} {}", mm->start_code, mm->start_brk, mm->start_stack, node);
  std::array<u8, 32> name{};
  const bool made = HMAC(EVP_sha256(), secret.key.data(), static_cast<int>(secret.key.size()),
                         reinterpret_cast<const u8*>(text.data()), text.size(), name.data(), nullptr) != nullptr;
  return made ? hex_encode(name.data(), name.size()) : "";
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

bool ask_for_relative_pages(Conversation& target, PreCopy& pre_copy) {
  const PageDigests::Key& key = pre_copy.digest_key();
  if (!target.send({{"digest_key", hex_encode(key.data(), key.size())}})) return false;
  u64 last = 0;
  for (CopiedPage page; target.read(&page, sizeof page, kRelativesTimeout); last = page.address) {
    if (page.address == 0) return true;
    if (page.address <= last || page.address % kPageSize != 0 || !boost::icl::contains(pre_copy.areas(), page.address))
      break;
    pre_copy.assume(page.address, page.digest);
  }
  return false;
}

// The relative may run, so each digest is made of the very bytes that are copied.
bool copy_relative_pages(Conversation& source, const std::function<pid_t()>& find_relative, pid_t guest,
                         const Ranges& areas) {
  const std::optional<nlohmann::json> request = source.receive(kMaxMessageBytes, kRelativesTimeout);
  PageDigests::Key key{};
  if (!request || !hex_decode(text_field(*request, "digest_key"), key.data(), key.size())) return false;
  PageDigests digests(key);
  const pid_t relative = find_relative();
  const Fd mem(relative != 0 ? open(proc_file(relative, "mem").c_str(), O_RDONLY | O_CLOEXEC) : -1);
  PageBatch batch;
  std::vector<CopiedPage> copied;
  const auto tell = [&] {
    const bool told = source.write(copied.data(), copied.size() * sizeof(CopiedPage), kRelativesTimeout);
    copied.clear();
    return told;
  };
  const auto copy = [&] {
    constexpr size_t kToldTogether = 2048;
    batch.read(relative, mem);
    batch.keep_if([&](u64 address, std::span<const u8> page) {
      if (is_zero_page(page.data())) return false;
      copied.push_back({address, digests.of(page)});
      return true;
    });
    return write_pages(guest, batch.runs(), batch.bytes()) && (copied.size() < kToldTogether || tell());
  };
  if (mem && !batch.for_each_of(pages_in(relative, areas), copy)) return false;
  copied.emplace_back();
  return tell();
}

}  // namespace omig::host
