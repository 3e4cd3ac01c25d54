// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/file_server.h"

#include <poll.h>
#include <sys/eventfd.h>

#include <filesystem>

#include "homed/host/files/content_reader.h"
#include "homed/host/files/view.h"
#include "homed/process/proc.h"
#include "lib/link/keepalive.h"
#include "lib/os/proc.h"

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

FileServer::FileServer(std::string cache_dir)
    : cache_dir_(std::move(cache_dir)), wakeup_(eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)) {}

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
  constexpr std::chrono::seconds kSaveEvery{5};
  WatchedTree tree;
  bool resting = false;
  Clock::time_point saved_at = Clock::now();
  while (take_new_sessions()) {
    if (tree.is_usable()) serve_once(tree, &resting);
    sessions_.remove_if([&](const Session& session) {
      return session.is_broken || !tree.is_usable() || Clock::now() - session.used_at > kIdleLimit;
    });
    if (!sessions_.empty() && Clock::now() - saved_at < kSaveEvery) continue;
    lists_.save();
    saved_at = Clock::now();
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
    answer_hashed(tree, session);
    if ((wait++)->revents == 0) continue;
    std::vector<NameMessage> questions;
    if (!session.stream.flush() || !session.stream.receive(&questions)) session.is_broken = true;
    for (const NameMessage& question : questions)
      if (!question.empty() && !session.is_broken) answer(tree, session, question.front());
  }
}

void FileServer::join(WatchedTree& tree, Session& session, pid_t pid, const Token& token, NameMessage* answer) {
  constexpr size_t kMostMembers = 16'384;
  if (session.members.size() >= kMostMembers)
    std::erase_if(session.members, [](const auto& each) { return token_of_guest(each.first) != each.second.token; });
  session.members.erase(pid);
  std::optional<NameItem> joined = membership_of(pid);
  if (!joined) return;
  answer->push_back(std::move(*joined));
  std::error_code ignored;
  const Member& member = session.members[pid] = {token, std::filesystem::read_symlink(proc_file(pid, "exe"), ignored)};
  if (session.prefetched.insert(member.program).second) lists_.replay(member.program, tree, answer);
}

void FileServer::confirm(WatchedTree& tree, const Member& member, const std::string& directory, bool is_wide,
                         NameMessage* answer) {
  std::set<std::string> directories;
  if (is_wide) directories = lists_.directories_of(member.program);
  directories.insert(directory);
  for (const std::string& each : directories)
    if (tree.confirm(each)) answer->push_back({Kind::confirmed, each});
}

// Returns false if answer_hashed() is going to answer.
bool FileServer::fetch(Session& session, const std::string& path, const NameRequest& request, NameMessage* answer) {
  constexpr size_t kMostAtOnce = 8;
  if (std::optional<NameItem> content = read_content({path, request.wants_bytes != 0}, cache_dir_)) {
    answer->push_back(std::move(*content));
    return true;
  }
  if (session.hashings.size() >= kMostAtOnce) return true;
  std::promise<NameItem> promise;
  Hashing hashing{request.id, promise.get_future()};
  try {
    hashing.thread = std::async(std::launch::async, [this, path, promise = std::move(promise)]() mutable {
      promise.set_value(read_content({.path = path, .may_take_long = true}, cache_dir_).value_or(NameItem()));
      eventfd_write(wakeup_.get(), 1);
    });
  } catch (const std::system_error&) {  // Without a thread the deputy sends the bytes.
    return true;
  }
  session.hashings.push_back(std::move(hashing));
  return false;
}

void FileServer::answer_hashed(WatchedTree& tree, Session& session) {
  session.hashings.remove_if([&](Hashing& hashing) {
    if (hashing.content.wait_for(Clock::duration()) != std::future_status::ready) return false;
    conclude(tree, session, hashing.request, {hashing.content.get()});
    return true;
  });
}

void FileServer::answer(WatchedTree& tree, Session& session, const NameItem& question) {
  const NameRequest request = question.as<NameRequest>().value_or(NameRequest{});
  const std::string& path = question.path;
  NameMessage answer;
  const std::optional<Token> token = token_of_guest(request.pid);
  if (question.kind == Kind::join && token && mac_equal(request.proof, member_proof(*token, session.secret)))
    join(tree, session, request.pid, *token, &answer);
  if (const auto found = session.members.find(request.pid);
      found != session.members.end() && found->second.token == token) {
    const Member& member = found->second;
    session.used_at = Clock::now();
    if (question.kind == Kind::look_up) tree.look_up(path, request.known, &answer);
    if (question.kind == Kind::list) tree.list(path, &answer);
    if (question.kind == Kind::survey) tree.survey(path, &answer);
    if (question.kind == Kind::confirm) confirm(tree, member, path, request.is_wide != 0, &answer);
    if (question.kind == Kind::fetch && tree.note_fetched(path) && !fetch(session, path, request, &answer)) return;
    if (question.kind != Kind::join) lists_.note(member.program, question, answer);
  }
  conclude(tree, session, request.id, std::move(answer));
}

// Changes are taken after the lookup. So the host never has an answer without all changes that were made before it.
void FileServer::conclude(WatchedTree& tree, Session& session, u64 request, NameMessage answer) {
  const NameMessage changes = tree.take_changes();
  broadcast(changes, &session);
  answer.insert(answer.end(), changes.begin(), changes.end());
  answer.push_back(NameItem::of(Kind::done, "", request));
  if (!session.stream.send(answer)) session.is_broken = true;
}

void FileServer::broadcast(const NameMessage& changes, const Session* except) {
  if (changes.empty()) return;
  for (Session& session : sessions_)
    if (&session != except && !session.stream.send(changes)) session.is_broken = true;
}

}  // namespace omig::host
