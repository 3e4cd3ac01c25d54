// SPDX-License-Identifier: Apache-2.0
#include "homed/host/fileserver/file_server.h"

#include <poll.h>
#include <sys/eventfd.h>
#include <sys/signalfd.h>

#include "homed/host/fileserver/confinement.h"
#include "homed/host/fileserver/content_reader.h"
#include "homed/host/fileserver/direct_source.h"
#include "homed/host/fileserver/view.h"
#include "homed/process/proc.h"
#include "lib/link/keepalive.h"
#include "lib/link/tcp_window.h"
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

bool is_small_directory(const NameItem& item) {
  const auto found = item.kind == Kind::present ? item.as<NameAttributes>() : std::nullopt;
  return found && S_ISDIR(found->status.stx_mode) && found->status.stx_size <= 2 * kPageSize;
}

Fd listen_for_sync_signals() {
  sigset_t signals;
  sigemptyset(&signals);
  sigaddset(&signals, kSyncSignal);
  pthread_sigmask(SIG_BLOCK, &signals, nullptr);
  return Fd(signalfd(-1, &signals, SFD_NONBLOCK | SFD_CLOEXEC));
}

}  // namespace

FileServer::FileServer(std::string cache_dir, std::string state_dir)
    : cache_dir_(std::move(cache_dir)),
      state_dir_(std::move(state_dir)),
      wakeup_(eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)) {}

void FileServer::Session::forget_departed_members() {
  std::erase_if(members, [](const auto& each) { return token_of_guest(each.first) != each.second.token; });
}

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

void FileServer::add_session(Fd connection, const SessionNonce& nonce, const Token& secret, wire::Cipher cipher,
                             const DigestMethod& digests) {
  std::optional<Seals> seals = seals_of(secret, {.cipher = cipher}, true);
  if (!seals || !write_all(connection.get(), nonce.data(), nonce.size())) return;
  set_keepalive(connection.get());
  widen_send_buffer_if_far(connection.get());
  i32 key = 0;
  fill_random(&key, sizeof key);
  std::list<Session> one;
  one.push_back({NameStream(std::move(connection), std::move(*seals), true), secret, key, digests});
  const std::lock_guard lock(mutex_);
  // While the thread hangs in a file system whose server is down, hosts had better not wait for it.
  constexpr std::chrono::seconds kHungAfter{3};
  if (!new_sessions_.empty() && Clock::now() - new_sessions_.front().used_at > kHungAfter) return;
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
  const Fd signals = listen_for_sync_signals();
  bool resting = false;
  Clock::time_point saved_at = Clock::now();
  while (take_new_sessions()) {
    if (tree.is_usable()) serve_once(tree, signals.get(), &resting);
    sessions_.remove_if([&](const Session& session) {
      return session.is_broken || !tree.is_usable() || Clock::now() - session.used_at > kIdleLimit;
    });
    if (!sessions_.empty() && Clock::now() - saved_at < kSaveEvery) continue;
    lists_.save();
    tree.sweep();
    broadcast(tree.take_changes());
    saved_at = Clock::now();
  }
}

// After changes inotify is left alone for a moment, so that a busy directory does not wake this thread for each write.
void FileServer::serve_once(WatchedTree& tree, int signals, bool* resting) {
  const int rest_ms = has_guests() ? 8 : 24;
  constexpr int kLookEveryMs = 10'000;
  std::vector<pollfd> waits{{wakeup_.get(), POLLIN, 0},
                            {tree.mounts_fd(), POLLPRI, 0},
                            {*resting ? -1 : tree.inotify_fd(), POLLIN, 0},
                            {signals, POLLIN, 0}};
  for (const Session& session : sessions_) {
    const bool has_more = session.stream.unsent_bytes() > 0 || !session.requests.empty();
    waits.push_back({session.stream.fd(), static_cast<short>(has_more ? POLLOUT : POLLIN), 0});
  }
  poll(waits.data(), waits.size(), logs_.has_records() ? 0 : *resting ? rest_ms : kLookEveryMs);
  if (eventfd_t count = 0; waits[0].revents != 0) eventfd_read(wakeup_.get(), &count);
  if (waits[1].revents != 0) tree.note_mounts_changed();
  *resting = waits[2].revents != 0;
  if (*resting) take_events(tree);
  if (waits[1].revents != 0) broadcast(tree.take_changes());
  if (waits[3].revents != 0) answer_signals(tree, signals);
  auto wait = waits.begin() + 4;
  for (Session& session : sessions_) {
    answer_jobs(tree, session);
    if ((wait++)->revents != 0) serve_session(tree, session);
  }
  work_ahead(tree);
}

// Looking for a writer costs several times as much as the open that has called for it, so without guests that waits
// until the next one joins. Even the events are worth only about as much as describing the tree again would cost: a
// pool's parent imports at home what its workers are about to need.
void FileServer::take_events(WatchedTree& tree) {
  constexpr u64 kLeastOpens = 512, kMostOpens = 8'192;
  if (!has_guests()) {
    idle_opens_ += tree.read_events();
    if (idle_opens_ < std::clamp<u64>(2 * tree.size(), kLeastOpens, kMostOpens)) return;
    tree.drop_opened_directories();
  }
  broadcast(tree.take_changes());
}

// A session gets one urgent answer in each turn, so that a stream to one host does not hold up the others.
void FileServer::serve_session(WatchedTree& tree, Session& session) {
  std::vector<NameMessage> requests;
  if (!session.stream.flush() || (session.requests.has_room() && !session.stream.receive(&requests)))
    session.is_broken = true;
  for (NameMessage& request : requests) session.requests.push(std::move(request));
  if (!session.can_answer()) return;
  if (const auto request = session.requests.pop_urgent()) answer(tree, session, *request);
}

// Nobody waits for this work yet, so a turn has little of it. But each host must hear something every few turns, or it
// would take the server to be hung.
void FileServer::work_ahead(WatchedTree& tree) {
  constexpr size_t kTurnsForAll = 4;
  if (turns_++ % kTurnsForAll == 0) logs_.enter_some(tree, lists_);
  for (size_t tried = 0, answered = 0; tried < sessions_.size() && answered * kTurnsForAll < sessions_.size();
       ++tried) {
    sessions_.splice(sessions_.end(), sessions_, sessions_.begin());
    Session& session = sessions_.back();
    const std::optional<NameMessage> request = session.can_answer() ? session.requests.pop_prefetch() : std::nullopt;
    if (!request) continue;
    answer(tree, session, *request);
    ++answered;
  }
}

// Signals that come together count as one. The hosts of the others then ask.
void FileServer::answer_signals(WatchedTree& tree, int signals) {
  signalfd_siginfo signal{};
  if (read(signals, &signal, sizeof signal) <= 0) return;
  const auto session = std::ranges::find(sessions_, static_cast<i32>(signal.ssi_pid), &Session::key);
  if (session != sessions_.end()) conclude(tree, *session, Kind::synced, signal.ssi_ptr);
}

void FileServer::join(WatchedTree& tree, Session& session, const NameRequest& request, const Token& token,
                      NameMessage* answer) {
  constexpr size_t kMostMembers = 16'384, kMostArgumentBytes = 512 << 10;
  const pid_t pid = request.pid;
  if (session.members.size() >= kMostMembers) session.forget_departed_members();
  const auto before = session.members.extract(pid);
  *answer = describe_process(request, {.server_pid = getpid(), .server_tid = gettid(), .session_key = session.key});
  if (answer->front().kind != Kind::joined) return;
  const bool is_confined = answer->front().as<Membership>().value_or(Membership()).is_confined != 0;
  const Member& member = session.members[pid] = {token, link_target(proc_file(pid, "exe")), is_confined};
  const bool is_new = !before || before.mapped().token != token;
  const std::string words = is_new ? read_file(proc_file(pid, "cmdline"), kMostArgumentBytes) : "";
  const bool has_many = std::cmp_greater(std::ranges::count(words, '\0'), kMostLikelyInputs);
  answer->push_back({Kind::program, member.program, has_many ? words : ""});
  tree.look_up(std::string(answer->front().path), 0, answer);
  if (is_on_other_mount(pid, answer->back())) answer->front().path.clear();
  if (!is_new) return;
  const std::string cwd = answer->front().path;
  if (is_small_directory(answer->back())) tree.list(cwd, answer);
  for (const std::string& path : likely_inputs(*answer, words)) {
    tree.look_up(path, std::count(path.begin(), std::ranges::mismatch(path, cwd + '/').in1, '/'), answer);
    if (tree.stable_file(path)) answer->push_back({Kind::hint, path});
    if (is_small_directory(answer->back()) && path.starts_with(cwd)) tree.list(path, answer);
  }
}

// A guest that misses little has no use for the logs, and one that goes on missing has evidently none either.
void FileServer::note_miss(WatchedTree& tree, pid_t pid, Member& member) {
  constexpr u64 kEvery = 4, kMostMisses = 256;
  const u64 misses = ++member.misses;
  if (misses % (misses < kMostMisses ? kEvery : kMostMisses) != 0) return;
  logs_.read_relatives_of(pid, member.program);
  logs_.enter_some(tree, lists_);
}

// Returns true if answer_jobs() is going to answer.
bool FileServer::start_job(Session& session, u64 request, const std::string& path, const NameAttributes& file,
                           std::function<NameMessage()> work) {
  constexpr size_t kMostAtOnce = 8;
  if (session.jobs.size() >= kMostAtOnce) return false;
  std::promise<NameMessage> promise;
  Job job{request, path, file, promise.get_future()};
  try {
    job.thread = std::async(std::launch::async, [this, work = std::move(work), promise = std::move(promise)]() mutable {
      promise.set_value(work());
      eventfd_write(wakeup_.get(), 1);
    });
  } catch (const std::system_error&) {  // Without a thread the host asks for the bytes.
    return false;
  }
  session.jobs.push_back(std::move(job));
  return true;
}

void FileServer::answer_jobs(WatchedTree& tree, Session& session) {
  session.jobs.remove_if([&](Job& job) {
    if (job.content.wait_for(Clock::duration()) != std::future_status::ready) return false;
    const bool holds = is_unchanged(AT_FDCWD, job.path, job.file);
    conclude(tree, session, Kind::done, job.request, holds ? job.content.get() : NameMessage());
    return true;
  });
}

void FileServer::answer(WatchedTree& tree, Session& session, const NameMessage& questions) {
  const NameRequest request = questions.front().as<NameRequest>().value_or(NameRequest{});
  const bool joins = request.join != NameRequest::Join::no && request.join != NameRequest::Join::all_left;
  if (request.join != NameRequest::Join::no) {
    session.has_guests = joins;
    idle_opens_ = 0;
  }
  if (questions.front().kind != Kind::request || questions.size() > kMostQuestions + 1)
    return conclude(tree, session, Kind::done, request.id);
  if (questions.back().kind == Kind::accessed) {  // The guest may be gone by now.
    lists_.take_report(session.lists_sent, questions.back());
    return conclude(tree, session, Kind::done, request.id);
  }
  if (joins || questions.size() > 1) broadcast(tree.take_changes());  // Older changes would otherwise undo the answer.
  NameMessage answer;
  const std::optional<Token> token = token_of_guest(request.pid);
  if (joins && token && mac_equal(request.proof, member_proof(*token, session.secret)))
    join(tree, session, request, *token, &answer);
  const auto member = session.members.find(request.pid);
  if (member == session.members.end() || member->second.token != token)
    return conclude(tree, session, Kind::done, request.id, std::move(answer));
  session.used_at = Clock::now();
  const bool is_confined = member->second.is_confined;
  const auto readable_file = [&](const std::string& path) {
    const std::optional<NameAttributes> file = tree.stable_file(path);
    return file && (!is_confined || has_open_for_reading(request.pid, *file)) ? file : std::nullopt;
  };
  bool has_missed = false;
  for (const NameItem& question : std::span(questions).subspan(1)) {
    const Kind kind = question.kind;
    // The lookup for an open has stopped at a link, which the host would ask for next.
    const bool is_behind_link = kind == Kind::fetch && !answer.empty() && answer.back().is_link();
    const std::string path =
        is_behind_link && tree.resolve(question.path, &answer) ? answer.back().path : question.path;
    const bool is_guess = request.purpose != NameRequest::Purpose::other;
    const auto reach = is_guess ? WatchedTree::Reach::known_servers : WatchedTree::Reach::all;
    has_missed |= kind == Kind::look_up && !is_guess;
    if (kind == Kind::look_up) tree.look_up(path, question.as<u32>().value_or(0), &answer, reach);
    if (kind == Kind::confirm) tree.confirm(question.data, &answer);
    if (kind == Kind::list) tree.list(path, &answer);
    if (kind == Kind::survey && !is_confined) tree.survey(path, question.as<u32>().value_or(UINT32_MAX), &answer);
    if (const auto file = kind == Kind::fetch ? readable_file(path) : std::nullopt) {
      const Fetch fetch = question.as<Fetch>().value_or(Fetch());
      tree.note_fetch(path, std::min<u64>(file->status.stx_size, fetch.blocks * kBlockBytes));
      const FileCatalogue hashes(cache_dir_, session.digests);
      const auto hash = [path, file, hashes] { return read_content(path, *file, {.prefers_hash = 1}, hashes); };
      if (fetch.blocks > 0)
        std::ranges::move(read_content(path, *file, fetch, hashes), std::back_inserter(answer));
      else if (questions.size() == 2 && start_job(session, request.id, path, *file, hash))
        return;
    }
    if (const auto file = kind == Kind::locate && questions.size() == 2 ? readable_file(path) : std::nullopt) {
      const auto locate = [this, question, file, in_mfs = tree.path_in_mfs(question.path)] {
        return NameMessage{locate_source(question, *file, in_mfs, state_dir_)};
      };
      if (start_job(session, request.id, path, *file, locate)) return;
    }
  }
  if (is_confined) {
    withhold_listings(&answer);
  } else {
    if (has_missed) note_miss(tree, request.pid, member->second);
    lists_.pass_on(session.lists_sent, member->second.program, &answer);
  }
  conclude(tree, session, Kind::done, request.id, std::move(answer));
}

// Changes are taken after the lookup. So the host never has an answer without all changes that were made before it.
void FileServer::conclude(WatchedTree& tree, Session& session, Kind end, u64 number, NameMessage answer) {
  if (tree.has_shared_names() && std::ranges::any_of(answer, shows_recent_change)) answer.push_back({Kind::recent});
  const NameMessage changes = tree.take_changes();
  broadcast(changes, &session);
  answer.insert(answer.end(), changes.begin(), changes.end());
  answer.push_back(NameItem::of(end, "", number));
  if (!session.stream.send(answer)) session.is_broken = true;
}

void FileServer::broadcast(const NameMessage& changes, const Session* except) {
  if (changes.empty()) return;
  for (Session& session : sessions_)
    if (&session != except && !session.stream.send(changes)) session.is_broken = true;
}

}  // namespace omig::host
