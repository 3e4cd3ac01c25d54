// SPDX-License-Identifier: Apache-2.0
// The names of home that all guests of a host share, and the session with the file server that keeps them true
// (docs/internals/cache.md). Without a session every lookup is left to the deputy. Any thread may use this class.
#pragma once

#include <condition_variable>
#include <mutex>

#include "homed/host/files/name_tree.h"
#include "homed/host/files/news.h"
#include "lib/os/worker_pool.h"

namespace omig::host {

// One guest as a user of the cache.
class NameMember {
 public:
  NameMember(HomeTid pid, const Token& token, std::shared_ptr<News> news)
      : news(std::move(news)), pid_(pid), token_(token) {}

  const std::shared_ptr<News> news;
  std::atomic<bool> is_excluded = false;  // Its view is not the server's any more.
  std::atomic<u64> directory_changes = 0;
  std::atomic<u64> questions = 0;  // It has waited for so many answers that are not counted yet.
  // An open fails with EMFILE before it looks at its path, so ENOENT is answered only while this is positive.
  std::atomic<i64> spare_descriptors = 0;

 private:
  friend class NameCache;
  const HomeTid pid_;
  const Token token_;
  // The cache's mutex protects the following fields.
  u64 session_ = 0;  // It has asked to join this one.
  bool has_joined_ = false;
  u64 changes_at_join_ = 0, news_at_join_ = 0;
  u64 news_at_confirm_ = 0;
  u32 confirms_ = 0;  // It has asked for so many since that news.
  Membership membership_;
  std::string cwd_path_;  // It is emptied once it has been looked up.
  NameRef cwd_;
  bool had_cwd_ = false;
};

struct Lookup {
  std::optional<NameRef> start;  // Without it, a relative path starts at the working directory.
  std::string_view path;
  bool follows = true;
  Need need = Need::nothing;
  // The deputy is going to open what is found, so that result is only a hint and may be out of date.
  bool is_for_open = false;
  // The guest has a free descriptor, and the host can open the file without the deputy. If the file allows that too,
  // the result is up to date and says so.
  bool may_defer = false;
};

class NameCache {
 public:
  explicit NameCache(WorkerPool& workers) : workers_(workers) {}

  void set_home(const Endpoint& home);
  // The outcome is `miss` only without `may_block`, and means that the server has to be waited for.
  Walk look_up(NameMember& member, const Lookup& lookup, bool may_block);
  // Waits for the server's `content` item for a file that a lookup has found.
  std::optional<NameItem> fetch(NameMember& member, const Walk& file, bool wants_bytes);
  // This counts the server's messages, each of which may tell of a change at home.
  u64 messages() const { return messages_; }

 private:
  using Clock = News::Clock;
  using Lock = std::unique_lock<std::mutex>;
  struct Session;

  Walk look_up_here(NameMember& member, const Lookup& lookup);
  Walk find_cwd(NameMember& member);
  bool ask(Lock& lock, NameMember& member, const Walk& miss);
  std::optional<NameMessage> exchange(Lock& lock, NameMember& member, const Walk& miss, NameRequest request);
  bool connect(Lock& lock, const NameMember& member);
  void listen(const std::shared_ptr<Session>& session);
  void take(Session& session, const NameMessage& message);
  void end_session(const Session& session, Clock::duration pause);

  WorkerPool& workers_;
  std::atomic<u64> messages_ = 0;
  std::mutex mutex_;  // Protects the following fields, and all of a session but what it receives.
  std::condition_variable answered_;
  std::optional<Endpoint> home_;
  std::shared_ptr<Session> session_;
  u64 sessions_ = 0;
  Clock::time_point no_session_until_;
  NameTree tree_;
};

}  // namespace omig::host
