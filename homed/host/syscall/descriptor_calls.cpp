// SPDX-License-Identifier: Apache-2.0
// Calls that duplicate and close descriptors, or ask what they are.
#include <linux/fs.h>
#include <sys/epoll.h>
#include <sys/ioctl.h>
#include <sys/statfs.h>
#include <sys/syscall.h>

#include "homed/host/files/syncing_deputy.h"
#include "homed/host/syscall/cached_calls.h"
#include "homed/host/syscall/revalidation.h"

namespace omig::host::cached {
namespace {

// Programs try these on whatever their standard descriptors are. bash sets the foreground group for each job.
constexpr std::array<u32, 5> kTerminalCommands{TCGETS, kTcgets2, TIOCGWINSZ, TIOCGPGRP, TIOCSPGRP};

// Go offers each file that it opens to its epoll descriptor.
Verdict refuse_polling(Request& request) {
  const auto holds = [&](size_t argument, const auto& test) {
    const auto file = table_of(request).find(request.fd_arg(argument));
    return file && test(*file.file);
  };
  const bool is_refused =
      holds(0, [](const OpenFile& poller) { return poller.type == FileType::other && (poller.flags & O_PATH) == 0; }) &&
      holds(2, [](const OpenFile& file) { return file.is_local; }) &&
      (request.int_arg(1) == EPOLL_CTL_DEL || request.read<epoll_event>(request.args[3]));
  return is_refused ? Verdict::answer(-EPERM) : Verdict::forward();
}

// Home executes the posted writes just before the question for room, and the reader must get to run in between.
bool has_just_filled_pipe(const Request& request, const FilePtr& file) {
  const auto locked = table_of(request).lock(file);
  return file->type == FileType::pipe && file->credit < kMostPostedToPipe &&
         !request.guest().cache.outbox.is_done(file->last_batch);
}

// A shell saves its output, replaces it and puts it back for each redirection. Only a description tells whether the
// closes of an inherited file can be posted, and it takes no longer than one of them. Returns false if that takes a
// worker.
bool describe_before_close(Request& request, size_t argument) {
  auto file = table_of(request).find(request.fd_arg(argument));
  if (!file || file->type != FileType::file || file->closes_at_once || file->knows_file_system ||
      file->numbers.size() == 1)
    return true;
  file.lock.unlock();
  if (request.may_block) describe(request, file.file, false, argument);
  return request.may_block;
}

// `ticket` is for the news that the results may be.
std::vector<long> ask_deputy(Request& request, std::span<const DeputyCall> calls, u64* ticket) {
  SyncingDeputy home(request.home, request.guest().cache.names);
  std::vector<long> results = home.execute_all(calls);
  *ticket = home.ticket();
  request.is_quiet = true;
  return results;
}

}  // namespace

std::vector<long> observe(Request& request, const std::vector<DeputyCall>& calls, Observation* seen,
                          const std::function<bool(std::span<const long>)>& are_known) {
  News& news = request.guest().cache.news();
  const Observation asked = news.ask();
  u64 ticket = 0;
  std::vector<long> results = ask_deputy(request, calls, &ticket);
  const bool is_news = !are_known || !are_known(results);
  if (is_news) news.note(ticket);
  *seen = asked.answered(is_news ? 1 : 0);
  return results;
}

// Who asks about one of the standard descriptors will ask about the others. Some programs ask after each write, so
// only a few windows are renewed.
std::optional<struct stat> describe(Request& request, const FilePtr& file, bool is_shown, size_t argument) {
  News& news = request.guest().cache.news();
  const HomeFd fd = request.fd_arg(argument);
  const u64 uses = table_of(request).lock(file)->uses;
  Revalidation others(request, 4 * ReadWindow::kBlockBytes);
  if (is_shown) {
    others.add_windows(fd, file);
    for (const auto& [number, other] : table_of(request).in_use_beside(file, fd.value <= STDERR_FILENO))
      others.add(HomeFd{number}, other);
  }
  std::vector<DeputyCall> calls = others.calls_before();
  const size_t seek_call = calls.size();
  calls.push_back({SYS_lseek, {fd, 0, SEEK_CUR}});
  constexpr timespec kReadersTurn{0, 50'000};
  if (has_just_filled_pipe(request, file)) calls.push_back({SYS_nanosleep, {Argument::in(bytes_of(kReadersTurn)), 0}});
  wire::Description description;
  calls.push_back(describing_call(fd, &description));
  others.append_calls_behind(&calls);
  QuotaFreeMounts& quota_free = request.guest().cache.quota_free;
  struct statfs space{};
  const bool needs_space = quota_free.needs_space(*table_of(request).lock(file).file);
  if (needs_space) calls.push_back({SYS_fstatfs, {fd, Argument::out(writable_bytes_of(&space))}});
  const Observation asked = news.ask();
  u64 ticket = 0;
  const long position = ask_deputy(request, calls, &ticket)[seek_call];
  const auto offset = position >= 0 ? std::optional<u64>(position) : std::nullopt;
  // Another thread's news would otherwise pass for this, and make the observations hold although they are older.
  if (is_shown) news.note(ticket);
  const Observation seen = asked.answered(1);
  others.finish(seen);
  const auto found = table_of(request).find(fd);
  std::optional status = std::bit_cast<struct stat>(description.status);
  if (found.file != file || status->st_mode == 0) status.reset();
  if (status && needs_space) quota_free.note_space(*file, space);
  if (status && file->update(quota_free.complete(description), asked.asked_at) && is_shown) file->note_described(seen);
  if (offset > kFarOut) file->credit = 0;
  if (status && file->uses == uses && file->calls_at_home == 0 && file->sharing != Sharing::active && file->is_plain) {
    if (file->sharing == Sharing::idle && file->offset != offset && !std::exchange(is_shown, true)) news.note(ticket);
    if (file->offset && file->offset != offset) file->sharing = Sharing::active;
    file->offset = offset;
    file->offset_knowledge = is_shown && news.knowledge() == seen.knowledge ? seen.knowledge : asked.knowledge;
  }
  return status;
}

Verdict control(Request& request) {
  DescriptorTable& table = table_of(request);
  const HomeFd fd = request.fd_arg(0);
  const auto command = static_cast<u32>(request.args[1]);
  const auto set_flag = [&](bool closes) {
    return table.set_closes_on_exec(fd, closes) ? Verdict::answer(0) : Verdict::forward();
  };
  if (duplicates(request)) return duplicate(request);
  if (request.row.nr == SYS_epoll_ctl) return refuse_polling(request);
  if (request.row.nr == SYS_ioctl && command == FICLONE) return refuse_reflink(request);
  auto file = table.find(fd);
  if (!file) return Verdict::forward();
  if (request.row.nr == SYS_ioctl) {
    if (!file->is_no_terminal) return Verdict::forward();
    if (std::ranges::contains(kTerminalCommands, command)) return Verdict::answer(-ENOTTY);
    file.lock.unlock();
    return command == FIOCLEX || command == FIONCLEX ? set_flag(command == FIOCLEX) : Verdict::forward();
  }
  const bool has_flags = file->has_current_flags(request.guest().cache.news());
  if (command == F_GETFL && has_flags) return Verdict::answer(file->flags);
  const bool is_sole_user = file->is_plain ? file->sharing != Sharing::active
                                           : (file->type == FileType::pipe || file->type == FileType::directory) &&
                                                 file->sharing == Sharing::none;
  if (constexpr u32 kOthers = O_APPEND | O_DIRECT | O_NOATIME | O_ASYNC;
      command == F_SETFL && has_flags && is_sole_user && ((request.args[2] ^ file->flags) & kOthers) == 0) {
    table.set_nonblocking(file, (request.args[2] & O_NONBLOCK) != 0);
    return Verdict::answer(0);
  }
  file.lock.unlock();
  if (command == F_SETFD) return set_flag((request.args[2] & FD_CLOEXEC) != 0);
  const std::optional<bool> closes = command == F_GETFD ? table.closes_on_exec(fd) : std::nullopt;
  return closes ? Verdict::answer(*closes ? FD_CLOEXEC : 0) : Verdict::forward();
}

Verdict duplicate(Request& request) {
  DescriptorTable& table = table_of(request);
  const u32 nr = request.row.nr;
  const i32 third = nr == SYS_dup3 || nr == SYS_fcntl ? request.int_arg(2) : 0;
  if ((nr == SYS_dup2 || nr == SYS_dup3) && !describe_before_close(request, 1)) return Verdict::needs_worker();
  std::optional<HomeFd> made;
  if (nr == SYS_dup || nr == SYS_fcntl)
    made = table.duplicate(request.fd_arg(0), third, nr == SYS_fcntl && request.int_arg(1) == F_DUPFD_CLOEXEC);
  else if ((third & ~O_CLOEXEC) == 0 && table.duplicate_to(request.fd_arg(0), request.fd_arg(1), third != 0))
    made = request.fd_arg(1);
  return made ? Verdict::answer(made->value) : Verdict::forward();
}

// It waits for the file's writes, so that it can report their failure, and their times lie before its return.
Verdict close(Request& request) {
  if (!describe_before_close(request, 0)) return Verdict::needs_worker();
  Outbox& outbox = request.guest().cache.outbox;
  auto file = table_of(request).find(request.fd_arg(0));
  const u64 last_write = file && file->type == FileType::file ? file->last_batch : 0;
  file.lock.unlock();
  if (!outbox.is_done(last_write) && !request.may_block) return Verdict::needs_worker();
  if (!file || !table_of(request).close(request.fd_arg(0))) return Verdict::forward();
  outbox.await(last_write);
  file.lock.lock();
  return Verdict::answer(-file->take_late_error());
}

}  // namespace omig::host::cached
