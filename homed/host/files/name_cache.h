// SPDX-License-Identifier: Apache-2.0
// The tree that all guests of a host share, and the session with the file server that keeps it true
// (docs/internals/cache.md). Any thread may use this class.
#pragma once

#include <condition_variable>

#include "homed/host/files/contended_directories.h"
#include "homed/host/files/name_tree.h"
#include "homed/host/files/news.h"
#include "homed/host/fileserver/access_list.h"
#include "homed/host/fileserver/name_stream.h"
#include "homed/host/net/counters.h"
#include "lib/os/worker_pool.h"

namespace omig::host {

class NameCache {
 public:
  using Lock = std::unique_lock<std::mutex>;
  using Clock = std::chrono::steady_clock;

  struct Program {
    std::string path;
    AccessList accessed;
    NameMessage unreported;  // Guests here have added these entries, and home has yet to hear of them.
  };

  explicit NameCache(WorkerPool& workers) : workers_(workers) {}

  WorkerPool& workers() { return workers_; }
  ContendedDirectories& contended() { return contended_; }
  void set_home(const Endpoint& home);
  // The server has less to do while there is no guest.
  void add_guest() { ++guests_; }
  void remove_guest();
  // The names that are granted in this area are revoked by any invalidation.
  void attach(const std::shared_ptr<Delegation>& delegation);
  // This counts the server's messages that may tell of a change at home.
  u64 messages() const { return messages_; }
  // This changes whenever an answer that the tree has given may no longer hold.
  u64 invalidations() const { return invalidations_; }

  // The other methods need this lock, and so does the tree.
  Lock lock() { return Lock(mutex_); }
  NameTree& tree() { return tree_; }
  const std::shared_ptr<Program>& program(const std::string& path);
  // Returns the number of the session, or 0 if there is none.
  u64 session() const { return stream_ ? sessions_ : 0; }
  bool may_connect() const { return home_ && Clock::now() >= no_session_until_; }
  Clock::duration round_trip() const { return round_trip_; }
  // Returns how much has to be asked for ahead to keep the link full, and to find out whether it holds more.
  u64 bytes_to_fill_link(u64 least) const;

  // Connects if need be. Returns what the server says about the guest, or nothing if it does not answer.
  std::optional<NameMessage> join(Lock& lock, NameRequest request, const Token& token);
  // Returns the request's id without waiting.
  u64 ask(NameRequest request, NameMessage questions);
  bool is_open(u64 request) const { return open_.contains(request); }
  // Returns true while the server has owed an answer for too long. The tree must not be used then, but it is kept,
  // because home's disk may only be slow.
  bool is_silent() const;
  // It gives up if the server is silent, which may have to read so many bytes first.
  void await(Lock& lock, u64 request, WaitReason reason, u64 bytes = 0);
  // The same. Returns those items of the answer that are not for the tree.
  NameMessage await_personal(Lock& lock, u64 request, WaitReason reason, u64 bytes = 0);
  // Returns true if the tree has all changes of which the guest may have learned.
  bool covers(HomeTid pid, News& news);
  void catch_up(Lock& lock, HomeTid pid, News& news);
  // Returns the tick before which confirmations have expired for all guests.
  u64 expire_confirmations();

 private:
  struct Asked {
    Clock::time_point at;
    bool is_prefetch = false;  // No guest has waited for it yet.
    NameMessage* personal = nullptr;
  };

  void connect(Lock& lock, i32 pid, const Token& token);
  void listen(const std::shared_ptr<NameStream>& stream);
  void take(NameMessage& message);
  void note_invalidation();
  void end_session(Clock::duration pause);

  WorkerPool& workers_;
  ContendedDirectories contended_;
  std::atomic<u64> messages_ = 0, invalidations_ = 0, guests_ = 0;
  std::mutex mutex_;  // Protects the following fields, and the sending half of the stream.
  std::condition_variable answered_;
  std::optional<Endpoint> home_;
  std::shared_ptr<NameStream> stream_;
  Token secret_{};
  u64 sessions_ = 0;
  bool is_connecting_ = false;
  Clock::time_point no_session_until_, heard_at_;
  Clock::duration round_trip_{};
  std::map<u64, Asked> open_;
  u64 true_as_of_ = 0;     // The tree has all changes from before this tick.
  std::set<u64> tickets_;  // The server has answered the sync signals with these.
  u64 expired_before_ = 0;
  Clock::time_point next_expiry_;
  size_t bytes_taken_ = 0;
  NameTree tree_;
  std::vector<std::weak_ptr<Delegation>> delegations_;
  std::map<std::string, std::shared_ptr<Program>> programs_;
};

}  // namespace omig::host
