// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/name_cache.h"

#include <poll.h>
#include <sys/socket.h>

#include "homed/host/net/counters.h"
#include "lib/link/file_hello.h"
#include "lib/link/keepalive.h"

namespace omig::host {
namespace {

using Kind = NameItem::Kind;
using Outcome = Walk::Outcome;

// A guest cannot be frozen or signalled while it waits for the server.
constexpr milliseconds kAnswerLimit{1'000};
constexpr std::chrono::seconds kPauseAfterFailure{5};

Walk asking(Kind question) { return {.outcome = Outcome::miss, .question = question}; }

// A directory that has changed lately is the likeliest to be removed before home has opened it.
bool can_be_opened_later(const Walk& found) {
  constexpr time_t kQuietForS = 60;
  const struct statx& status = found.attributes.status;
  if (found.attributes.read_error != 0) return false;
  if (S_ISDIR(status.stx_mode)) return time(nullptr) - status.stx_ctime.tv_sec >= kQuietForS;
  return found.content && found.confirmed_at;
}

}  // namespace

struct NameCache::Session {
  struct Asked {
    Clock::time_point at;
    NameMessage* consent;  // It gets the server's `joined`, `confirmed` and `content` items.
  };

  NameStream stream;
  const Token secret;
  const u64 number;
  u64 last_id = 0;
  std::map<u64, Asked> open_requests;
  Clock::time_point true_as_of;  // The tree has all changes that were made before this.
  size_t bytes_taken = 0;
};

void NameCache::set_home(const Endpoint& home) {
  const std::lock_guard lock(mutex_);
  home_ = home;
}

std::optional<NameItem> NameCache::fetch(NameMember& member, const Walk& file, bool wants_bytes) {
  Lock lock(mutex_);
  if (!session_ || member.session_ != session_->number || !member.has_joined_ || member.is_excluded) return {};
  const Walk question{.question = Kind::fetch, .path = file.path, .attributes = file.attributes};
  std::optional<NameMessage> answer = exchange(lock, member, question, {.wants_bytes = wants_bytes ? 1U : 0U});
  if (!answer || answer->empty() || answer->front().kind != Kind::content) return {};
  return std::move(answer->front());
}

Walk NameCache::look_up(NameMember& member, const Lookup& lookup, bool may_block) {
  constexpr int kMostQuestions = 12;  // Each symbolic link takes one.
  Lock lock(mutex_);
  for (int questions = 0; questions < kMostQuestions; ++questions) {
    if (member.is_excluded || (!session_ && (!home_ || Clock::now() < no_session_until_))) break;
    Walk walk = look_up_here(member, lookup);
    if (walk.outcome != Outcome::miss) {
      if (walk.outcome != Outcome::at_home && questions == 0) ++host_counters.cache_hits;
      return walk;
    }
    if (!may_block) return walk;
    if (questions == 0) ++host_counters.cache_misses;
    if (!ask(lock, member, walk)) break;
  }
  return {};
}

Walk NameCache::look_up_here(NameMember& member, const Lookup& lookup) {
  constexpr std::chrono::seconds kTrustedFor{1};  // After that, silence may mean that the network is down.
  if (!session_ || member.session_ != session_->number) return asking(Kind::join);
  if (!member.has_joined_) return {};
  NameRef start = lookup.start.value_or(NameRef());
  if (!lookup.start && !lookup.path.starts_with('/')) {
    Walk cwd = find_cwd(member);
    if (cwd.outcome != Outcome::found) return cwd;
    start = cwd.name;
  }
  Walk walk = tree_.walk(start, lookup.path, lookup.follows, lookup.need);
  if (walk.outcome == Outcome::miss || walk.outcome == Outcome::at_home) return walk;
  const auto is_recent = [&](Clock::time_point moment) {
    return moment > member.news->latest() && Clock::now() - moment < kTrustedFor;
  };
  if (lookup.is_for_open && walk.outcome == Outcome::found) {
    walk.can_be_deferred = lookup.may_defer && can_be_opened_later(walk);
    if (!walk.can_be_deferred) return walk;
    if (walk.content && !is_recent(*walk.confirmed_at))
      return {.outcome = Outcome::miss, .question = Kind::confirm, .path = directory_of(walk.path)};
  }
  if (lookup.is_for_open && !lookup.may_defer && member.spare_descriptors <= 0)
    return member.news->count() != member.news_at_join_ && member.membership_.spare_descriptors > 0 ? asking(Kind::join)
                                                                                                    : Walk{};
  return is_recent(session_->true_as_of) ? walk : asking(Kind::barrier);
}

// The working directory is an inode, which keeps its path only until somebody renames a directory above it.
Walk NameCache::find_cwd(NameMember& member) {
  if (member.directory_changes != member.changes_at_join_ || (member.had_cwd_ && member.cwd_.expired()))
    return asking(Kind::join);
  if (member.had_cwd_) return {.outcome = Outcome::found, .name = member.cwd_};
  if (member.cwd_path_.empty()) return {};
  Walk walk = tree_.walk({}, member.cwd_path_, false, Need::nothing);
  if (walk.outcome == Outcome::miss) return walk;
  const struct statx& status = walk.attributes.status;
  member.cwd_path_.clear();
  member.cwd_ = walk.name;
  member.had_cwd_ = walk.outcome == Outcome::found && status.stx_ino == member.membership_.cwd_inode &&
                    device_of(status) == member.membership_.cwd_device;
  return member.had_cwd_ ? walk : Walk{};
}

// Returns the items that are meant for the asker, or nothing if the session has ended.
std::optional<NameMessage> NameCache::exchange(Lock& lock, NameMember& member, const Walk& miss, NameRequest request) {
  constexpr u64 kHashedPerMs = 10'000;  // These are bytes, from a slow disk.
  const std::shared_ptr<Session> session = session_;
  request.id = ++session->last_id;
  request.pid = member.pid_.value;
  ++member.questions;
  NameMessage consent;
  const Clock::time_point asked_at = Clock::now();
  session->open_requests[request.id] = {asked_at, &consent};
  const auto is_over = [&] { return session_ != session || !session->open_requests.contains(request.id); };
  const milliseconds limit = kAnswerLimit + milliseconds(miss.attributes.status.stx_size / kHashedPerMs);
  const bool sent = session->stream.send({NameItem::of(miss.question, miss.path, request)});
  if (!sent || !answered_.wait_for(lock, limit, is_over)) end_session(*session, kPauseAfterFailure);
  session->open_requests.erase(request.id);
  if (session_ != session) return std::nullopt;

  if (miss.question == Kind::survey) tree_.note_surveyed(miss.path);
  const auto confirms = [&](const NameItem& item) { return item.kind == Kind::confirmed && item.path == miss.path; };
  if (miss.question == Kind::confirm && std::ranges::none_of(consent, confirms))
    tree_.note_confirmed(miss.path, std::nullopt);
  for (const NameItem& item : consent)
    if (item.kind == Kind::confirmed) tree_.note_confirmed(item.path, asked_at);
  return consent;
}

bool NameCache::ask(Lock& lock, NameMember& member, const Walk& miss) {
  if (!session_ && !connect(lock, member)) return false;
  NameRequest request{.known = miss.known};
  if (miss.question == Kind::join) request.proof = member_proof(member.token_, session_->secret);
  const u64 directory_changes = member.directory_changes;
  const u64 news = member.news->count();
  // A guest that goes from directory to directory without news would otherwise wait for each of them.
  if (miss.question == Kind::confirm) {
    constexpr u32 kWideEvery = 8;
    if (std::exchange(member.news_at_confirm_, news) != news) member.confirms_ = 0;
    request.is_wide = member.confirms_++ % kWideEvery == 1 ? 1 : 0;
  }
  const std::optional<NameMessage> answer = exchange(lock, member, miss, request);
  if (!answer || miss.question != Kind::join) return answer.has_value();

  const NameMessage& consent = *answer;
  member.session_ = session_->number;
  member.has_joined_ = !consent.empty();
  member.changes_at_join_ = directory_changes;
  member.news_at_join_ = news;
  member.membership_ = consent.empty() ? Membership{} : consent.front().as<Membership>().value_or(Membership{});
  member.spare_descriptors = member.membership_.spare_descriptors;
  member.cwd_path_ = consent.empty() ? "" : consent.front().path;
  member.had_cwd_ = false;
  return true;
}

// Meanwhile other guests' lookups go to their deputies.
bool NameCache::connect(Lock& lock, const NameMember& member) {
  no_session_until_ = Clock::now() + kPauseAfterFailure;
  const Endpoint home = *home_;
  lock.unlock();
  FileHello hello{.pid = member.pid_.value, .cipher = best_cipher()};
  fill_random(hello.nonce.data(), hello.nonce.size());
  hello.mac = hello.mac_under(member.token_);
  SessionNonce servers{};
  Fd connection = connect_tcp(home, kAnswerLimit);
  const bool greeted = connection && write_all(connection.get(), &hello, sizeof hello, kAnswerLimit) &&
                       read_exactly(connection.get(), servers.data(), servers.size(), kAnswerLimit);
  lock.lock();
  const Token secret = hello.session_secret(member.token_, servers);
  std::optional<Seals> seals = seals_of(secret, {.cipher = hello.cipher}, false);
  if (!greeted || !seals || session_) return session_ != nullptr;
  set_keepalive(connection.get());
  const auto session = std::make_shared<Session>(
      Session{NameStream(std::move(connection), std::move(*seals), false), secret, ++sessions_});
  if (workers_.try_submit([this, session] { listen(session); })) session_ = session;
  return session_ != nullptr;
}

void NameCache::listen(const std::shared_ptr<Session>& session) {
  constexpr size_t kMostBytes = 64 << 20;  // A new session begins with an empty tree, which bounds its memory.
  constexpr milliseconds kPauseAfterEnd{100};
  for (bool alive = true; alive;) {
    pollfd input{session->stream.fd(), POLLIN, 0};
    poll(&input, 1, -1);
    std::vector<NameMessage> messages;
    alive = session->stream.receive(&messages);
    {
      const std::lock_guard lock(mutex_);
      if (session_ != session) return;
      for (const NameMessage& message : messages) take(*session, message);
      alive = alive && session->bytes_taken <= kMostBytes;
      if (!alive) end_session(*session, session->bytes_taken > 0 ? kPauseAfterEnd : kPauseAfterFailure);
    }
    answered_.notify_all();
  }
}

void NameCache::take(Session& session, const NameMessage& message) {
  constexpr size_t kBytesPerNode = 256;
  ++messages_;
  NameMessage consent;
  for (const NameItem& item : message) {
    if (item.kind == Kind::content && consent.empty()) consent.push_back(item);
    if (item.kind == Kind::joined || item.kind == Kind::confirmed) {
      consent.push_back(item);
    } else if (item.kind != Kind::done) {
      tree_.apply(item);
      session.bytes_taken += kBytesPerNode + 2 * item.path.size() + (item.kind == Kind::content ? 0 : item.data.size());
    } else if (auto asked = session.open_requests.extract(item.as<u64>().value_or(0))) {
      session.true_as_of = std::max(session.true_as_of, asked.mapped().at);
      *asked.mapped().consent = consent;
    }
  }
}

void NameCache::end_session(const Session& session, Clock::duration pause) {
  if (session_.get() != &session) return;
  shutdown(session.stream.fd(), SHUT_RDWR);
  session_.reset();
  tree_.clear();
  no_session_until_ = Clock::now() + pause;
  answered_.notify_all();
}

}  // namespace omig::host
