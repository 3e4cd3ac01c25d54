// SPDX-License-Identifier: Apache-2.0
// The part of the mover that answers hosts' questions about names, and tells them what changes
// (docs/internals/cache.md). It answers only for a process that is away at the host that asks.
#pragma once

#include <future>
#include <list>
#include <mutex>
#include <thread>

#include "homed/host/fileserver/access_logs.h"
#include "homed/host/fileserver/name_stream.h"
#include "homed/host/fileserver/prefetch_lists.h"
#include "homed/host/fileserver/request_queue.h"
#include "homed/host/fileserver/watched_tree.h"
#include "lib/link/file_hello.h"

namespace omig::host {

class FileServer {
 public:
  // Hashes and prefetch lists are remembered in `cache_dir`. `state_dir` is homed's.
  FileServer(std::string cache_dir, std::string state_dir);
  FileServer(const FileServer&) = delete;
  FileServer& operator=(const FileServer&) = delete;
  // Ends all sessions, after which their hosts leave lookups to the deputies.
  ~FileServer();

  // Takes a connection whose hello homed has checked. Only the owner's thread may call this.
  void add_session(Fd connection, const SessionNonce& nonce, const Token& secret, wire::Cipher cipher,
                   const DigestMethod& digests);
  // Waits until all sessions have ended by themselves.
  void await_sessions();

 private:
  using Clock = std::chrono::steady_clock;
  struct Member {
    Token token;
    std::string program;
    bool is_confined = false;
    u64 misses = 0;
  };
  // A large file that another thread is hashing or locating.
  struct Job {
    u64 request = 0;
    std::string path;
    NameAttributes file;
    std::future<NameMessage> content;
    std::future<void> thread;
  };
  struct Session {
    NameStream stream;
    const Token secret;
    const i32 key;
    const DigestMethod digests;
    RequestQueue requests;  // They wait while the connection is full.
    std::map<pid_t, Member> members;
    PrefetchLists::Positions lists_sent;
    std::list<Job> jobs;
    Clock::time_point used_at = Clock::now();  // This is when it last asked for a member.
    bool is_broken = false;
    bool has_guests = true;

    bool can_answer() const { return !is_broken && stream.unsent_bytes() == 0; }
    void forget_departed_members();
  };

  void run();
  bool take_new_sessions();
  void serve_once(WatchedTree& tree, int signals, bool* resting);
  bool has_guests() const { return std::ranges::any_of(sessions_, &Session::has_guests); }
  void take_events(WatchedTree& tree);
  void serve_session(WatchedTree& tree, Session& session);
  void work_ahead(WatchedTree& tree);
  void answer_signals(WatchedTree& tree, int signals);
  void answer(WatchedTree& tree, Session& session, const NameMessage& questions);
  void join(WatchedTree& tree, Session& session, const NameRequest& request, const Token& token, NameMessage* answer);
  void note_miss(WatchedTree& tree, pid_t pid, Member& member);
  bool start_job(Session& session, u64 request, const std::string& path, const NameAttributes& file,
                 std::function<NameMessage()> work);
  void answer_jobs(WatchedTree& tree, Session& session);
  void conclude(WatchedTree& tree, Session& session, NameItem::Kind end, u64 number, NameMessage answer = {});
  void broadcast(const NameMessage& changes, const Session* except = nullptr);

  const std::string cache_dir_, state_dir_;
  const Fd wakeup_;
  std::thread thread_;
  // Only that thread uses these.
  std::list<Session> sessions_;
  PrefetchLists lists_{cache_dir_};
  AccessLogs logs_;
  size_t turns_ = 0;
  u64 idle_opens_ = 0;  // Watched files have been opened so often since the last guest left.

  std::mutex mutex_;  // Protects the following fields.
  std::list<Session> new_sessions_;
  bool is_running_ = false;
  bool is_stopping_ = false;
};

}  // namespace omig::host
