// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/guest_page.h"

#include "lib/image/anchor.h"

namespace omig::host {
namespace {

using direct::GuestPage;

// A child of vfork has its parent's page.
bool write_to_page(const Request& request, u64 offset, const auto& value) {
  return !request.guest().is_of_vfork && request.write(kAnchorAddress + offset, value);
}

u64 place_of_clock(u64 tid) {
  return offsetof(GuestPage, clocks) + GuestPage::clock_index(tid) * sizeof(direct::ClockOffset);
}

void publish_clock(const Request& request, u64 tid, const CpuMeter& meter) {
  const auto [shown, here] = meter.origin();
  const u64 ns = shown.total_ns() - here.total_ns();
  const u64 key = direct::clock_key(request.guest().home_pid.value, tid);
  write_to_page(request, place_of_clock(tid), direct::ClockOffset{ns, ns ^ key});
}

}  // namespace

void publish_write_channel(const Request& request, Fd end, Verdict* verdict) {
  if (!end || !write_to_page(request, offsetof(GuestPage, channel_end), request.int_arg(0) + 1U)) return;
  verdict->descriptor = std::make_shared<const Fd>(std::move(end));
  verdict->descriptor_at = request.fd_arg(0);
  verdict->is_descriptor_optional = true;
}

void publish_realpath(const Request& request) { write_to_page(request, offsetof(GuestPage, resolves_paths), 1U); }

void publish_raise(const Request& request) { write_to_page(request, offsetof(GuestPage, has_raised), 1U); }

void publish_clocks(const Request& request) {
  publish_clock(request, 0, request.guest().cpu);
  publish_clock(request, request.thread.home_tid.value, request.thread.cpu);
}

void withdraw_clock(const Request& request) {
  write_to_page(request, place_of_clock(request.thread.home_tid.value), direct::ClockOffset{});
}

void publish_usage(const Request& request, rusage at_home) {
  const auto [shown, here] = request.guest().cpu.origin();
  add_memory(&at_home, request.guest().memory_use.offset());
  direct::UsageOffset offset{static_cast<i64>(shown.user_ns - here.user_ns), static_cast<i64>(shown.user_ns),
                             static_cast<i64>(shown.system_ns)};
  std::memcpy(offset.counts, bytes_of(at_home).last(sizeof offset.counts).data(), sizeof offset.counts);
  publish_clock(request, 0, request.guest().cpu);
  write_to_page(request, offsetof(GuestPage, usage), offset);
  write_to_page(request, offsetof(GuestPage, usage_pid), request.guest().home_pid.value);
}

// Another thread's wait could withdraw the entry just before it is written.
void publish_children_usage(const Request& request, const rusage& usage) {
  if (request.guest().thread_count() != 1) return;
  direct::ChildrenUsage entry{};
  static_assert(sizeof entry.words == sizeof usage);
  std::memcpy(entry.words, &usage, sizeof usage);
  entry.check = entry.checksum(request.guest().home_pid.value);
  write_to_page(request, offsetof(GuestPage, children), entry);
}

void withdraw_children_usage(const Request& request) {
  write_to_page(request, offsetof(GuestPage, children.check), u64{0});
}

}  // namespace omig::host
