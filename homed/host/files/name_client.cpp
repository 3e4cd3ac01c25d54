// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/name_client.h"

namespace omig::host {

// The working directory is an inode, which keeps its path only until somebody renames a directory above it.
Walk NameClient::look_up(const Lookup& lookup, bool may_block) {
  using Outcome = Walk::Outcome;
  constexpr int kMostWaits = 16;  // Each symbolic link takes one.
  constexpr int kSyncedReplies = 12;
  if (is_excluded() || (is_confined_ && lookup.need == Need::listing)) return {};
  const bool is_from_cwd = !lookup.start && !lookup.path.starts_with('/');
  NameCache::Lock lock = cache_->lock();
  bool has_caught_up = false;
  const u64 since = std::max(news_.latest(), cache_->expire_confirmations());
  for (int questions = 0; questions < kMostWaits; ++questions) {
    if (cache_->is_silent()) return {};
    if (!is_member()) return {cache_->session() != 0 || cache_->may_connect() ? Outcome::miss : Outcome::at_home};
    if (!refusal_.empty() || (is_from_cwd && (!cwd_ || !cwd_change_.expired()))) return {};
    if (is_from_cwd && cwd_->is_in_doubt()) return {Outcome::miss};
    std::vector<NodePtr> shared;
    const NameRef start = is_from_cwd ? cwd_->node : lookup.start.value_or(NameRef());
    Walk walk = cache_->tree().walk(start, lookup.path, lookup.follows, lookup.need, &shared);
    if (walk.outcome == Outcome::stale && is_from_cwd) return {Outcome::miss};
    if (walk.outcome == Outcome::stale || walk.outcome == Outcome::at_home) return walk;
    syncs_left_ = kSyncedReplies;
    const bool is_confirmed = confirmations_.cover(shared, since);
    if (!is_confirmed && walk.outcome == Outcome::found && !walk.is_stable()) return {};  // It would only wait twice.
    const bool asks = walk.outcome == Outcome::miss || !is_confirmed;
    if (is_inherited_ && (asks || (lookup.need == Need::content && walk.node))) return {Outcome::miss};
    if (!asks && (has_caught_up || cache_->covers(pid_, news_))) {
      const bool is_use = !lookup.path.empty() || lookup.need == Need::listing;
      const bool renews = is_use && lookup.need >= Need::listing && prefetcher_.is_renewal_due();
      if (renews && !may_block) return {Outcome::miss};
      if (!lookup.path.empty() || walk.node->is_directory()) news_.note_seen(cache_->messages());
      if (!lookup.path.empty()) ++(questions == 0 ? host_counters.cache_hits : host_counters.cache_misses);
      if (is_use) prefetcher_.note_use(walk, lookup.need);
      if (renews) prefetcher_.renew(lock);
      return walk;
    }
    if (!may_block) return {Outcome::miss};
    const NameMessage first = is_confirmed ? NameMessage() : NameMessage{confirmations_.question(shared, since)};
    asks ? ask(lock, walk, lookup.need, first) : cache_->catch_up(lock, pid_, news_);
    has_caught_up |= !asks;
  }
  return {};
}

std::string NameClient::plain_entries(const NameNode& directory) {
  constexpr size_t kMostEntries = 512;
  const NameCache::Lock lock = cache_->lock();
  news_.note_seen(cache_->messages());
  std::string entries;
  if (directory.children.size() > kMostEntries) return entries;
  for (const auto& [name, child] : directory.children)
    if (child->is_stable_file() && child->attributes.is_shared == 0 && name.size() <= UINT8_MAX)
      entries.append(1, static_cast<char>(name.size())).append(name);
  return entries;
}

// A small file comes with its name.
void NameClient::ask(NameCache::Lock& lock, const Walk& miss, Need need, NameMessage questions) {
  if (miss.outcome != Walk::Outcome::miss)
    return cache_->await(lock, cache_->ask({.pid = pid_.value}, std::move(questions)), WaitReason::invalidations);
  if (const u64 request = prefetcher_.request_for(miss)) return cache_->await(lock, request, WaitReason::name);
  questions.push_back(miss.question);
  if (is_confined_)  // The server would answer no guess.
    return cache_->await(lock, cache_->ask({.pid = pid_.value}, std::move(questions)), WaitReason::name);
  if (prefetcher_.expects_open(miss, need)) {
    const bool is_shared = miss.node && miss.node->attributes.is_shared != 0;
    lock.unlock();
    questions.push_back(first_fetch(miss.question.path, !is_shared));
    lock.lock();
  }
  cache_->await(lock, prefetcher_.ask_with(lock, miss, std::move(questions), news_.latest()), WaitReason::name);
}

bool NameClient::may_join() const {
  if (is_excluded()) return false;
  const NameCache::Lock lock = cache_->lock();
  return !cache_->is_silent() && (is_member() ? refusal_.empty() : cache_->session() != 0 || cache_->may_connect());
}

std::optional<Membership> NameClient::membership() const {
  if (is_excluded()) return std::nullopt;
  const NameCache::Lock lock = cache_->lock();
  return session_ != 0 && refusal_.empty() ? std::optional(membership_) : std::nullopt;
}

void NameClient::lower_size_limit(u64 bytes) {
  if (cache_ == nullptr) return;
  const NameCache::Lock lock = cache_->lock();
  membership_.size_limit = std::min(membership_.size_limit, bytes);
}

NameMessage NameClient::join(NameRequest::Join mode) {
  NameCache::Lock lock = cache_->lock();
  const u64 cwd_changes = cwd_changes_;
  const std::optional<NameMessage> items = cache_->join(lock, {.pid = pid_.value, .join = mode}, token_);
  if (!items) return {};
  session_ = cache_->session();
  is_inherited_ = false;
  if (items->empty() || items->front().kind != NameItem::Kind::joined) {
    refusal_ = items->empty() ? "its home has another release of omig" : items->front().data.substr(0, 100);
    return {};
  }
  refusal_.clear();
  syncs_left_ = 4;
  membership_ = items->front().as<Membership>().value_or(Membership());
  if (membership_.is_confined != 0) confine();
  const Walk cwd = cache_->tree().walk({}, items->front().path, false, Need::nothing);
  const bool is_it = cwd.attributes.status.stx_ino == membership_.cwd_inode &&
                     device_of(cwd.attributes.status) == membership_.cwd_device;
  if (cwd_changes == cwd_changes_)
    cwd_ = cwd.is_stable() && is_it ? std::optional(WorkingDirectory{cwd.node}) : std::nullopt;
  prefetcher_.on_join(lock, *items);
  return *items;
}

void NameClient::inherit(const NameClient& parent) {
  exclusion_ = parent.exclusion_.load();
  is_confined_ = parent.is_confined_.load();
  if (cache_ == nullptr) return;
  const NameCache::Lock lock = cache_->lock();
  std::tie(session_, refusal_, membership_, cwd_) =
      std::tie(parent.session_, parent.refusal_, parent.membership_, parent.cwd_);
  syncs_left_ = parent.syncs_left_.load();
  prefetcher_.inherit(parent.prefetcher_);
  is_inherited_ = true;
}

std::string NameClient::why_off() const {
  if (is_excluded())
    return cache_ == nullptr ? "the setting \"cache\" is off at its home or on its node" : exclusion_.load();
  const NameCache::Lock lock = cache_->lock();
  return cache_->is_silent() || (cache_->session() == 0 && !cache_->may_connect())
             ? "home's file server does not answer for it"
             : refusal_;
}

std::shared_ptr<void> NameClient::begin_cwd_change() {
  const NameCache::Lock lock = cache_->lock();
  std::shared_ptr<void> change = cwd_change_.lock();
  if (!change) cwd_change_ = change = std::make_shared<char>();
  return change;
}

void NameClient::note_new_cwd(WorkingDirectory directory) {
  const NameCache::Lock lock = cache_->lock();
  ++cwd_changes_;
  cwd_ = std::move(directory);
}

// Landlock may forbid the signal.
std::optional<SyncCall> NameClient::sync_call() {
  if (syncs_left_ <= 0 || is_excluded() || is_confined_) return std::nullopt;
  --syncs_left_;
  const NameCache::Lock lock = cache_->lock();
  if (!is_member() || !refusal_.empty()) return std::nullopt;
  SyncCall call{next_tick(), membership_.server_pid, membership_.server_tid};
  call.info.si_code = SI_QUEUE;
  call.info.si_pid = membership_.session_key;
  call.info.si_ptr = reinterpret_cast<void*>(call.ticket);
  return call;
}

}  // namespace omig::host
