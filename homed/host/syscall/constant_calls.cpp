// SPDX-License-Identifier: Apache-2.0
// Calls that tell a thread who it is and what it may use. The host repeats home's last answer while that must hold.
#include <linux/capability.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <sys/sysinfo.h>

#include <cstring>

#include "homed/host/syscall/cached_calls.h"
#include "homed/process/named_files.h"
#include "lib/os/nobody.h"

namespace omig::host::cached {
namespace {

using syscalls::Cached;
using syscalls::ShapeKind;

// fontconfig asks this of each of its directories. Among a user's files, project quotas could give each its own answer.
std::optional<AnswerKey> key_of_file_system(const Request& request) {
  const auto file = table_of(request).find(request.fd_arg(0));
  if (!file || file->mount_id == 0 || !is_installed_file(file->path) || request.args[1] == 0) return std::nullopt;
  return AnswerKey{SYS_fstatfs, file->mount_id, file->status.st_dev, table_of(request).space_changes()};
}

// Node.js asks before it reads each variable of its environment.
std::optional<AnswerKey> key_of_capabilities(const Request& request) {
  const auto header = request.read<__user_cap_header_struct>(request.args[0]);
  const bool is_own = header && (header->pid == 0 || header->pid == request.thread.home_tid.value);
  if (!is_own || header->version != _LINUX_CAPABILITY_VERSION_3 || request.args[1] == 0) return std::nullopt;
  return AnswerKey{SYS_capget};
}

// The answer is read back from the guest's memory, and a program may give one variable for the ids that it ignores.
bool has_overlapping_ids(const Request& request) {
  std::array places{request.args[0], request.args[1], request.args[2]};
  std::ranges::sort(places);
  return places[1] - places[0] < sizeof(uid_t) || places[2] - places[1] < sizeof(uid_t);
}

bool asks_for_id(u32 nr) { return nr == SYS_getuid || nr == SYS_geteuid || nr == SYS_getgid || nr == SYS_getegid; }

// Another process changes a guest's ids by giving its user namespace a map. A member has the file server's namespace.
// A map can be given only once, and until then each id is nobody's.
bool lasts(const Request& request, i64 result) {
  return request.row.cached == Cached::identity &&
         ((asks_for_id(request.row.nr) && result != kNobody) || request.guest().cache.names.membership());
}

// Returns nothing if the call changes something, or is about another process. Of a pointer only its presence counts.
std::optional<AnswerKey> key_of(const Request& request) {
  const syscalls::Row& row = request.row;
  if (row.nr == SYS_fstatfs) return key_of_file_system(request);
  if (row.nr == SYS_capget) return key_of_capabilities(request);
  if ((row.nr == SYS_getresuid || row.nr == SYS_getresgid) && has_overlapping_ids(request)) return std::nullopt;
  const bool names_process =
      row.cached != Cached::identity && row.nr != SYS_getpgrp && row.args[0].kind == ShapeKind::value;
  const bool names_itself = row.nr == SYS_sched_getaffinity && request.int_arg(0) == request.thread.home_tid.value;
  if (row.nr == SYS_setrlimit || (names_process && request.int_arg(0) != 0 && !names_itself)) return std::nullopt;
  AnswerKey key{row.nr};
  size_t count = key.size() - 1;  // The registers behind the last pointer hold nothing of use.
  while (count > 0 && row.args.at(count - 1).kind == ShapeKind::value) --count;
  for (size_t i = 0; i < count; ++i) {
    const ShapeKind kind = row.args.at(i).kind;
    if (kind == ShapeKind::in && request.args.at(i) != 0) return std::nullopt;
    key.at(i + 1) =
        kind == ShapeKind::value ? static_cast<u32>(request.args.at(i)) : std::min<u64>(request.args.at(i), 1);
  }
  if (names_itself) key[1] = 0;
  return key;
}

// Calls `use` with each buffer that the call fills, until that returns false.
template <typename Use>
bool for_each_output(const Request& request, i64 result, const Use& use) {
  if (request.row.nr == SYS_capget)
    return use(GuestAddr{request.args[1]}, _LINUX_CAPABILITY_U32S_3 * sizeof(__user_cap_data_struct));
  for (size_t i = 0; i < request.args.size(); ++i) {
    const syscalls::Shape& shape = request.row.args.at(i);
    u64 bytes = shape.kind == ShapeKind::out ? shape.size : shape.kind == ShapeKind::out_len ? result : 0;
    if (shape.kind == ShapeKind::array_out && request.int_arg(shape.len_arg) != 0) bytes = result * shape.size;
    if (bytes != 0 && request.args.at(i) != 0 && !use(GuestAddr{request.args.at(i)}, bytes)) return false;
  }
  return true;
}

bool is_known(const GuestThread& thread, const AnswerKey& key, const KnownAnswer& answer) {
  const auto earlier = thread.answers.find(key);
  return earlier != thread.answers.end() && earlier->second.result == answer.result &&
         earlier->second.output == answer.output;
}

std::optional<u32> id_from_join(const Request& request) {
  const u32 nr = request.row.nr;
  const std::optional<Membership> ids = asks_for_id(nr) ? request.guest().cache.names.membership() : std::nullopt;
  if (!ids) return std::nullopt;
  return nr == SYS_getuid ? ids->uid : nr == SYS_geteuid ? ids->euid : nr == SYS_getgid ? ids->gid : ids->egid;
}

// A program that sizes its memory asks several of these by turns, and each answer would be news for the others.
constexpr std::array<AnswerKey, 5> kAskedTogether{{{SYS_sysinfo, 1},
                                                   {SYS_prlimit64, 0, RLIMIT_STACK, 0, 1},
                                                   {SYS_prlimit64, 0, RLIMIT_AS, 0, 1},
                                                   {SYS_prlimit64, 0, RLIMIT_RSS, 0, 1},
                                                   {SYS_prlimit64, 0, RLIMIT_NOFILE, 0, 1}}};

// Loads and free memory drift as a clock does, and tell of no event. So only a limit can be news.
void ask_together(Request& request) {
  const auto limits = [&] {
    std::vector<std::vector<u8>> all;
    for (const AnswerKey& key : std::span(kAskedTogether).subspan(1)) all.push_back(request.thread.answers[key].output);
    return all;
  };
  const auto before = limits();
  std::vector<DeputyCall> calls;
  for (const AnswerKey& key : kAskedTogether) {
    std::vector<u8>& output = request.thread.answers[key].output;
    output.resize(key[0] == SYS_sysinfo ? sizeof(struct sysinfo) : sizeof(rlimit));
    calls.push_back(key[0] == SYS_sysinfo ? DeputyCall{SYS_sysinfo, {Argument::out(output)}}
                                          : DeputyCall{SYS_prlimit64, {0, key[2], 0, Argument::out(output)}});
  }
  Observation seen;
  const std::vector<long> results = observe(request, calls, &seen, [&](auto) { return limits() == before; });
  for (size_t i = 0; i < calls.size(); ++i) {
    KnownAnswer& known = request.thread.answers[kAskedTogether.at(i)];
    known.result = results[i];
    known.seen = seen;
  }
}

}  // namespace

Verdict constant(Request& request) {
  if (const std::optional<u32> id = id_from_join(request)) return Verdict::answer(*id);
  const std::optional<AnswerKey> key = key_of(request);
  return key ? repeat_answer(request, *key) : Verdict::forward();
}

Verdict repeat_answer(Request& request, const AnswerKey& key) {
  request.answer_key = key;
  const auto found = request.thread.answers.find(key);
  if (found == request.thread.answers.end() ||
      (!lasts(request, found->second.result) && !request.guest().cache.news().holds(found->second.seen))) {
    if (std::ranges::count(kAskedTogether, key) == 0 || !request.guest().can_post()) return Verdict::forward();
    if (!request.may_block) return Verdict::needs_worker();
    ask_together(request);
  }
  const KnownAnswer& known = request.thread.answers.at(key);
  const u8* next = known.output.data();
  const auto write = [&](GuestAddr to, u64 bytes) {
    return request.memory.write(to, std::exchange(next, next + bytes), bytes);
  };
  return for_each_output(request, known.result, write) ? Verdict::answer(known.result) : Verdict::forward();
}

// An answer that is the same as the last one is no news.
void after_constant(Request& request, i64 result) {
  constexpr size_t kMostAnswers = 64;
  constexpr u64 kMostBytes = 4'096;
  const std::optional<AnswerKey> key = request.answer_key;
  if (!key || result < 0) return;
  KnownAnswer answer{result};
  const auto read = [&](GuestAddr from, u64 bytes) {
    if (bytes > kMostBytes) return false;
    answer.output.resize(answer.output.size() + bytes);
    return request.memory.read(from, answer.output.data() + answer.output.size() - bytes, bytes);
  };
  if (!for_each_output(request, result, read)) return;
  auto& answers = request.thread.answers;
  if (answers.size() >= kMostAnswers) answers.clear();
  request.is_quiet = is_known(request.thread, *key, answer) || lasts(request, result);
  answer.seen = request.asked.answered(request.is_quiet ? 0 : 1);
  answers[*key] = std::move(answer);
}

// A thread of Rust names itself and then calls pthread_getattr_np, which asks for so many bytes of its affinity.
void set_name_at_home(Request& request, const std::string& name) {
  constexpr u64 kMaskBytes = 32;
  constexpr AnswerKey kAffinity{SYS_sched_getaffinity, 0, kMaskBytes, 1};
  GuestThread& thread = request.thread;
  KnownAnswer affinity{.output = std::vector<u8>(kMaskBytes)};
  std::vector<DeputyCall> calls{{SYS_sched_getaffinity, {0, kMaskBytes, Argument::out_up_to(affinity.output)}}};
  if (thread.may_leave_deputy_idle && !thread.first_name)
    calls.push_back({SYS_prctl, {PR_GET_NAME, Argument::out(writable_bytes_of(&thread.first_name.emplace()))}});
  calls.push_back({SYS_prctl, {PR_SET_NAME, Argument::text(name)}});
  thread.note_new_name();
  observe(request, calls, &affinity.seen, [&](std::span<const long> results) {
    affinity.result = results[0];
    affinity.output.resize(std::max(results[0], 0L));
    return is_known(thread, kAffinity, affinity);
  });
  // An interrupted question is repeated behind the change.
  if (thread.first_name && std::strncmp(name.c_str(), thread.first_name->data(), sizeof(ThreadName)) == 0)
    thread.leave_lineage();
  if (affinity.result >= 0) thread.answers[kAffinity] = std::move(affinity);
}

Verdict umask(Request& request) {
  GuestCache& cache = request.guest().cache;
  const u32 wanted = request.args[0] & ACCESSPERMS;
  const auto lock =
      request.may_block ? std::unique_lock(cache.umask_mutex) : std::unique_lock(cache.umask_mutex, std::try_to_lock);
  const bool waits = !lock || !cache.umask || !request.guest().can_post();
  if (waits && !request.may_block) return Verdict::needs_worker();
  const u32 old = std::exchange(cache.umask, wanted).value_or(0);
  request.is_quiet = true;
  if (waits) return Verdict::answer(request.home.call(SYS_umask, {wanted}));
  if (wanted != old) cache.outbox.post({SYS_umask, {wanted}});
  return Verdict::answer(old);
}

}  // namespace omig::host::cached
