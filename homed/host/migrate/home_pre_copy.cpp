// SPDX-License-Identifier: Apache-2.0
#include "homed/host/migrate/home_pre_copy.h"

#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/syscall.h>

#include <ranges>

#include "homed/host/memory/advice.h"
#include "homed/host/memory/source.h"
#include "homed/host/process/home_pages.h"
#include "homed/host/process/home_room.h"
#include "homed/host/signal/signal_relay.h"
#include "lib/os/proc.h"
#include "lib/os/ring.h"

namespace omig::host {
namespace {

constexpr u32 kReadWrite = PROT_READ | PROT_WRITE;

std::vector<image::Vma> slices_within(std::span<const image::Vma> vmas, const Ranges& ranges) {
  std::vector<image::Vma> slices;
  for (const image::Vma& vma : vmas)
    for (const Range& part : ranges& Range(vma.start, vma.end))
      slices.push_back(image::slice(vma, part.lower(), part.upper()));
  return slices;
}

// Ranges are widened, so that a few requests cover scattered pages.
Ranges coarse(const Ranges& pages) {
  constexpr u64 kGrain = 2 << 20;
  Ranges result;
  for (const Range& run : pages)
    result += Range(run.lower() / kGrain * kGrain, (run.upper() + kGrain - 1) / kGrain * kGrain);
  return result;
}

// An area that has grown away is to be mapped anew as a whole (layout.h), which would drop its pages. Returns the
// largest mapping that home has within such an area, or an empty range.
Range core_of(const image::Edit& edit, const Ranges& areas, std::span<const image::Vma> home) {
  const Range whole(edit.start, edit.start + edit.bytes);
  Range core(edit.start, edit.start);
  if (const auto area = areas.find(edit.start); area == areas.end() || *area != whole) return core;
  for (const image::Vma& vma : slices_within(home, Ranges(whole)))
    if (vma.prot == kReadWrite && (vma.flags & image::kAdvice) == 0 && vma.bytes() > boost::icl::length(core))
      core = Range(vma.start, vma.end);
  return core;
}

DeputyCall map_anonymous(const image::Edit& edit, Range range) {
  const u64 reservation = (edit.flags & image::kExtensibleUnreserved) != 0 ? MAP_NORESERVE : 0;
  const u64 flags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED | reservation;
  return {SYS_mmap, {range.lower(), boost::icl::length(range), kReadWrite, flags, -1, 0}};
}

// Maps the rest of each area around its core. Returns those of which the kernel has made one mapping, as it mostly
// does. Each thread may have such an area, so they share their round trips.
Ranges extend(Deputy& deputy, std::span<const image::Edit> edits, const Ranges& areas,
              std::span<const image::Vma> home) {
  Ranges tried;
  std::vector<DeputyCall> calls;
  std::vector<Range> area_of_call;
  for (const image::Edit& edit : edits) {
    const Range whole(edit.start, edit.start + edit.bytes);
    const Range core = edit.kind == image::EditKind::map_anonymous ? core_of(edit, areas, home) : Range();
    if (boost::icl::is_empty(core)) continue;
    tried += whole;
    for (const Range& rest : Ranges(whole) - core) calls.push_back(map_anonymous(edit, rest));
    area_of_call.resize(calls.size(), whole);
  }
  const std::vector<long> results = deputy.execute_all(calls);
  for (size_t i = 0; i < results.size(); ++i)
    if (results[i] < 0) tried -= area_of_call[i];
  Ranges merged;
  const std::string maps = tried.empty() ? "" : deputy.read_file("/proc/thread-self/maps");
  for (const std::string_view text : split_at(maps, '\n'))
    if (const std::optional<MappingLine> line = parse_mapping_line(text))
      for (const Range& area : tried)
        if (line->start <= area.lower() && line->end >= area.upper()) merged += area;
  return merged;
}

// Returns how much more the deputy may map under the program's limits of address space and data.
u64 room_under_limits(const image::Account& limits, Deputy& deputy) {
  if (std::min(limits.address_space_bytes.soft, limits.data_bytes.soft) == RLIM_INFINITY) return RLIM_INFINITY;
  const std::string status = deputy.read_file("/proc/thread-self/status");
  if (status.empty()) return 0;
  const auto left = [&](u64 limit, const char* field) {
    return limit - std::min(limit, leading_integer<u64>(status_field(status, field)) << 10);
  };
  return std::min(left(limits.address_space_bytes.soft, "VmSize"), left(limits.data_bytes.soft, "VmData"));
}

std::shared_ptr<Ring> borrow_ring(const Guest& guest) {
  return guest.context.rings != nullptr ? guest.context.rings->borrow() : nullptr;
}

std::optional<Arrival> await_new_thread(const DeputyEntrance& entrance, Guest& guest, i32 tid) {
  constexpr int kLooks = 100;
  constexpr milliseconds kLook{200};
  std::optional<Arrival> arrival;
  for (int i = 0; !arrival && i < kLooks && !guest.signals->link().is_closed(); ++i)
    arrival = entrance.door.wait(wire::Role::thread, guest.home_pid.value, tid, kLook);
  return arrival;
}

}  // namespace

// A checkpoint at home must stay whole, and only what has changed since travels anyway.
bool HomePreCopy::suits(const Guest& guest) {
  return guest.deputy.can(wire::kAbleToTakePages) && rss_bytes(guest.lead()) >= kLargeGuestBytes &&
         protection_interval(guest).count() == 0 && !guest.held_files.has_had_image();
}

Expected<> HomePreCopy::check_room(Deputy& deputy) {
  return std::exchange(needs_room_, false) ? check_room_at_home(guest_, deputy) : Expected<>();
}

// Where home maps anything but plain memory, others look after it: segments, held files and the process title.
Ranges HomePreCopy::choose_areas() const {
  const Mappings now =
      guest_.files.with_catalogue([&](FileCatalogue& catalogue) { return read_mappings(guest_.lead(), &catalogue); });
  Ranges taken(Range(page_down(guest_.header.mm.arg_start), page_up(guest_.header.mm.env_end)));
  for (const image::Vma& vma : home_.vmas)
    if (vma.kind != image::VmaKind::anonymous || (vma.flags & ~image::kOfPlainMemory) != 0)
      taken += Range(vma.start, vma.end);
  Ranges areas;
  for (const Preparation& each : preparations(guest_.lead(), now.vmas))
    if (const Range area(each.start, each.end); !boost::icl::intersects(taken, area)) areas += area;
  // The parts of one mapping can merge again only if home maps them together. The limit spares threads' stacks.
  constexpr u64 kSmallRestBytes = 64 << 20;
  for (const auto parts : now.vmas | std::views::chunk_by(image::are_mapped_together)) {
    const Range whole(parts.front().start, parts.back().end);
    if (!intersects(areas, whole) || intersects(taken, whole)) continue;
    if (const u64 chosen = length(areas & whole); length(whole) - chosen <= std::max(chosen, kSmallRestBytes))
      areas += whole;
  }
  return areas;
}

// Until the final layout, home also maps what the guest has given up. Both together must leave the deputy room for its
// buffers, or it could neither take pages nor execute large calls. Areas that do not fit are left to that layout.
void HomePreCopy::keep_within_limits(Deputy& deputy) {
  constexpr u64 kSpareBytes = 128 << 20;
  Ranges counted;
  for (const image::Vma& vma : slices_within(home_.vmas, areas_))
    if (vma.prot == kReadWrite) counted += Range(vma.start, vma.end);
  u64 room = std::max(room_under_limits(guest_.account.get(), deputy), kSpareBytes) - kSpareBytes;
  for (const Range& area : std::exchange(areas_, {})) {
    const u64 added = boost::icl::length(area) - boost::icl::length(counted & area);
    if (added > room) continue;
    room -= added;
    areas_ += area;
  }
}

// Neighbouring areas become one mapping, of which the final layout can keep each part.
image::LayoutPlan HomePreCopy::plan_areas() const {
  std::vector<image::Vma> wanted;
  for (const Range& area : areas_) wanted.push_back({.start = area.lower(), .end = area.upper(), .prot = kReadWrite});
  return image::plan_layout(slices_within(home_.vmas, areas_), wanted, {}, unreserved_bytes());
}

// Returns where home may have pages that are of use.
Ranges HomePreCopy::reusable(const image::LayoutPlan& plan) const {
  if (!was_dirty_) return {};
  Ranges ranges = coarse(pages_in(guest_.lead(), areas_)) & areas_;
  for (const image::Edit& edit : plan.edits)
    if (edit.kind == image::EditKind::map_anonymous)
      ranges -= Ranges(Range(edit.start, edit.start + edit.bytes)) - core_of(edit, areas_, home_.vmas);
  return ranges;
}

// The guest is frozen, because a child that it forks takes over home's list of mappings. An area that home cannot map
// is left to the final layout, which then knows nothing of that range.
void HomePreCopy::map_areas(Deputy& deputy, const image::LayoutPlan& plan) {
  const Ranges extended = was_dirty_ ? extend(deputy, plan.edits, areas_, home_.vmas) : Ranges();
  std::vector<DeputyCall> calls;
  std::vector<Range> lost_by_failure;
  for (const image::Edit& edit : plan.edits) {
    const Range whole(edit.start, edit.start + edit.bytes);
    if (edit.kind == image::EditKind::map_anonymous && !boost::icl::contains(extended, whole)) {
      calls.push_back(map_anonymous(edit, whole));
    } else if (edit.kind == image::EditKind::protect) {
      calls.push_back({SYS_mprotect, {edit.start, edit.bytes, kReadWrite}});
    } else if (edit.kind == image::EditKind::advise) {
      for (const Advice& advice : kAdvices)
        if ((edit.from & advice.flag) != 0) calls.push_back({SYS_madvise, {edit.start, edit.bytes, advice.off}});
    }
    lost_by_failure.resize(calls.size(), edit.kind == image::EditKind::advise ? Range() : whole);
  }
  const std::vector<long> results = deputy.execute_all(calls);
  Ranges failed;
  for (size_t i = 0; i < results.size(); ++i)
    if (results[i] < 0) failed += lost_by_failure[i];
  std::vector<image::Vma> vmas = slices_within(home_.vmas, Ranges(Range(0, ~u64{0})) - areas_);
  for (image::Vma vma : plan.result) {
    if (boost::icl::contains(extended, vma.start)) vma.flags &= ~(image::kExtensible | image::kExtensibleUnreserved);
    if (const Range area(vma.start, vma.end); boost::icl::intersects(failed, area)) {
      vma.flags = image::kFileAtHome;
      areas_ -= area;
    }
    vmas.push_back(vma);
  }
  std::ranges::sort(vmas, {}, &image::Vma::start);
  home_.vmas = std::move(vmas);
}

// Waits for the end, because giving back takes long and a later step may be one for which the guest is frozen.
void HomePreCopy::discard_all_but(DeputyLink& deputy, const Ranges& wanted) {
  // Old guard regions would refuse new pages.
  if (guest_.header.advised != 0 || guest_.has_advised_mappings)
    for (const Range& area : areas_)
      deputy.post(SYS_madvise, {area.lower(), area.upper() - area.lower(), kMadvGuardRemove});
  if (was_dirty_) advise_at_home(deputy, private_memory_at_home(guest_) - wanted, MADV_DONTNEED);
  deputy.call(SYS_getppid, {});
}

void HomePreCopy::learn_of_kept_pages(DeputyLink& deputy, DeputyPages& pages, const Ranges& ranges) {
  advise_at_home(deputy, pages.ask_for_digests(ranges & pre_copy_->areas(), *pre_copy_), MADV_DONTNEED);
}

Expected<> HomePreCopy::stream(DeputyLink& link, WriteTracker tracker) {
  if (Expected<> room = check_room(link); !room) return room;
  keep_within_limits(link);
  const image::LayoutPlan plan = plan_areas();
  const Ranges kept = reusable(plan);
  discard_all_but(link, kept);
  const auto edit = [&] { map_areas(link, plan); };
  if (Expected<> mapped = plan.edits.empty() ? Expected<>() : source_.while_frozen(edit); !mapped) return mapped;
  pre_copy_.emplace(areas_, std::move(tracker), sent_);
  DeputyPages pages(link, borrow_ring(guest_), [&] { return guest_.is_ending() || guest_.page_link.is_forbidden(); });
  learn_of_kept_pages(link, pages, kept);
  raise_peak_at_home(guest_, link, rss_bytes(guest_.lead()));
  Throttle throttle(source_, guest_.pid);
  if (pre_copy_->send_rounds({guest_.lead(), throttle, source_.may_grow_bytes()}, pages)) return {};
  return guest_.is_ending() ? guest_ended() : failure(pages.error());
}

Expected<> HomePreCopy::send_while_running() {
  if (!source_.may_run_on() || guest_.freezing || !guest_.thread(guest_.home_pid) || !entrance_.await_port({}))
    return {};
  areas_ = choose_areas();
  if (areas_.empty() || !guest_.page_link.reserve()) return {};
  WriteTracker tracker;
  std::optional<Arrival> arrival;
  // The new thread uses a free descriptor for a moment, which the program must not notice.
  Expected<> result = source_.while_frozen([&] {
    const std::optional<wire::Reply> reply = source_.threads().front()->deputy.request(wire::Type::new_thread, {});
    if (reply && reply->ret > 0) arrival = await_new_thread(entrance_, guest_, static_cast<i32>(reply->ret));
    if (!arrival) return;
    tracker = source_.start_tracker(areas_);
    was_dirty_ = std::exchange(home_.dirty, true);
    home_.pages = HomeMemory::Pages::arriving;
  });
  if (arrival) {
    DeputyLink& link = guest_.page_link.attach(std::move(arrival->link), guest_.context.facts.first_seq());
    result = stream(link, std::move(tracker));
    if (!result && !guest_.is_ending()) advise_at_home(link, private_memory_at_home(guest_) & areas_, MADV_DONTNEED);
    if (!result) link.call(SYS_getppid, {});  // That must be done before another attempt sends pages.
  }
  guest_.page_link.release();
  return result;
}

Expected<> HomePreCopy::finish() {
  DeputyLink& deputy = source_.threads().front()->deputy;
  if (Expected<> room = check_room(deputy); !room) return room;
  DeputyPages pages(deputy, borrow_ring(guest_), [] { return false; });
  if (!pre_copy_) {
    areas_ = choose_areas();
    keep_within_limits(deputy);
    was_dirty_ = std::exchange(home_.dirty, true);
    home_.pages = HomeMemory::Pages::arriving;
    const image::LayoutPlan plan = plan_areas();
    const Ranges kept = reusable(plan);
    discard_all_but(deputy, kept);
    map_areas(deputy, plan);
    pre_copy_.emplace(areas_, WriteTracker(), sent_);
    learn_of_kept_pages(deputy, pages, kept);
  }
  if (!pre_copy_->finish(guest_.lead(), pages, false) || (!pre_copy_->tracks_writes() && !pages.sync()))
    return failure(pages.error());
  home_.copy = pre_copy_->copy();
  return {};
}

}  // namespace omig::host
