// SPDX-License-Identifier: Apache-2.0
#include "homed/host/migrate/remote_destination.h"

#include <fmt/format.h>
#include <netinet/in.h>
#include <netinet/tcp.h>

#include <cstring>
#include <thread>

#include "homed/host/fault.h"
#include "homed/host/memory/source.h"
#include "homed/host/migrate/extras.h"
#include "homed/host/net/connection_pool.h"
#include "homed/host/platform/questions.h"
#include "lib/base/clocks.h"
#include "lib/base/fields.h"
#include "lib/base/patience.h"
#include "lib/cluster/refusal.h"
#include "lib/link/keepalive.h"
#include "lib/os/proc.h"
#include "lib/os/ring.h"

namespace omig::host {
namespace {

constexpr milliseconds kConnectTimeout{3'000};
constexpr milliseconds kHandshakeTimeout{15'000};  // The target may first have to start a host, on a busy machine.
constexpr milliseconds kStepTimeout{60'000};
constexpr milliseconds kReasonTimeout{2'000};     // A node that fails may be short of everything.
constexpr milliseconds kDecisionTimeout{30'000};  // The engine's keepalive ends a silent link within this time.
constexpr size_t kBatchBytes = 64 << 10;
// A larger image may still be in flight when the deputies connect, and its packets would delay theirs.
constexpr u64 kMostEarlyBytes = 8 << 20;
// Less memory than this is not looked for at home.
constexpr u64 kWorthComparingBytes = 32 << 20;

// Makes the connection fail if the other machine does not acknowledge data in time. Zero restores the default.
void set_delivery_timeout(const Conversation& peer, milliseconds timeout) {
  const auto value = static_cast<unsigned>(timeout.count());
  setsockopt(peer.fd(), IPPROTO_TCP, TCP_USER_TIMEOUT, &value, sizeof value);
}

// Of a large file that is mapped only in small part, that part travels with the image instead.
bool is_worth_sending(const image::File& file, i32 index, std::span<const image::Vma> vmas) {
  constexpr u64 kAlwaysBytes = 64 << 20;
  u64 mapped = 0;
  for (const image::Vma& vma : vmas) mapped += vma.kind == image::VmaKind::file && vma.file == index ? vma.bytes() : 0;
  return FileCatalogue::can_be_sent(file) && file.size_bytes <= std::max(kAlwaysBytes, 2 * mapped);
}

// The kernel takes kept pages back when it needs them, but not those that other processes share. A process may grow by
// a quarter of the free memory, so this asks for twice its size to be free.
bool may_keep_pages(pid_t pid, u64 rss, u64 may_grow_bytes) {
  if (rss / 2 > may_grow_bytes) return false;
  const std::string totals = read_file(proc_file(pid, "smaps_rollup"));
  const auto kib = [&](const char* name) { return leading_integer<u64>(status_field(totals, name)); };
  return kib("Pss_Anon") > kib("Anonymous") - kib("Anonymous") / 16;
}

std::optional<bool> await_decision(MoveSource& source) {
  std::optional<bool> left;
  Patience patience(kDecisionTimeout);
  patience.until([&](milliseconds) {
    left = source.has_left();
    if (!left) std::this_thread::sleep_for(milliseconds(5));  // The decision is a word in another process' memory.
    return left.has_value();
  });
  return left;
}

}  // namespace

Error RemoteDestination::broke_off() const {
  return {ErrorCode::arrival_failed, fmt::format("{} broke off the move", to_.node)};
}

// Once `hurry` is true, the answer is waited for only briefly. The connection is read and not polled, because an
// answer may have arrived together with the one before it.
Expected<nlohmann::json> RemoteDestination::receive_answer(milliseconds timeout, const Predicate& hurry) {
  std::optional<u8> first;
  Patience patience(timeout);
  patience.until([&](milliseconds slice) {
    if (u8 byte = 0; peer_.read(&byte, 1, slice)) first = byte;
    if (first || errno != ETIMEDOUT) return true;
    source_->end_overdue_pause();
    if (hurry && hurry()) patience.shorten(kReasonTimeout);
    return false;
  });
  if (!first) return failure(broke_off());
  const auto read = [&](void* data, size_t bytes) {
    auto* at = static_cast<u8*>(data);
    if (first) *at++ = *std::exchange(first, std::nullopt), --bytes;
    return peer_.read(at, bytes, timeout);
  };
  auto message = message_from(read, kMaxMessageBytes);
  if (!message) return failure(broke_off());
  if (field(*message, "ok", false)) return std::move(*message);
  has_refused_ = true;
  std::string reason = field(*message, "reason", fmt::format("{} refused", to_.node));
  const ErrorCode code = cluster::refusal_code(text_field(*message, "code"), reason);
  if (code != ErrorCode::failed) return failure(code, std::move(reason));
  return failure(ErrorCode::arrival_failed,
                 fmt::format("{}; if this persists, run omctl doctor on {}", reason, to_.node));
}

Expected<> RemoteDestination::receive_acknowledgements(milliseconds timeout, const Predicate& hurry) {
  for (; unacknowledged_ > 0; --unacknowledged_)
    if (const auto answer = receive_answer(timeout, hurry); !answer) return failure(answer.error());
  return {};
}

// The target may have said why before it closed the connection.
Error RemoteDestination::why_sending_failed(Error fallback) {
  // A killed process has no memory left to send, and its parent hears of its end only once we have let go.
  if (rss_bytes(source_->pid()) == 0) return fallback;
  ++unacknowledged_;
  const Expected<> acknowledged = receive_acknowledgements(kReasonTimeout);
  if (has_refused_) return acknowledged.error();
  return fallback;
}

// Tells the target that the process has not left, so that it does not wait for a deputy.
void RemoteDestination::call_off() { peer_.send({{"called_off", true}}, kReasonTimeout); }

Expected<> RemoteDestination::connect() {
  if (to_.ticket) {
    std::string error;
    peer_ = Conversation::call(to_.at, *to_.ticket, kConnectTimeout, &error, kHandshakeTimeout);
    if (peer_) return {};
    return failure(ErrorCode::node_down, fmt::format("cannot reach {} at {}: {}", to_.node, to_.at.text(), error));
  }
  auto kept = options_.connections != nullptr ? options_.connections->take({to_.at, request_.home, request_.uid})
                                              : std::nullopt;
  if (!kept) return failure(ErrorCode::needs_ticket, fmt::format("there is no connection to {}", to_.node));
  peer_ = std::move(kept->conversation);
  earlier_moves_ = kept->moves;
  return {};
}

// A target that loses its power, or reads nothing, would otherwise keep the process frozen for up to kStepTimeout.
void RemoteDestination::watch_closely() {
  if (!std::exchange(is_watched_, true)) set_keepalive(peer_.fd(), 1);
}

void RemoteDestination::keep_connection() {
  if (options_.connections == nullptr || !welcome_.keeps) return;
  peer_.use_ring(nullptr);
  if (is_watched_) clear_keepalive(peer_.fd());
  options_.connections->put({to_.at, request_.home, request_.uid}, {std::move(peer_), earlier_moves_ + 1});
}

// Returns the target's first answer.
Expected<nlohmann::json> RemoteDestination::send_offer(const FileCatalogue& catalogue) {
  const std::vector<image::File>& files = catalogue.files();
  nlohmann::json proposal = {{"files", files_to_json(files)},
                             {"exact_paths", exact_paths_to_json(files)},
                             {"versions", catalogue.versions()},
                             {"prepare", preparations_to_json(prepared_)},
                             {"extras", true},
                             {"threads", threads_},
                             {"mappings", mappings_}};
  if (!prepared_.empty()) proposal["stream"] = static_cast<u32>(best_cipher());
  family_.add_to(&proposal);
  const std::string offer = frame_json(proposal);
  if (offer.empty()) return failure(fmt::format("it maps too many files ({})", files.size()));
  const std::string frames = frame_json(request_.to_json(Uptime::now())) + offer;
  // A machine that has vanished since the last move must be noticed as soon as a new connection would notice it.
  const bool reused = earlier_moves_ > 0;
  if (reused) set_delivery_timeout(peer_, kConnectTimeout);
  auto answer = peer_.write(frames.data(), frames.size()) ? receive_answer(kStepTimeout) : failure(broke_off());
  if (!reused) return answer;
  set_delivery_timeout(peer_, milliseconds(0));
  if (!answer && !has_refused_) return failure(ErrorCode::needs_ticket, answer.error().message);
  return answer;
}

Expected<> RemoteDestination::negotiate(const Offer& offer) {
  const std::vector<image::File> files = offer.files->files();
  auto answer = send_offer(*offer.files);
  if (offer.recovers) watch_closely();
  constexpr int kMostQuestions = 16;
  for (int i = 0; i < kMostQuestions && answer && answer->contains("ask"); ++i)
    answer = peer_.send(answer_question(*answer, request_, source_->pid())) ? receive_answer(kStepTimeout)
                                                                            : failure(broke_off());
  if (answer && answer->contains("send")) {
    if (auto sent = send_files(answer->at("send"), files, offer); !sent) return sent;
    answer = receive_answer(kStepTimeout);
  }
  if (!answer) return failure(answer.error());
  auto welcome = Welcome::from_json(*answer, files.size());
  if (!welcome)
    return failure(
        fmt::format("{} sent an invalid answer; check that both nodes run the same release of omig", to_.node));
  welcome_ = std::move(*welcome);
  if (!welcome_.extras && threads_ > kMaxSlots)
    return failure(
        ErrorCode::unfit_for_program,
        fmt::format("it has {} threads, and {} takes at most {}; upgrade omig there", threads_, to_.node, kMaxSlots));
  const bool has_remote = std::ranges::count(files, image::File::Segment::remote, &image::File::segment) != 0;
  if ((has_remote && !welcome_.remote_memory) || (!offer.request.borrowed.empty() && !welcome_.borrows))
    return failure(ErrorCode::unfit_for_program,
                   fmt::format("{} cannot serve its shared memory; upgrade omig there", to_.node));
  if (offer.recovers && !welcome_.recovers)
    return failure(ErrorCode::unfit_for_program, fmt::format("{} cannot protect it; upgrade omig there", to_.node));
  return check_missing_files(files, offer.vmas);
}

// `list` names the files that the target lacks, as indexes into `files`.
Expected<> RemoteDestination::send_files(const nlohmann::json& list, std::span<const image::File> files,
                                         const Offer& offer) {
  const auto wanted = wanted_from_json(list, files.size());
  if (!wanted)
    return failure(
        fmt::format("{} sent an invalid answer; check that both nodes run the same release of omig", to_.node));
  for (const size_t i : *wanted) {
    const Fd fd = is_worth_sending(files[i], static_cast<i32>(i), offer.vmas) ? offer.files->open_same(files[i]) : Fd();
    if (!send_file(peer_, fd.get(), files[i], [this] { source_->end_overdue_pause(); })) return failure(broke_off());
  }
  return {};
}

// Mapped files that the target still lacks travel while the process is frozen, so their size is limited.
Expected<> RemoteDestination::check_missing_files(std::span<const image::File> files,
                                                  std::span<const image::Vma> vmas) const {
  constexpr u64 kMostBytes = 1 << 30;
  u64 missing = 0;
  for (const image::Vma& vma : vmas) {
    const auto i = static_cast<size_t>(vma.file);
    if (vma.kind != image::VmaKind::file || i >= files.size() || welcome_.files_there[i]) continue;
    missing += std::min(vma.bytes(), files[i].size_bytes - std::min(files[i].size_bytes, vma.offset));
    if (missing > kMostBytes)
      return failure(fmt::format("it maps more than {} MiB of files that {} does not have: {}, for one",
                                 kMostBytes >> 20, to_.node, files[i].path));
  }
  return {};
}

// Older hosts listen on ports of their own. The deputies would notice a firewall too, but the process stands still
// while they wait.
Expected<> RemoteDestination::probe_link_port() const {
  std::string error;
  for (int tries = 0; tries < 3; ++tries)
    if (connect_tcp(welcome_.door, kConnectTimeout, &error)) return {};
  return failure(ErrorCode::not_now,
                 fmt::format("{}; between nodes all TCP ports must be open, not only homed's", error));
}

Expected<> RemoteDestination::prepare(MoveSource& source, PageStatistics* sent) {
  const auto offered_at = std::chrono::steady_clock::now();
  const Expected<Offer> offer = source.offer();
  if (!offer) return failure(offer.error());
  request_ = offer->request;
  source_ = &source;
  request_.keeps = true;
  request_.rss_bytes = rss_bytes(source.pid());
  threads_ = list_tids(source.pid()).size();
  mappings_ = offer->vmas.size();
  // A new connection waits for a host to start and to hash its files, and a growing program may be killed meanwhile.
  constexpr u64 kLittleRoom = 64 << 20;
  if (to_.ticket && options_.may_grow_bytes < kLittleRoom)
    if (auto held = source.hold(); !held) return held;
  if (auto connected = connect(); !connected) return connected;
  prepared_ = preparations(source.pid(), offer->vmas);
  if (offer->from_home && !prepared_.empty()) {
    if (options_.may_grow_bytes >= kLittleRoom) family_ = Family::of(source.pid(), to_.node, prepared_);
    request_.home_keeps = request_.rss_bytes >= kWorthComparingBytes && family_.shared.empty() &&
                          may_keep_pages(source.pid(), request_.rss_bytes, options_.may_grow_bytes);
  }
  if (auto agreed = negotiate(*offer); !agreed) return agreed;
  files_ms_ = ms_since(offered_at);
  if (offer->from_home && !welcome_.keeps)
    if (auto reachable = probe_link_port(); !reachable) return reachable;
  if (options_.rings != nullptr) ring_ = options_.rings->borrow();
  peer_.use_ring(ring_);
  return send_ahead(source, sent);
}

// The target fills prepared areas with fresh pages before it answers. The process should still run meanwhile.
Expected<> RemoteDestination::send_ahead(MoveSource& source, PageStatistics* sent) {
  const auto began = std::chrono::steady_clock::now();
  const bool is_frozen = options_.freezes_at_once && welcome_.stream && source.pause();
  if (is_frozen) watch_closely();
  if (welcome_.relatives && !family_.name.empty()) turn_.emplace(family_.name);
  Expected<std::optional<WriteTracker>> tracker = WriteTracker();
  if (!is_frozen) tracker = source.track_writes(prepared_);
  if (!tracker) return failure(tracker.error());
  // If nothing goes ahead, the end mark can wait for the image, unless the target has to expect a long freeze.
  if (const image::PageRun end{}; !welcome_.stream && prepared_.empty() && threads_ == 1) {
    ++unacknowledged_;
    return peer_.write_later(&end, sizeof end) ? Expected<>() : failure(broke_off());
  }
  if (welcome_.stream) {
    stream_.emplace(peer_.fd(), ring_, StreamKey::of(peer_, earlier_moves_, *welcome_.stream), [this] {
      ++unacknowledged_;
      round_ = receive_acknowledgements(kStepTimeout);
      return round_.has_value();
    });
  }
  if (*tracker && (stream_ || !(*tracker)->areas.empty()))
    ahead_.emplace(areas_of(prepared_), std::move(**tracker), sent);
  if (ahead_) ahead_->note_shared(areas_of(family_.shared));
  Throttle throttle(source, source.pid());
  const PreCopy::Running running{source.pid(), throttle, options_.may_grow_bytes};
  if (options_.leaves_queue && ahead_ && !is_frozen) throttle.start_strictly();
  if (turn_)
    if (auto joined = join_relatives(running); !joined) return joined;
  if (is_frozen) {  // The last round is then the only one.
    frozen_ms_ = ms_since(began);
    return {};
  }
  RunTarget runs = runs_of(0);  // A host of the first release has no stream.
  PageTarget& target = stream_ ? static_cast<PageTarget&>(*stream_) : runs;
  const bool went = ahead_ ? ahead_->send_rounds(running, target) : !stream_ || stream_->sync();
  if (!round_) return round_;
  if (!went || (!stream_ && !end_runs({}))) return failure(why_sending_failed(broke_off()));
  return prepared_.empty() ? Expected<>() : receive_acknowledgements(kStepTimeout);
}

// This is the source's part of relatives.h.
Expected<> RemoteDestination::join_relatives(const PreCopy::Running& process) {
  if (!ahead_ || !stream_ || !send_digest_key(peer_, *ahead_)) return failure(broke_off());
  const Expected<nlohmann::json> answer = receive_answer(kStepTimeout);
  if (!answer) return failure(answer.error());
  const bool is_done = field(*answer, "wants_shared", false)
                           ? ahead_->send_early(process, inheritable(family_.shared, prepared_), *stream_)
                           : receive_digests(peer_, *ahead_);
  turn_.reset();
  if (!round_) return round_;
  return is_done ? Expected<>() : failure(why_sending_failed(broke_off()));
}

bool RemoteDestination::end_ahead(pid_t pid, const Snapshot& snapshot) {
  RunTarget runs = runs_of(0);  // It gets nothing, because pages are compared only for a stream.
  PageTarget& target = stream_ ? static_cast<PageTarget&>(*stream_) : runs;
  const bool sends_all = snapshot.has_untracked_writes || (!stream_ && ahead_ && ahead_->doubts_marks());
  return (!ahead_ || ahead_->finish(pid, target, sends_all)) && (!stream_ || stream_->end());
}

// These runs travel within TLS, and no single round is confirmed.
RunTarget RemoteDestination::runs_of(u64 kind) {
  return RunTarget([this, kind](u64 address, std::span<u8> bytes) { return send_run(address | kind, bytes); },
                   [this] { return flush(); });
}

bool RemoteDestination::send_run(u64 address, std::span<u8> bytes) {
  const image::PageRun run{address, bytes.size()};
  static_assert(sizeof run <= kPageHeadroom);
  const std::span<u8> whole(bytes.data() - sizeof run, sizeof run + bytes.size());
  std::memcpy(whole.data(), &run, sizeof run);
  if (bytes.size() >= kBatchBytes) return flush() && peer_.write(whole.data(), whole.size(), kStepTimeout);
  unsent_.insert(unsent_.end(), whole.begin(), whole.end());
  return unsent_.size() < kBatchBytes || flush();
}

// The end mark must be the last thing in its write: receive_runs() refuses bytes that follow it in one TLS record.
bool RemoteDestination::end_runs(std::span<const image::PageRun> last) {
  const auto* const bytes = reinterpret_cast<const u8*>(last.data());
  unsent_.insert(unsent_.end(), bytes, bytes + last.size_bytes());
  unsent_.resize(unsent_.size() + sizeof(image::PageRun));
  if (!flush()) return false;
  ++unacknowledged_;
  return true;
}

bool RemoteDestination::flush() {
  const bool written = peer_.write(unsent_.data(), unsent_.size(), kStepTimeout);
  unsent_.clear();
  return written;
}

bool RemoteDestination::send_memory(pid_t pid, const Snapshot& snapshot, PageStatistics* sent) {
  const image::Image& image = snapshot.image;
  const auto& views = image.home_vmas.empty() ? image.vmas : image.home_vmas;
  RunTarget segments = runs_of(image::kRunSegment);
  RunTarget files = runs_of(image::kRunFile);
  RunTarget own = runs_of(0);
  if (!send_segments(views, image.files, snapshot.segments, segments, nullptr, sent)) return false;
  SentPages there = ahead_ ? ahead_->copy() : SentPages();
  there.pages &= kept(prepared_, image.vmas);
  PageRequest request{.vmas = image.vmas, .files_there = welcome_.files_there, .ahead = &there, .maps = snapshot.maps};
  request.files = image.files;
  if (welcome_.file_runs) request.file_sink = &files;
  Ranges gone;
  Ranges guards;
  if (!send_pages(pid, request, own, sent, &guards, &gone) || sent->unreadable != nullptr) return false;
  std::vector<image::PageRun> last;
  for (const Range& range : guards) last.push_back({range.lower() | image::kRunGuard, range.upper() - range.lower()});
  for (const Range& range : gone) last.push_back({range.lower() | image::kRunGone, range.upper() - range.lower()});
  return end_runs(last);
}

Expected<> RemoteDestination::transfer(MoveSource& source, const Snapshot& snapshot, PageStatistics* sent) {
  const auto broken = [&] {
    return failure(why_sending_failed(
        {ErrorCode::arrival_failed, fmt::format("{} broke off while the image was sent", to_.node)}));
  };
  const image::Extras& extras = snapshot.image.extras;
  if (!welcome_.extras && extras.has_timers())
    return failure(
        ErrorCode::unfit_for_program,
        fmt::format("{} cannot run its timers of CPU time or for single threads; upgrade omig there", to_.node));
  if (!welcome_.memory_file && source.has_memory_file())
    return failure(ErrorCode::unfit_for_program,
                   fmt::format("it has its own memory open, which {} cannot serve; upgrade omig there", to_.node));
  watch_closely();
  if (!end_ahead(source.pid(), snapshot)) return broken();
  if (!send_image(peer_, snapshot.image, welcome_.extras ? frame_json(extras_to_json(extras)) : "")) return broken();
  fault_point("image-sent");
  if (!send_memory(source.pid(), snapshot, sent)) {
    if (sent->unreadable == nullptr || rss_bytes(source.pid()) == 0) return broken();
    return failure(ErrorCode::failed,
                   fmt::format("a page of its mapping of {} cannot be read", sent->unreadable->path));
  }
  fault_point("pages-sent");
  // A target that keeps connections accepts links before it is ready, and closes them if it fails.
  if (welcome_.keeps && sent->bytes <= kMostEarlyBytes) return {};
  return receive_acknowledgements(kStepTimeout);
}

Expected<> RemoteDestination::commit(MoveSource& source) {
  const Route route{welcome_.door, welcome_.token ? *welcome_.token : peer_.link_token(earlier_moves_), to_.node};
  if (Expected<> redirected = source.redirect(route); !redirected) {
    call_off();
    // If the target failed before it was ready, its reason says more than the deputies' broken links.
    const Expected<> ready = receive_acknowledgements(kReasonTimeout);
    const ErrorCode code = redirected.error().code;
    return has_refused_ && (code == ErrorCode::failed || code == ErrorCode::unfit_for_user) ? ready : redirected;
  }
  ++unacknowledged_;
  Expected<> committed = receive_acknowledgements(kStepTimeout, [&] { return source.has_left().has_value(); });
  if (committed) {
    keep_connection();
    return {};
  }
  // The target's last answer may be lost. Only the deputies know whether the process has left.
  const std::optional<bool> left = await_decision(source);
  if (left == false) call_off();
  return left == true ? Expected<>() : committed;
}

}  // namespace omig::host
