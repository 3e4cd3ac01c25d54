// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/file_server.h"

#include <poll.h>
#include <sys/eventfd.h>

#include "homed/host/files/view.h"
#include "homed/process/proc.h"
#include "lib/link/keepalive.h"

namespace omig::host {
namespace {

using Kind = NameItem::Kind;

// The anchor has the token of the host at which the process is now.
std::optional<Token> token_of_guest(pid_t pid) {
  const std::optional<Anchor> anchor = read_anchor(pid);
  if (!anchor || anchor->where != Where::away) return std::nullopt;
  return std::to_array(anchor->token);
}

}  // namespace

FileServer::FileServer() : wakeup_(eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)) {}

void FileServer::await_sessions() {
  if (thread_.joinable()) thread_.join();
}

FileServer::~FileServer() {
  {
    const std::lock_guard lock(mutex_);
    is_stopping_ = true;
  }
  eventfd_write(wakeup_.get(), 1);
  if (thread_.joinable()) thread_.join();
}

void FileServer::add_session(Fd connection, const SessionNonce& nonce, const Token& secret, wire::Cipher cipher) {
  std::optional<Seals> seals = seals_of(secret, {.cipher = cipher}, true);
  if (!seals || !write_all(connection.get(), nonce.data(), nonce.size())) return;
  set_keepalive(connection.get());
  std::list<Session> one;
  one.push_back({NameStream(std::move(connection), std::move(*seals), true), secret});
  const std::lock_guard lock(mutex_);
  try {
    if (!is_running_) {
      if (thread_.joinable()) thread_.join();
      thread_ = std::thread([this] { run(); });
      is_running_ = true;
    }
  } catch (const std::system_error&) {  // Without a thread the host's guests go uncached.
    return;
  }
  new_sessions_.splice(new_sessions_.end(), one);
  eventfd_write(wakeup_.get(), 1);
}

// Returns false if there are no sessions, and the thread is to end.
bool FileServer::take_new_sessions() {
  const std::lock_guard lock(mutex_);
  sessions_.splice(sessions_.end(), new_sessions_);
  if (is_stopping_) sessions_.clear();
  return is_running_ = !sessions_.empty();
}

// The watches go with the last session.
void FileServer::run() {
  constexpr std::chrono::seconds kIdleLimit{120};
  WatchedTree tree;
  bool resting = false;
  while (take_new_sessions()) {
    if (tree.is_usable()) serve_once(tree, &resting);
    sessions_.remove_if([&](const Session& session) {
      return session.is_broken || !tree.is_usable() || Clock::now() - session.used_at > kIdleLimit;
    });
  }
}

// After changes inotify is left alone for a moment, so that a busy directory does not wake this thread for each write.
void FileServer::serve_once(WatchedTree& tree, bool* resting) {
  constexpr int kRestMs = 2;
  constexpr int kLookEveryMs = 10'000;
  std::vector<pollfd> waits{
      {wakeup_.get(), POLLIN, 0}, {tree.mounts_fd(), POLLPRI, 0}, {*resting ? -1 : tree.inotify_fd(), POLLIN, 0}};
  for (const Session& session : sessions_)
    waits.push_back({session.stream.fd(), static_cast<short>(POLLIN | (session.stream.has_unsent() ? POLLOUT : 0)), 0});
  poll(waits.data(), waits.size(), *resting ? kRestMs : kLookEveryMs);
  if (eventfd_t count = 0; waits[0].revents != 0) eventfd_read(wakeup_.get(), &count);
  if (waits[1].revents != 0) tree.note_mounts_changed();
  *resting = waits[2].revents != 0;
  if (*resting || waits[1].revents != 0) broadcast(tree.take_changes());
  auto wait = waits.begin() + 3;
  for (Session& session : sessions_) {
    if ((wait++)->revents == 0) continue;
    std::vector<NameMessage> questions;
    if (!session.stream.flush() || !session.stream.receive(&questions)) session.is_broken = true;
    for (const NameMessage& question : questions)
      if (!question.empty() && !session.is_broken) answer(tree, session, question.front());
  }
}

// Changes are taken after the lookup. So the host never has an answer without all changes that were made before it.
void FileServer::answer(WatchedTree& tree, Session& session, const NameItem& question) {
  constexpr size_t kMostMembers = 16'384;
  const NameRequest request = question.as<NameRequest>().value_or(NameRequest{});
  NameMessage answer;
  const std::optional<Token> token = token_of_guest(request.pid);
  if (question.kind == Kind::join && token && mac_equal(request.proof, member_proof(*token, session.secret))) {
    if (session.members.size() >= kMostMembers)
      std::erase_if(session.members, [](const auto& member) { return token_of_guest(member.first) != member.second; });
    session.members.erase(request.pid);
    if (std::optional<NameItem> joined = membership_of(request.pid)) {
      session.members[request.pid] = *token;
      answer.push_back(std::move(*joined));
    }
  }
  if (const auto member = session.members.find(request.pid);
      member != session.members.end() && member->second == token) {
    session.used_at = Clock::now();
    if (question.kind == Kind::look_up) tree.look_up(question.path, request.known, &answer);
    if (question.kind == Kind::list) tree.list(question.path, &answer);
    if (question.kind == Kind::survey) tree.survey(question.path, &answer);
    if (question.kind == Kind::confirm && tree.confirm(question.path)) answer.push_back({Kind::confirmed});
  }
  const NameMessage changes = tree.take_changes();
  broadcast(changes, &session);
  answer.insert(answer.end(), changes.begin(), changes.end());
  answer.push_back(NameItem::of(Kind::done, "", request.id));
  if (!session.stream.send(answer)) session.is_broken = true;
}

void FileServer::broadcast(const NameMessage& changes, const Session* except) {
  if (changes.empty()) return;
  for (Session& session : sessions_)
    if (&session != except && !session.stream.send(changes)) session.is_broken = true;
}

}  // namespace omig::host
