// SPDX-License-Identifier: Apache-2.0
#include "homed/host/migrate/guest_source.h"

#include <fmt/format.h>
#include <sys/syscall.h>

#include "homed/host/coherence/borrowing.h"
#include "homed/host/fault.h"
#include "homed/host/memory/source.h"
#include "homed/host/platform/adaptation.h"
#include "homed/host/ptrace/freeze.h"
#include "homed/host/signal/signal_relay.h"

namespace omig::host {

Expected<Offer> GuestSource::offer() {
  const VisitFacts& visit = guest_.context.facts;
  offered_.emplace(visit.store);
  Mappings mappings = guest_.files.with_catalogue([&](FileCatalogue& catalogue) {
    Mappings now = read_mappings(guest_.lead(), &catalogue);
    for (const image::File& file : catalogue.files()) offered_->adopt(file, std::nullopt);
    return now;
  });
  if (mappings.refusal) return failure(*mappings.refusal);
  const MoveRequest request{.pid = guest_.home_pid.value,
                            .home = visit.home_name,
                            .uid = visit.home_uid,
                            .version = visit.version,
                            .moves = visit.moves,
                            .job = guest_.job(),
                            .platform = visit.adaptation->home(),
                            .boot_id = visit.monotonic_offset_ns == 0 ? boot_id() : "",
                            .ahead = {visit.monotonic_offset_ns, visit.boottime_offset_ns},
                            .rss_bytes = rss_bytes(guest_.lead()),
                            .may_cache = visit.may_cache,
                            .quota_free_devices = visit.quota_free_devices,
                            .expects_sharing = guest_.replicas != nullptr,
                            .home_keeps = guest_.home_memory.pages != HomeMemory::Pages::none,
                            .clocks = visit.adaptation->clocks(),
                            .borrowed = guest_.borrowed.views()};
  return Offer{request, &*offered_, std::move(mappings.vmas), false, guest_.protection.is_exact};
}

Expected<Snapshot> GuestSource::freeze() {
  freezes_.lock();
  if (guest_.is_ending()) return guest_ended();
  Expected<image::Image> image = failure("the link to its home broke");
  bool has_stopped_some = false;
  if (guest_.signals->silence(goes_home_)) {
    guest_.context.tracer.run([&] {
      Expected<> frozen = check_can_stop(guest_);
      has_stopped_some = frozen.has_value();
      if (frozen) frozen = freeze_guest(guest_);
      image = frozen.and_then([&] {
        threads_ = guest_.threads();
        std::stable_partition(threads_.begin(), threads_.end(),
                              [&](const auto& thread) { return thread->tid == guest_.lead(); });
        return capture_guest(guest_, threads_, engine_);
      });
    });
  } else if (guest_.is_ending()) {
    image = guest_ended();
  } else if (guest_.signals->job_control().is_stopped_at_home()) {
    image = failure(kStopped);
  }
  // What was mapped after the offer loses its pin before it is read.
  const auto is_paged_and_late = [&](const image::Pin& pin) {
    return offered_ && static_cast<size_t>(pin.file) >= offered_->files().size() && guest_.files.is_paged(pin.file);
  };
  if (image && std::ranges::any_of(image->pins, is_paged_and_late))
    image = failure(ErrorCode::busy, "busy: it has just mapped a file, try again");
  if (!image) {
    if (has_stopped_some)
      resume();
    else
      guest_.signals->end_silence();
    return failure(image.error());
  }
  guest_.idle_deputies.end_all();
  guest_.settle_files(threads_.front()->deputy);
  write_back_pages(guest_, threads_.front()->deputy);
  guest_.proc_files.settle(threads_.front()->deputy);
  if (offered_) leave_out_unoffered_files(&*image);
  return Snapshot{std::move(*image), read_from(guest_.files.segments())};
}

bool GuestSource::has_memory_file() { return guest_.proc_files.has_memory_file(threads_.front()->deputy); }

// What was mapped after the offer travels as memory, so home need not keep it aside.
void GuestSource::leave_out_unoffered_files(image::Image* image) {
  const std::vector<image::File>& offered = offered_->files();
  for (image::Vma& vma : image->vmas) {
    const auto i = static_cast<size_t>(vma.file);
    const bool is_segment = (vma.flags & image::kSegment) != 0;
    if (vma.file < 0 || (i < offered.size() && (is_segment || offered[i].size_bytes >= image->files[i].size_bytes)))
      continue;
    vma.kind = image::VmaKind::anonymous;
    vma.file = -1;
    vma.offset = 0;
  }
  std::erase_if(image->pins, [&](const image::Pin& pin) {
    const bool dropped = static_cast<size_t>(pin.file) >= offered.size();
    if (dropped && pin.aside()) threads_.front()->deputy.call(SYS_munmap, {pin.address, pin.bytes});
    return dropped;
  });
  image->header.pins = static_cast<u32>(image->pins.size());
  guest_.files.set_pins(image->pins);
  fault_point("relay-captured");
}

// A deputy answers only if it stays with this host. Otherwise it closes the link.
Expected<> GuestSource::redirect(const Route& route) {
  if (route.at.ipv6 && !guest_.deputy.can(wire::kAbleToUseIpv6)) return cannot_use_ipv6(route.node);
  guest_.job_meter.report_to(threads_.front()->deputy, process_cpu(guest_.pid));
  guest_.set_leaving(true);
  wire::Ipv6Relink order{{.port = route.at.port, .leader = 1}};
  wire::Relink& relink = order.relink;
  if (route.at.ipv6) std::ranges::copy(*route.at.ipv6, std::begin(order.address));
  std::ranges::copy(route.at.address, std::begin(relink.address));
  std::ranges::copy(route.token, std::begin(relink.token));
  route.node.copy(relink.node, sizeof relink.node - 1);
  std::vector<u64> seqs;
  for (const auto& thread : threads_) {
    seqs.push_back(thread->deputy.send(wire::Type::relink, route.at.ipv6 ? bytes_of(order) : bytes_of(relink)));
    relink.leader = 0;
  }
  Expected<> moved;
  for (size_t i = 0; i < threads_.size(); ++i)
    if (const std::optional<wire::Reply> stays = threads_[i]->deputy.await_reply(seqs[i]))
      moved =
          failure(fmt::format("{} did not take over: {}", route.node, std::strerror(static_cast<int>(-stays->ret))));
  return moved;
}

void GuestSource::resume() {
  guest_.set_leaving(false);
  if (guest_.signals->link().is_closed()) guest_.on_deputy_lost();  // Its end was taken for a part of the move.
  guest_.signals->end_silence();
  guest_.context.tracer.run([&] { unfreeze_guest(guest_); });
  freezes_.unlock();
}

}  // namespace omig::host
