// SPDX-License-Identifier: Apache-2.0
#include "homed/host/net/move_conversation.h"

#include <fmt/format.h>
#include <poll.h>

#include <cstring>

#include "homed/host/fault.h"
#include "lib/base/fields.h"
#include "lib/base/patience.h"

namespace omig::host {
namespace {

constexpr milliseconds kShipTimeout{60'000};
constexpr milliseconds kLastWords{2'000};  // of a node that may be short of everything

}  // namespace

bool MoveConversation::answer(nlohmann::json* json, milliseconds timeout, std::string* reason) {
  auto message = peer_.receive(kMaxMessageBytes, timeout);
  if (!message) {
    *reason = fmt::format("{} broke off the move", node_);
    return false;
  }
  if (!field(*message, "ok", false)) {
    *reason = field(*message, "reason", fmt::format("{} refused", node_));
    refusal_code = text_field(*message, "code");
    return false;
  }
  *json = std::move(*message);
  return true;
}

bool MoveConversation::open(const MoveTarget& to, const MoveRequest& request, FileCatalogue& catalogue,
                            std::span<const image::Vma> vmas, std::vector<Preparation> preparations,
                            std::string* reason) {
  const std::vector<image::File> files = catalogue.files();
  node_ = to.node;
  prepared_ = std::move(preparations);
  std::string error;
  peer_ = Conversation::call(to.at, to.ticket, milliseconds(3000), &error);
  if (!peer_) {
    *reason = fmt::format("cannot reach {} at {}: {}", node_, to.at.text(), error);
    return false;
  }
  nlohmann::json reply;
  if (!peer_.send(request.to_json(Uptime::now())) ||
      !peer_.send({{"files", files_to_json(files)}, {"prepare", preparations_to_json(prepared_)}})) {
    *reason = fmt::format("{} broke off the move", node_);
    return false;
  }
  if (!answer(&reply, kShipTimeout, reason)) return false;
  if (const auto wanted = reply.find("send"); wanted != reply.end()) {
    if (!send_files(*wanted, files, catalogue, reason) || !answer(&reply, kShipTimeout, reason)) return false;
  }
  auto welcome = Welcome::from_json(reply, files.size());
  if (!welcome) {
    *reason = fmt::format("{} answered nonsense", node_);
    return false;
  }
  address = welcome->door.address;
  port = welcome->door.port;
  token = welcome->token.value_or(peer_.link_token());
  file_runs_ = welcome->file_runs;
  files_there_ = std::move(welcome->files_there);
  return has_what_is_large(files, vmas, reason);
}

// Mapped files that the target lacks travel while the program is frozen.
bool MoveConversation::has_what_is_large(std::span<const image::File> files, std::span<const image::Vma> vmas,
                                         std::string* reason) const {
  constexpr u64 kMost = 1 << 30;
  u64 missing = 0;
  for (const image::Vma& v : vmas) {
    const auto i = static_cast<size_t>(v.file);
    if (v.kind != image::VmaKind::file || i >= files.size() || files_there_[i]) continue;
    missing += std::min(v.bytes(), files[i].size_bytes - std::min(files[i].size_bytes, v.offset));
    if (missing <= kMost) continue;
    *reason = fmt::format("it maps more than {} MiB of files that {} does not have: {}, for one", kMost >> 20, node_,
                          files[i].path);
    return false;
  }
  return true;
}

// Files that the target has not got, as numbers into `files`.
bool MoveConversation::send_files(const nlohmann::json& list, std::span<const image::File> files,
                                  FileCatalogue& catalogue, std::string* reason) {
  const auto wanted = wanted_from_json(list, files.size());
  if (!wanted) {
    *reason = fmt::format("{} answered nonsense", node_);
    return false;
  }
  for (const size_t i : *wanted) {
    const Fd fd = FileCatalogue::can_be_sent(files[i]) ? catalogue.open_same(files[i]) : Fd();
    if (!send_file(peer_, fd.get(), files[i])) {
      *reason = fmt::format("{} broke off the move", node_);
      return false;
    }
  }
  return true;
}

bool MoveConversation::send_run(u64 address, std::span<u8> bytes) {
  const image::PageRun run{address, bytes.size()};
  static_assert(sizeof run <= kPageHeadroom);
  u8* head = bytes.data() - sizeof run;
  memcpy(head, &run, sizeof run);
  return peer_.write(head, sizeof run + bytes.size(), kShipTimeout);
}

bool MoveConversation::send_ahead(pid_t pid, WriteTracker tracker, u64 may_grow_bytes, std::string* reason,
                                  PageStatistics* statistics) {
  ahead_.emplace(pid, std::move(tracker));
  const image::PageRun end{};
  const PageSink sink = [this](u64 address_of, std::span<u8> bytes) { return send_run(address_of, bytes); };
  if (!ahead_->send(sink, may_grow_bytes, statistics) || !peer_.write(&end, sizeof end)) {
    nlohmann::json last_words;
    if (answer(&last_words, kLastWords, reason)) *reason = fmt::format("{} broke off the move", node_);
    return false;
  }
  nlohmann::json placed;
  return answer(&placed, kShipTimeout, reason);
}

bool MoveConversation::ship(pid_t pid, const image::Image& image, const SegmentReader& segments, std::string* reason,
                            PageStatistics* statistics) {
  const auto lost = [&] {
    nlohmann::json last_words;  // it may have said why before it broke off
    if (answer(&last_words, kLastWords, reason)) *reason = fmt::format("{} broke off while the image was sent", node_);
    return false;
  };
  if (!send_image(peer_, image)) return lost();
  fault_point("image-sent");
  const PageSink sink = [this](u64 address_of, std::span<u8> bytes) { return send_run(address_of, bytes); };
  const PageSink segment_sink = [this](u64 address_of, std::span<u8> bytes) {
    return send_run(address_of | image::kRunSegment, bytes);
  };
  const auto& views = image.home_vmas.empty() ? image.vmas : image.home_vmas;
  if (!send_segments(views, image.files, segments, segment_sink, nullptr, statistics)) return lost();
  const Ranges there = ahead_->sent() & kept(prepared_, image.vmas);
  Ranges gone, guards;
  PageRequest request{.vmas = image.vmas, .files_there = files_there_, .ahead = &there};
  if (file_runs_)
    request.file_sink = [this](u64 address_of, std::span<u8> bytes) {
      return send_run(address_of | image::kRunFile, bytes);
    };
  if (!send_pages(pid, request, sink, statistics, &guards, &gone)) return lost();
  std::vector<image::PageRun> last;
  for (const Range& range : guards) last.push_back({range.lower() | image::kRunGuard, range.upper() - range.lower()});
  for (const Range& range : gone) last.push_back({range.lower() | image::kRunGone, range.upper() - range.lower()});
  last.push_back({});
  if (!peer_.write(last.data(), last.size() * sizeof(image::PageRun))) return lost();
  fault_point("pages-sent");
  nlohmann::json ready;
  return answer(&ready, kShipTimeout, reason);
}

bool MoveConversation::wait_committed(std::string* reason, const std::function<bool()>& decided) {
  pollfd word{peer_.fd(), POLLIN, 0};
  const auto comes_in = [&](milliseconds time) { return poll(&word, 1, static_cast<int>(time.count())) > 0; };
  Patience patience(kShipTimeout);
  patience.until([&](milliseconds slice) { return comes_in(slice) || decided(); });
  if (!comes_in(kLastWords)) {
    *reason = fmt::format("{} broke off the move", node_);
    return false;
  }
  nlohmann::json reply;
  return answer(&reply, kShipTimeout, reason);
}

}  // namespace omig::host
