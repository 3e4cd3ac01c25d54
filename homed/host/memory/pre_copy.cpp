// SPDX-License-Identifier: Apache-2.0
#include "homed/host/memory/pre_copy.h"

#include <fcntl.h>

#include <bit>
#include <chrono>

#include "homed/host/fault.h"
#include "homed/host/ptrace/trace.h"
#include "lib/os/open_descriptors.h"

namespace omig::host {
namespace {

constexpr u64 kPageIsThere = abi::kPageIsPresent | abi::kPageIsSwapped;

Fd open_in_proc(pid_t pid, const char* name) { return Fd(open(proc_file(pid, name).c_str(), O_RDONLY | O_CLOEXEC)); }

Ranges scan_areas(pid_t pid, const Ranges& areas, u64 required) {
  const Fd pagemap = open_in_proc(pid, "pagemap");
  abi::PmScanArg scan{};
  scan.category_mask = required;
  scan.category_anyof_mask = kPageIsThere;
  Ranges found;
  for (const Range& area : areas) {
    const bool walked = walk(pagemap, area, scan, [&](Range range, u64 /*categories*/) {
      found.add(found.end(), range);
      return true;
    });
    if (!walked) found += area;
  }
  return found;
}

u64 written_bytes(pid_t pid, const Ranges& pages) {
  return boost::icl::length(scan_areas(pid, pages, abi::kPageIsWpAllowed | abi::kPageIsWritten));
}

}  // namespace

// One pass over the areas.
class PreCopy::Round {
 public:
  enum class End { complete, outgrown, unreadable, target_failed };

  Round(PreCopy& owner, pid_t pid, PageTarget& target)
      : owner_(owner),
        pid_(pid),
        target_(target),
        pagemap_(open_in_proc(pid, "pagemap")),
        mem_(open_in_proc(pid, "mem")) {}

  // The first round does not ask for marks, which an earlier attempt or a checkpoint may have left.
  End run(const Ranges& areas, bool is_first, const Running* process = nullptr, u64 most_rss_bytes = 0) {
    constexpr u64 kLeastStep = 2 << 20;
    constexpr u64 kMostStep = 32 << 20;
    process_ = process;
    const u64 rss = process != nullptr ? rss_bytes(pid_) : 0;
    const u64 step = std::bit_floor(std::clamp(
        process != nullptr ? std::min(process->may_grow_bytes / 16, rss / 8) : kMostStep, kLeastStep, kMostStep));
    bool has_looked = process == nullptr || !owner_.tracks_writes();
    if (!mem_) return End::unreadable;
    for (const Range& area : areas) {
      // In steps, because what is marked too early is written again before it is sent.
      for (u64 at = area.lower(); at < area.upper();) {
        const u64 end = std::min(at + step, area.upper());
        const std::optional<Ranges> pages = select({at, end}, is_first);
        if (!pages) return End::unreadable;
        selected_ += *pages;
        if (boost::icl::length(selected_) >= std::max(kLeastStep, owner_.bytes_per_look_) && !send_selected())
          return End::target_failed;
        if (!has_looked && sent_bytes_ >= std::max(rss / 4, kLeastStep * 4)) {
          has_looked = true;
          slow_if_rewriting(Range(0, end), areas);
        }
        if (process != nullptr && !pages->empty() && rss_bytes(pid_) > most_rss_bytes)
          return send_selected() ? End::outgrown : End::target_failed;
        // A sanitizer's shadow memory spans terabytes, nearly all of them untouched.
        at = pages->empty() ? first_page_in(pagemap_, {end, area.upper()}) : end;
      }
    }
    return send_selected() ? End::complete : End::target_failed;
  }

  const Ranges& examined() const { return examined_; }
  u64 sent_bytes() const { return sent_bytes_; }

 private:
  // A program that collects garbage rewrites its whole heap all the time. Two rounds would be lost in finding that out.
  void slow_if_rewriting(Range so_far, const Ranges& areas) {
    Ranges marked;
    boost::icl::add_intersection(marked, areas, so_far);
    if (3 * written_bytes(pid_, marked) > sent_bytes_ && !process_->throttle.has_started()) process_->throttle.start();
  }

  // A scan that marks passes over mappings that have come since, so they are sent at the freeze.
  std::optional<Ranges> select(Range range, bool is_first) {
    abi::PmScanArg scan{};
    scan.flags = owner_.tracks_writes() ? abi::kPmScanWpMatching : 0;
    scan.category_mask = owner_.tracks_writes() && !is_first ? abi::kPageIsWritten : 0;
    scan.category_anyof_mask = kPageIsThere;
    scan.return_mask = abi::kPageIsPfnzero;
    Ranges pages;
    const bool walked = walk(pagemap_, range, scan, [&](Range run, u64 categories) {
      if ((categories & abi::kPageIsPfnzero) == 0 || boost::icl::intersects(owner_.copy_.pages, run))
        pages.add(pages.end(), run);
      return true;
    });
    if (owner_.tracks_writes() && !pages.empty()) await_memory_writes();
    return walked ? std::optional(std::move(pages)) : std::nullopt;
  }

  // A read that was under way at the marking has ended by now, or its file is still open. Small steps share this look.
  bool send_selected() {
    const Ranges pages = std::exchange(selected_, {});
    if (!pages.empty() && owner_.tracks_writes() && !owner_.is_last_round_) {
      constexpr u64 kBytesPerDescriptor = 64 << 10;  // Sending these takes several times as long as looking at one.
      const OpenDescriptors descriptors(pid_);
      owner_.bytes_per_look_ = descriptors.size() * kBytesPerDescriptor;
      if (descriptors.may_read_directly(&owner_.direct_mounts_)) owner_.doubtful_ += pages;
    }
    if (!batch_.for_each_of(pages, [this] { return flush(); })) return false;
    owner_.copy_.pages += pages;
    examined_ += pages;
    return true;
  }

  bool flush() {
    if (boost::icl::contains(owner_.shared_, batch_.runs().front().address))
      batch_.read_shared(mem_);
    else
      batch_.read(pid_, mem_);
    batch_.keep_if([&](u64 address, std::span<const u8> page) { return owner_.is_needed(address, page); });
    const u64 bytes = batch_.bytes().size();
    const std::optional<u64> on_link = bytes != 0 ? target_.put(batch_.pages()) : std::optional<u64>(0);
    sent_bytes_ += bytes;
    owner_.statistics_->bytes += bytes;
    owner_.statistics_->saved_bytes += bytes - std::min(bytes, on_link.value_or(bytes));
    if (process_ != nullptr) process_->throttle.note_sent(bytes);
    return on_link.has_value();
  }

  PreCopy& owner_;
  const pid_t pid_;
  PageTarget& target_;
  const Fd pagemap_, mem_;
  const Running* process_ = nullptr;
  PageBatch batch_;
  Ranges selected_, examined_;
  u64 sent_bytes_ = 0;
};

PreCopy::PreCopy(Ranges areas, WriteTracker tracker, PageStatistics* statistics)
    : tracker_(std::move(tracker)), areas_(std::move(areas)), statistics_(statistics) {}

void PreCopy::assume(u64 address, const wire::PageDigest& digest) {
  digests_.exchange(address, digest);
  copy_.pages += Range(address, address + kPageSize);
}

bool PreCopy::is_needed(u64 address, std::span<const u8> page) {
  const auto has_something = [&] {
    return tracks_writes() ? boost::icl::contains(copy_.pages, address) : digests_.has(address);
  };
  if (is_zero_page(page.data()) && !has_something()) {
    statistics_->zero_bytes += kPageSize;
    return false;
  }
  const bool will_compare = (!tracks_writes() || boost::icl::contains(doubtful_, address)) && !is_last_round_;
  if (!will_compare && !digests_.has(address)) return true;
  return digests_.exchange(address, digests_.of(page));
}

bool PreCopy::send_early(const Running& process, const Ranges& part, PageTarget& target) {
  const Round::End end = Round(*this, process.pid, target).run(part, true, &process, ~u64{0});
  if (end == Round::End::complete) sent_early_ = part;
  return end != Round::End::target_failed && target.sync();
}

bool PreCopy::send_rounds(const Running& process, PageTarget& target) {
  using Milliseconds = std::chrono::duration<double, std::milli>;
  constexpr int kMostRounds = 30;
  constexpr int kMostSlowedInVain = 2;
  constexpr u64 kNotWorthARound = 256 << 10;
  constexpr Milliseconds kShortPause{1};
  constexpr Milliseconds kBearablePause{15};  // Slowing a process pauses it for as long.
  const u64 most_rss_bytes = rss_bytes(process.pid) + std::min(process.may_grow_bytes, ~u64{0} / 2);
  u64 sent_before = ~u64{0};
  for (int number = 0, slowed_in_vain = 0; number < kMostRounds && slowed_in_vain < kMostSlowedInVain; ++number) {
    const auto began = std::chrono::steady_clock::now();
    process.throttle.begin_round();
    Round round(*this, process.pid, target);
    const Round::End end =
        round.run(number == 0 ? areas_ - sent_early_ : areas_, number == 0, &process, most_rss_bytes);
    fault_point("round-sent");
    if (end == Round::End::target_failed || !target.sync()) return false;
    has_lost_marks_ = end == Round::End::unreadable;
    if (number == 0 && end == Round::End::outgrown) doubtful_ += copy_.pages - round.examined() - sent_early_;
    if (end != Round::End::complete) break;
    if (number == 0 && !sent_early_.empty()) {  // This round says nothing about the rest.
      if (tracks_writes() && !doubts_marks()) digests_.clear();
      continue;
    }
    if (!tracks_writes()) {
      if (round.sent_bytes() <= kNotWorthARound ||
          round.sent_bytes() > std::exchange(sent_before, round.sent_bytes()) / 2)
        break;
      continue;
    }
    // Those were of the pages that the target had before. From now on the marks tell.
    if (!doubts_marks()) digests_.clear();
    const u64 left = written_bytes(process.pid, areas_);
    const double share = static_cast<double>(left) / static_cast<double>(std::max(round.sent_bytes(), kPageSize));
    const Milliseconds pause = (std::chrono::steady_clock::now() - began) * share;
    if (left <= kNotWorthARound || pause <= (process.throttle.is_strict() ? Throttle::kLongestPause : kShortPause))
      break;
    if (share <= 0.6 || number == 0) continue;
    if (pause <= kBearablePause) break;
    if (process.throttle.has_started())
      ++slowed_in_vain;
    else
      process.throttle.start();
  }
  return true;
}

bool PreCopy::finish(pid_t pid, PageTarget& target, bool has_untracked_writes) {
  copy_.areas = areas_;
  is_last_round_ = true;
  if (tracks_writes()) {
    Round::End end = has_lost_marks_ || has_untracked_writes ? Round::End::unreadable : Round::End::complete;
    if (end == Round::End::complete && doubts_marks()) end = Round(*this, pid, target).run(doubtful_, true);
    if (end == Round::End::unreadable) copy_.verified.emplace();
    return end != Round::End::target_failed;
  }
  Round round(*this, pid, target);
  const bool failed = round.run(areas_, true) == Round::End::target_failed;
  copy_.verified = round.examined();
  return !failed;
}

Ranges pages_in(pid_t pid, const Ranges& areas) { return scan_areas(pid, areas, 0); }

}  // namespace omig::host
