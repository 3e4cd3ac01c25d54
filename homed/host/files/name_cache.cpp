// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/name_cache.h"

#include <poll.h>
#include <sys/socket.h>

#include "lib/link/file_hello.h"
#include "lib/link/keepalive.h"
#include "lib/link/tcp_window.h"

namespace omig::host {
namespace {

using Kind = NameItem::Kind;

// A guest cannot be frozen or signalled while it waits for the server.
constexpr milliseconds kLongestSilence{1'500};
constexpr std::chrono::seconds kPauseAfterFailure{5};

// An entry with its index takes about three times the bytes that it takes in a message.
size_t memory_for(const NameItem& accessed) { return 3 * accessed.data.size(); }

}  // namespace

void NameCache::set_home(const Endpoint& home) {
  const std::lock_guard lock(mutex_);
  home_ = home;
}

// A guest that arrives just now needs the lock to join, so the server hears of it afterwards.
void NameCache::remove_guest() {
  const std::lock_guard lock(mutex_);
  if (--guests_ == 0) ask({.join = NameRequest::Join::all_left}, {});
}

const std::shared_ptr<NameCache::Program>& NameCache::program(const std::string& path) {
  std::shared_ptr<Program>& program = programs_[path];
  if (program) return program;
  program = std::make_shared<Program>();
  program->path = path;
  bytes_taken_ += sizeof(Program) + 2 * path.size();
  return program;
}

void NameCache::attach(const std::shared_ptr<Delegation>& delegation) {
  const std::lock_guard lock(mutex_);
  std::erase_if(delegations_, [](const auto& each) { return each.expired(); });
  delegations_.push_back(delegation);
}

std::optional<NameMessage> NameCache::join(Lock& lock, NameRequest request, const Token& token) {
  answered_.wait(lock, [&] { return !is_connecting_; });
  if (!stream_ && may_connect()) connect(lock, request.pid, token);
  const u64 joined_session = session();
  request.proof = member_proof(token, secret_);
  request.heeds_confinement = 1;
  const u64 asked = is_silent() ? 0 : ask(request, {});
  NameMessage personal = await_personal(lock, asked, WaitReason::join);
  return asked != 0 && !is_open(asked) && session() == joined_session ? std::optional(std::move(personal))
                                                                      : std::nullopt;
}

u64 NameCache::ask(NameRequest request, NameMessage questions) {
  if (!stream_) return 0;
  if (open_.empty()) heard_at_ = Clock::now();
  expire_confirmations();  // If that is due, it must not take this request's answer along.
  open_[request.id = next_tick()] = {Clock::now(), request.purpose != NameRequest::Purpose::other};
  if (!questions.empty() && questions.back().kind == Kind::accessed) bytes_taken_ += memory_for(questions.back());
  questions.insert(questions.begin(), NameItem::of(Kind::request, "", request));
  if (!stream_->send(questions)) end_session(kPauseAfterFailure);
  return request.id;
}

// A busy host reads in bursts, which makes a short link seem to hold much.
u64 NameCache::bytes_to_fill_link(u64 least) const {
  constexpr u64 kMostPerUs = 600, kMostBytes = 12 << 20, kGrowth = 3;
  const u64 most = std::min<u64>(round_trip_ / std::chrono::microseconds(1) * kMostPerUs, kMostBytes);
  return stream_ && most > least ? std::clamp(kGrowth * received_per_round_trip(stream_->fd()), least, most) : least;
}

bool NameCache::is_silent() const { return !open_.empty() && Clock::now() >= heard_at_ + kLongestSilence; }

void NameCache::await(Lock& lock, u64 request, WaitReason reason, u64 bytes) {
  constexpr u64 kBytesPerMs = 10'000;  // This is a slow disk.
  constexpr size_t kFewRequests = 3;
  if (!is_open(request) || is_silent()) return;
  const bool is_prefetch = std::exchange(open_[request].is_prefetch, false);
  note_wait(is_prefetch ? WaitReason::prefetch : reason);
  if (is_prefetch && open_.size() > kFewRequests) ask({}, {NameItem::of(Kind::expedite, "", request)});
  heard_at_ = std::max(heard_at_, Clock::now() + milliseconds(static_cast<i64>(bytes / kBytesPerMs)));
  while (!answered_.wait_until(lock, heard_at_ + kLongestSilence, [&] { return !is_open(request); }))
    if (is_silent()) return;
}

NameMessage NameCache::await_personal(Lock& lock, u64 request, WaitReason reason, u64 bytes) {
  NameMessage personal;
  if (is_open(request)) open_[request].personal = &personal;
  await(lock, request, reason, bytes);
  if (is_open(request)) open_[request].personal = nullptr;
  return personal;
}

// Silence may mean that the server hangs, so it is asked now and then. Nobody waits for that answer.
bool NameCache::covers(HomeTid pid, News& news) {
  if (Clock::now() - heard_at_ > kLongestSilence) {
    if (!open_.empty()) return false;
    ask({.pid = pid.value}, {});
  }
  return news.coverage(true_as_of_, tickets_) == News::Coverage::complete;
}

// A sync signal may have been lost, so it is waited for only about as long as asking would take.
void NameCache::catch_up(Lock& lock, HomeTid pid, News& news) {
  const auto is_decided = [&] { return news.coverage(true_as_of_, tickets_) != News::Coverage::announced; };
  const bool is_late = !answered_.wait_for(lock, round_trip_ + std::chrono::microseconds(200), is_decided);
  if (!covers(pid, news))
    await(lock, ask({.pid = pid.value}, {}), is_late ? WaitReason::late_ticket : WaitReason::invalidations);
}

u64 NameCache::expire_confirmations() {
  if (const Clock::time_point now = Clock::now(); now >= next_expiry_) {
    next_expiry_ = now + kConfirmationLifetime;
    expired_before_ = next_tick();
  }
  return expired_before_;
}

void NameCache::connect(Lock& lock, i32 pid, const Token& token) {
  const Endpoint home = *home_;
  is_connecting_ = true;
  lock.unlock();
  FileHello hello{.pid = pid, .cipher = best_cipher()};
  fill_random(hello.nonce.data(), hello.nonce.size());
  hello.mac = hello.mac_under(token);
  SessionNonce servers{};
  const Clock::time_point began = Clock::now();
  Fd connection = connect_tcp(home, kLongestSilence);
  const Clock::duration took = Clock::now() - began;
  const bool greeted = connection && write_all(connection.get(), &hello, sizeof hello, kLongestSilence) &&
                       read_exactly(connection.get(), servers.data(), servers.size(), kLongestSilence);
  lock.lock();
  is_connecting_ = false;
  answered_.notify_all();
  no_session_until_ = Clock::now() + kPauseAfterFailure;
  secret_ = hello.session_secret(token, servers);
  std::optional<Seals> seals = seals_of(secret_, {.cipher = hello.cipher}, false);
  if (!greeted || !seals) return;
  set_keepalive(connection.get());
  const auto stream = std::make_shared<NameStream>(std::move(connection), std::move(*seals), false);
  if (workers_.try_submit([this, stream] { listen(stream); })) stream_ = stream;
  ++sessions_;
  round_trip_ = took;
}

void NameCache::listen(const std::shared_ptr<NameStream>& stream) {
  constexpr size_t kMostBytes = 128 << 20;  // A new session begins with an empty tree, which bounds its memory.
  constexpr milliseconds kPauseAfterEnd{100}, kFitPoolsEvery{1'000};
  Clock::time_point fitted_at;
  for (bool have_pools_grown = false;;) {
    pollfd input{stream->fd(), POLLIN, 0};
    poll(&input, 1, have_pools_grown ? static_cast<int>(kFitPoolsEvery.count()) : -1);
    std::vector<NameMessage> messages;
    const bool is_alive = stream->receive(&messages);
    // Only blocks make a pool grow.
    const bool has_blocks = std::ranges::any_of(
        messages, [](const NameMessage& each) { return std::ranges::count(each, Kind::block, &NameItem::kind) > 0; });
    const bool must_fit = (has_blocks || have_pools_grown) && Clock::now() - fitted_at >= kFitPoolsEvery;
    const Memory memory = must_fit ? memory_now() : Memory();
    Lock lock(mutex_);
    if (stream_ != stream) return;
    if (input.revents != 0) heard_at_ = std::max(heard_at_, Clock::now());
    if (must_fit) {
      tree_.fit_pools_to(memory);
      fitted_at = Clock::now();
    }
    for (NameMessage& message : messages) take(message);
    have_pools_grown = tree_.have_pools_grown();
    if (!is_alive || !stream->flush() || bytes_taken_ > kMostBytes)
      return end_session(bytes_taken_ > 0 ? kPauseAfterEnd : kPauseAfterFailure);
    lock.unlock();
    if (!messages.empty()) answered_.notify_all();
  }
}

void NameCache::take(NameMessage& message) {
  constexpr size_t kMostTickets = 1'024;
  const u64 request = !message.empty() && message.back().kind == Kind::done ? message.back().as<u64>().value_or(0) : 0;
  NameMessage personal;
  bool is_invalidation = false;
  for (NameItem& item : message) {
    const u64 number = item.as<u64>().value_or(0);
    if (item.kind >= Kind::joined) {
      personal.push_back(std::move(item));
    } else if (item.kind == Kind::synced) {
      if (number != 0) tickets_.insert(number);
      if (tickets_.size() > kMostTickets) tickets_.erase(tickets_.begin());
    } else if (item.kind == Kind::accessed) {
      program(item.path)->accessed.add_encoded(item.data);
      bytes_taken_ += memory_for(item);
    } else if (item.kind == Kind::recent) {
      next_expiry_ = {};
    } else if (item.kind != Kind::done) {
      if (item.kind == Kind::used) ++messages_;
      if (item.kind <= Kind::listing) {
        ++messages_;
        bytes_taken_ += sizeof(NameNode) + 2 * item.path.size() + item.data.size();
      }
      is_invalidation |= item.kind == Kind::dropped || item.kind == Kind::touched;
      tree_.apply(std::move(item), request);
    } else if (const auto asked = open_.extract(number)) {
      true_as_of_ = std::max(true_as_of_, number);
      round_trip_ = std::min(round_trip_, Clock::now() - asked.mapped().at);
      if (asked.mapped().personal != nullptr) asked.mapped().personal->swap(personal);
    }
  }
  if (is_invalidation) note_invalidation();
}

// Grants expire too, but not while the outbox's worker is blocked on a full link.
void NameCache::note_invalidation() {
  ++invalidations_;
  for (const std::weak_ptr<Delegation>& each : delegations_)
    if (const auto delegation = each.lock()) delegation->revoke_names();
}

void NameCache::end_session(Clock::duration pause) {
  shutdown(std::exchange(stream_, nullptr)->fd(), SHUT_RDWR);
  open_.clear();
  note_invalidation();
  tree_.clear();
  programs_.clear();
  bytes_taken_ = 0;
  no_session_until_ = Clock::now() + pause;
  answered_.notify_all();
}

}  // namespace omig::host
