// SPDX-License-Identifier: Apache-2.0
// Programs that compute keep asking for input or for the end of a child, and an event loop with work to do asks for
// events in each turn. Home's answer that there is nothing is an observation, which the host repeats.
#include <poll.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/wait.h>

#include <bit>

#include "homed/host/syscall/cached_calls.h"

namespace omig::host::cached {
namespace {

using Key = IdleProbes::Key;

constexpr u32 kMostDescriptors = 1'024;
constexpr u32 kWordBits = 64;

// An answer without events has zeros in these places of the guest's memory.
struct Probe {
  Key key;
  std::vector<iovec> outputs;

  void clears(u64 address, u64 bytes) { outputs.push_back({reinterpret_cast<void*>(address), bytes}); }
};

bool is_zero_time(const Request& request, u64 address) {
  return address != 0 && request.read<std::array<u64, 2>>(address) == std::array<u64, 2>{};
}

// The table notes the close of any other descriptor as an event.
bool is_stream(const Request& request, HomeFd fd) {
  const auto file = table_of(request).find(fd);
  return file && !file->may_be_in_tree();
}

std::optional<Probe> probe_of_poll(const Request& request) {
  const auto count = static_cast<u32>(request.args[1]);
  if (count > kMostDescriptors) return std::nullopt;
  std::vector<pollfd> asked(count);
  if (!request.memory.read(GuestAddr{request.args[0]}, asked.data(), count * sizeof(pollfd))) return std::nullopt;
  Probe probe{{SYS_poll}};
  for (u64 at = request.args[0]; pollfd each : asked) {
    if (each.fd >= 0 && !is_stream(request, HomeFd{each.fd})) return std::nullopt;
    if (std::exchange(each.revents, 0) != 0) probe.clears(at + offsetof(pollfd, revents), sizeof each.revents);
    probe.key.push_back(std::bit_cast<u64>(each));
    at += sizeof each;
  }
  return probe;
}

std::optional<Probe> probe_of_select(const Request& request) {
  const auto count = static_cast<u32>(request.args[0]);
  if (count > kMostDescriptors) return std::nullopt;
  Probe probe{{SYS_select, count}};
  for (const u64 address : std::span(request.args).subspan(1, 3)) {
    std::vector<u64> set((count + kWordBits - 1) / kWordBits);
    const u64 bytes = set.size() * sizeof(u64);
    if (address != 0 && !request.memory.read(GuestAddr{address}, set.data(), bytes)) return std::nullopt;
    for (u32 fd = 0; fd < set.size() * kWordBits; ++fd)
      if ((set[fd / kWordBits] >> fd % kWordBits & 1) != 0 && (fd >= count || !is_stream(request, home_fd(fd))))
        return std::nullopt;
    probe.key.append_range(set);
    if (address != 0 && bytes != 0) probe.clears(address, bytes);
  }
  return probe;
}

// A socket that blocks gives the same error after its time-out, which a pipe does not have. A posted change
// of O_NONBLOCK shows in the flags.
std::optional<Probe> probe_of_read(const Request& request) {
  const auto file = table_of(request).find(request.fd_arg(0));
  if (!file || file->type != FileType::pipe) return std::nullopt;
  return Probe{{SYS_read, static_cast<u32>(request.args[0]), file->flags}};
}

// With a signal mask, a pending signal would end the call.
std::optional<Probe> probe_of(const Request& request) {
  const std::array<u64, 6>& args = request.args;
  const u32 nr = request.row.nr;
  const auto low = [&](size_t argument) { return static_cast<u32>(args.at(argument)); };
  if (const auto mask = request.row.waiting.mask_argument; mask && args.at(*mask) != 0) return std::nullopt;
  switch (nr) {
    case SYS_poll: return low(2) == 0 ? probe_of_poll(request) : std::nullopt;
    case SYS_ppoll: return is_zero_time(request, args[2]) ? probe_of_poll(request) : std::nullopt;
    case SYS_select:
    case SYS_pselect6: return is_zero_time(request, args[4]) ? probe_of_select(request) : std::nullopt;
    case SYS_epoll_wait:
    case SYS_epoll_pwait:
      if (low(3) != 0 || !is_buffer(args[1], low(2) * sizeof(epoll_event))) return std::nullopt;
      return Probe{{SYS_epoll_wait, low(0)}};
    case SYS_read: return is_buffer(args[1], args[2]) ? probe_of_read(request) : std::nullopt;
    case SYS_recvfrom:
      if ((low(3) & ~MSG_PEEK) != MSG_DONTWAIT || !is_buffer(args[1], args[2])) return std::nullopt;
      return Probe{{nr, low(0)}};
    case SYS_wait4:
      if ((low(2) & (WNOHANG | __WNOTHREAD)) != WNOHANG) return std::nullopt;
      return Probe{{nr, low(0), low(2)}};
    default: return std::nullopt;
  }
}

i64 idle_result(const Request& request) {
  return request.row.nr == SYS_read || request.row.nr == SYS_recvfrom ? -EAGAIN : 0;
}

// Any descriptor of the process may be in an epoll descriptor's list. The table is locked.
bool has_only_events_from_home(const Request& request) {
  return request.row.nr == SYS_wait4 || table_of(request).are_all([](const OpenFile& file) {
    return file.has_events_from_home && !(file.wakeup && file.wakeup->is_held);
  });
}

// Only the file server tells what the inherited descriptors are. Joins become rarer while they do not help.
Verdict forward_after_join(Request& request) {
  constexpr u64 kBackOff = 16;
  GuestCache& cache = request.guest().cache;
  if (++cache.avoidable_probes < cache.probes_join_due_at || cache.descriptors.version() == 0 ||
      !cache.names.may_join())
    return Verdict::forward();
  if (!request.may_block) return Verdict::needs_worker();
  cache.probes_join_due_at = kBackOff * cache.avoidable_probes;
  cache.join(NameRequest::Join::yes);
  return Verdict::forward();
}

}  // namespace

// Loads from remote memory that come with a reply are newer than that, and may tell of an event.
Verdict repeat_probe(Request& request) {
  std::optional<Probe> probe = request.guest().remote.is_on() ? std::nullopt : probe_of(request);
  if (!probe) return Verdict::forward();
  request.probe = std::move(probe->key);
  GuestCache& cache = request.guest().cache;
  DescriptorTable::Locked locked = cache.descriptors.lock(nullptr);
  const Observation seen = cache.probes.find(request.probe);
  if (!cache.news().holds(seen) || cache.descriptors.may_have_raised_event(seen)) return Verdict::forward();
  const bool can_repeat = has_only_events_from_home(request);
  locked.lock.unlock();
  if (!can_repeat) return forward_after_join(request);
  u64 bytes = 0;
  for (const iovec& output : probe->outputs) bytes += output.iov_len;
  return bytes == 0 || request.memory.write_pieces(probe->outputs, std::string(bytes, '\0'))
             ? Verdict::answer(idle_result(request))
             : Verdict::forward();
}

void after_probe(Request& request, i64 result) {
  GuestCache& cache = request.guest().cache;
  const DescriptorTable::Locked locked = cache.descriptors.lock(nullptr);
  if (result != idle_result(request)) return cache.probes.note_event(request.probe);
  const Observation before = cache.probes.find(request.probe);
  request.is_quiet = before.asked_at != 0 && before.knowledge == request.asked.knowledge &&
                     !cache.descriptors.may_have_raised_event(before);
  cache.probes.note_idle(request.probe, request.asked, !request.is_quiet);
}

}  // namespace omig::host::cached
