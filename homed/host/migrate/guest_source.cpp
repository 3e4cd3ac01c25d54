// SPDX-License-Identifier: Apache-2.0
#include "homed/host/migrate/guest_source.h"

#include <fmt/format.h>

#include "homed/host/coherence/borrowing.h"
#include "homed/host/coherence/robust_words.h"
#include "homed/host/fault.h"
#include "homed/host/memory/source.h"
#include "homed/host/platform/adaptation.h"
#include "homed/host/ptrace/freeze.h"
#include "homed/host/ptrace/proc.h"
#include "homed/host/signal/signal_relay.h"
#include "lib/base/patience.h"
#include "lib/image/layout.h"

namespace omig::host {
namespace {

// Touching that part sends the guest home from here, but the next node would show it zeros.
bool lacks_end_of_mapping(const Guest& guest, const image::Image& image) {
  const auto further = image::reaching_further(guest.home_memory.vmas, image.vmas, guest.files.pins().list);
  return std::ranges::any_of(image.vmas, [&](const image::Vma& vma) {
    const auto ends_here = [&](const image::Extension& each) {
      return each.mapping.file == vma.file && each.mapping.offset + each.mapping.bytes() == vma.offset + vma.bytes();
    };
    u8 last = 0;
    return std::ranges::any_of(further, ends_here) && !read_memory(guest.lead(), vma.end - 1, &last, 1);
  });
}

// Such a deputy answers no order. The one for this move may have overtaken the SIGCONT.
bool stays_stopped_at_home(Guest& guest) {
  constexpr milliseconds kForSigcont{250};
  return !Patience(kForSigcont).until([&](milliseconds) {
    if (!guest.signals->job_control().is_stopped_at_home()) return true;
    std::this_thread::sleep_for(milliseconds(1));
    return false;
  });
}

}  // namespace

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
                            .groups_digest = visit.groups_digest,
                            .quota_free_devices = visit.quota_free_devices,
                            .expects_sharing = guest_.replicas != nullptr,
                            .home_keeps = guest_.home_memory.pages != HomeMemory::Pages::none,
                            .clocks = visit.adaptation->clocks(),
                            .borrowed = guest_.borrowed.views()};
  return Offer{request, &*offered_, std::move(mappings.vmas), false, guest_.protection.is_exact};
}

Expected<Snapshot> GuestSource::freeze() {
  if (stays_stopped_at_home(guest_)) return failure(ErrorCode::stopped, kStopped);
  freezes_.lock();
  if (guest_.is_ending()) return guest_ended();
  Expected<image::Image> image = failure(ErrorCode::home_is_silent, "the link to its home broke");
  bool has_stopped_some = false;
  if (const auto answer = guest_.signals->silence(goes_home_); answer == SignalLink::Answer::given) {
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
  } else if (answer == SignalLink::Answer::stopped) {
    image = failure(ErrorCode::stopped, kStopped);
  }
  if (image && offered_ && !maps_only_offered_files(*image))
    image = failure(ErrorCode::busy, "busy: it has just mapped a file, try again");
  if (image && offered_ && lacks_end_of_mapping(guest_, *image))
    image = failure("it has extended a mapping beyond what this node has of its file; move it home first");
  if (!image) {
    if (has_stopped_some)
      resume();
    else
      guest_.signals->end_silence();
    return failure(image.error());
  }
  guest_.idle_deputies.end_all();
  guest_.settle_files(threads_.front()->deputy);
  hand_over_borrowed_mutexes(guest_);
  write_back_pages(guest_, threads_.front()->deputy);
  guest_.proc_files.settle(threads_.front()->deputy);
  if (offered_) fault_point("relay-captured");
  return Snapshot{std::move(*image), read_from(guest_.files.segments())};
}

bool GuestSource::has_memory_file() { return guest_.proc_files.has_memory_file(threads_.front()->deputy); }

// The mapping gate is closed since the offer, but mremap is not trapped and may have reached more of a file.
bool GuestSource::maps_only_offered_files(const image::Image& image) const {
  return std::ranges::equal(offered_->files(), image.files, [](const image::File& then, const image::File& now) {
    return now.segment != image::File::Segment::no || page_up(then.size_bytes) >= now.size_bytes;
  });
}

// Other guests of that home would fail likewise, and each would stand still until its deputy has given up.
static Error why_not_taken_over(const std::string& node, int error) {
  constexpr std::array kOfNetwork{ECONNRESET, ECONNREFUSED, ETIMEDOUT, EHOSTUNREACH, ENETUNREACH};
  const std::string reason = fmt::format("{} did not take over: {}", node, std::strerror(error));
  if (!std::ranges::contains(kOfNetwork, error)) return {ErrorCode::failed, reason};
  return {ErrorCode::unfit_for_user, reason + "; check that the program's home can reach it"};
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
      moved = failure(why_not_taken_over(route.node, static_cast<int>(-stays->ret)));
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
