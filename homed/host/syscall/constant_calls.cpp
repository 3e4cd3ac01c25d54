// SPDX-License-Identifier: Apache-2.0
// Calls that tell a thread who it is and what it may use. The host repeats home's last answer while that must hold.
#include <sys/syscall.h>

#include "homed/host/syscall/cached_calls.h"

namespace omig::host::cached {
namespace {

using syscalls::Cached;
using syscalls::ShapeKind;
using AnswerKey = decltype(GuestThread::answers)::key_type;

// Returns nothing if the call changes something, or is about another process. Of a pointer only its presence counts.
std::optional<AnswerKey> key_of(const Request& request) {
  const syscalls::Row& row = request.row;
  const bool names_process =
      row.cached != Cached::identity && row.nr != SYS_getpgrp && row.args[0].kind == ShapeKind::value;
  if (row.nr == SYS_setrlimit || (names_process && request.int_arg(0) != 0)) return std::nullopt;
  AnswerKey key{row.nr};
  size_t count = key.size() - 1;  // The registers behind the last pointer hold nothing of use.
  while (count > 0 && row.args.at(count - 1).kind == ShapeKind::value) --count;
  for (size_t i = 0; i < count; ++i) {
    const ShapeKind kind = row.args.at(i).kind;
    if (kind == ShapeKind::in && request.args.at(i) != 0) return std::nullopt;
    key.at(i + 1) =
        kind == ShapeKind::value ? static_cast<u32>(request.args.at(i)) : std::min<u64>(request.args.at(i), 1);
  }
  return key;
}

// Calls `use` with each buffer that the call fills, until that returns false.
template <typename Use>
bool for_each_output(const Request& request, i64 result, const Use& use) {
  for (size_t i = 0; i < request.args.size(); ++i) {
    const syscalls::Shape& shape = request.row.args.at(i);
    u64 bytes = shape.kind == ShapeKind::out ? shape.size : shape.kind == ShapeKind::out_len ? result : 0;
    if (shape.kind == ShapeKind::array_out && request.int_arg(shape.len_arg) != 0) bytes = result * shape.size;
    if (bytes != 0 && request.args.at(i) != 0 && !use(GuestAddr{request.args.at(i)}, bytes)) return false;
  }
  return true;
}

}  // namespace

Verdict constant(Request& request) {
  constexpr std::chrono::milliseconds kTrustedFor{10};  // A change that nobody has told of shows after this.
  const std::optional<AnswerKey> key = key_of(request);
  const auto found = key ? request.thread.answers.find(*key) : request.thread.answers.end();
  if (found == request.thread.answers.end()) return Verdict::forward();
  const KnownAnswer& known = found->second;
  if (request.row.cached != Cached::identity &&
      (known.news_count != request.guest().cache.news().count() || SteadyClock::now() - known.at > kTrustedFor))
    return Verdict::forward();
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
  const std::optional<AnswerKey> key = key_of(request);
  if (!key || result < 0) return;
  KnownAnswer answer{result, {}, request.news_count, SteadyClock::now()};
  const auto read = [&](GuestAddr from, u64 bytes) {
    if (bytes > kMostBytes) return false;
    answer.output.resize(answer.output.size() + bytes);
    return request.memory.read(from, answer.output.data() + answer.output.size() - bytes, bytes);
  };
  if (!for_each_output(request, result, read)) return;
  auto& answers = request.thread.answers;
  if (answers.size() >= kMostAnswers) answers.clear();
  const auto earlier = answers.find(*key);
  const bool is_same =
      earlier != answers.end() && earlier->second.result == result && earlier->second.output == answer.output;
  if (!is_same && request.row.cached != Cached::identity) {
    request.guest().cache.news().note();
    ++answer.news_count;
  }
  answers[*key] = std::move(answer);
  request.is_quiet = true;
}

Verdict umask(Request& request) {
  GuestCache& cache = request.guest().cache;
  const i32 old = cache.umask;
  const i32 wanted = request.int_arg(0) & ACCESSPERMS;
  if (old < 0 || request.guest().thread_count() != 1) return Verdict::forward();
  if (wanted != old && !post_to_home(request, {SYS_umask, {static_cast<u64>(wanted)}})) return Verdict::needs_worker();
  cache.umask = wanted;
  return Verdict::answer(old);
}

}  // namespace omig::host::cached
