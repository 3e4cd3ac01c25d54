// SPDX-License-Identifier: Apache-2.0
// The part of the mover that answers hosts' questions about names, and tells them what changes
// (docs/internals/cache.md). It answers only for a process that is away at the host that asks.
#pragma once

#include <list>
#include <mutex>
#include <thread>

#include "homed/host/files/watched_tree.h"
#include "lib/link/file_hello.h"

namespace omig::host {

class FileServer {
 public:
  FileServer();
  FileServer(const FileServer&) = delete;
  FileServer& operator=(const FileServer&) = delete;
  // Ends all sessions, after which their hosts leave lookups to the deputies.
  ~FileServer();

  // Takes a connection whose hello homed has checked. Only the owner's thread may call this.
  void add_session(Fd connection, const SessionNonce& nonce, const Token& secret, wire::Cipher cipher);
  // Waits until all sessions have ended by themselves.
  void await_sessions();

 private:
  using Clock = std::chrono::steady_clock;
  struct Session {
    NameStream stream;
    const Token secret;
    std::map<pid_t, Token> members;
    Clock::time_point used_at = Clock::now();  // This is when it last asked for a member.
    bool is_broken = false;
  };

  void run();
  bool take_new_sessions();
  void serve_once(WatchedTree& tree, bool* resting);
  void answer(WatchedTree& tree, Session& session, const NameItem& question);
  void broadcast(const NameMessage& changes, const Session* except = nullptr);

  const Fd wakeup_;
  std::thread thread_;
  std::list<Session> sessions_;  // Only that thread uses them.

  std::mutex mutex_;  // Protects the following fields.
  std::list<Session> new_sessions_;
  bool is_running_ = false;
  bool is_stopping_ = false;
};

}  // namespace omig::host
