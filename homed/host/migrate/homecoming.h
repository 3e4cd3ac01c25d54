// SPDX-License-Identifier: Apache-2.0
// The way home, step by step, as calls and frames on the deputies' own links. Everything that prepare() does can be
// taken back: until go() the guest may go on where it is.
//
// Home may have an image from which the program could go on should this node be lost. Then nothing is done there at
// once: all of it is staged (preload/engine/stage.cpp), results are not known, and declare() has it carried out.
#pragma once

#include <errno.h>
#include <fmt/format.h>
#include <linux/prctl.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>

#include <algorithm>
#include <cstring>

#include "homed/host/fault.h"
#include "homed/host/memory/advice.h"
#include "homed/host/migrate/disk_layout.h"
#include "homed/host/migrate/home_writer.h"
#include "homed/host/migrate/placed_pins.h"
#include "homed/host/platform/adaptation.h"
#include "homed/host/process/home_room.h"
#include "homed/host/process/recovery.h"
#include "homed/host/ptrace/proc.h"
#include "homed/host/signal/home_signals.h"
#include "lib/abi/membarrier.h"
#include "lib/base/clocks.h"
#include "lib/image/layout.h"
#include "lib/image/sigframe.h"

namespace omig::host {

inline constexpr milliseconds kQuick{5000};  // what a healthy deputy needs for an answer, many times over

class Homecoming {
 public:
  // The guest is frozen for as long as this object exists.
  Homecoming(Guest& guest, const Guest::Threads& threads, const image::Image& image)
      : guest_(guest),
        image_(image),
        lead_(threads.front()),
        // What is staged is there twice, and only a journal has a place for pending signals.
        writer_(lead_->deputy, lead_->slot,
                guest.deputy.can(wire::kAbleToStage) && has_image_at_home(guest) &&
                    (recovery_ != nullptr || image.pending.empty())) {
    for (const auto& t : threads) by_home_tid_[t->home_tid.value] = t;
    if (guest.protection.recovery) home_.copy.pages += guest.protection.recovery->take_outputs() & home_.copy.areas;
  }
  ~Homecoming() { guest_.files.set_pins(std::move(pins_)); }

  // Before prepare(): has home choose between memory and disk for the stage, and for the mappings of a checkpoint.
  // Returns 0, or the negative errno for which neither has room.
  long make_room(bool is_checkpoint) {
    const u64 bytes = rss_bytes(guest_.lead());
    if (!writer_.is_staging() || bytes < kFitsAnyHomeBytes || !guest_.deputy.can(wire::kAbleToRecover)) return 0;
    const long place = lead_->deputy.call(wire::kBeginStageCall, {bytes});
    if (place > 0 && is_checkpoint) disk_ = DiskLayout(lead_->tid, image_.vmas);
    return std::min(place, 0L);
  }

  bool is_on_disk() const { return !disk_.ranges().empty(); }

  bool prepare(Error* reason, PageStatistics* statistics) {
    if (recovery_ != nullptr && !writer_.is_staging()) {
      recovery_->held().post();
      guest_.settle_files(lead_->deputy);
    }
    if (bring_memory(reason, statistics) && hand_over_state(reason) && (writer_.flush() || broken(reason))) return true;
    if (writer_.is_staging()) {
      writer_.flush();
      lead_->deputy.tell(wire::Type::stage, {});  // of nothing: what has come is dropped
      pins_ = pins_before_;
    }
    // Home may have half of it.
    home_.copy = {};
    if (writer_.is_staging() || !edited_) return false;
    pins_ = set_placed_pins_aside(writer_, plan_, pins_);
    home_.has_failed_return = true;
    lose_track();
    return false;
  }

  // After prepare(): it is an image from which the program can go on at home.
  bool declare(Error* reason) {
    has_journal_ = writer_.is_staging() && recovery_ != nullptr;
    if ((has_journal_ && !stage_signals_and_held_calls()) || !writer_.flush()) return broken(reason);
    fault_point("image-staged");
    const long result = declare_image(*lead_, image_.header.actions[wire::kAbortSignal - 1]);
    writer_.end_staging();
    if (result == 0) return true;
    home_.copy = {};
    if (result == -EFBIG) {  // the program's own limit for files: nothing was done; from now on in place
      guest_.deputy.abilities &= ~wire::kAbleToStage;
      pins_ = pins_before_;
    } else {
      if (taken_leave_)
        guest_.deputy.abilities &=
            ~wire::kAbleToStage;  // it must come home, perhaps to where there is too little memory
      lose_track();
    }
    return result == -EPIPE ? broken(reason) : failed(reason, "its image", result);
  }

  // Of one that goes, between prepare() and go(): should this node be lost now, it goes on from what was prepared.
  bool settle(const std::string& why, Error* reason) {
    if (!writer_.is_staging()) return true;
    take_leave(why);
    return declare(reason);
  }

  // After declare(): home maps all of it now. Only the pins that are not in use are left; a restart removes them.
  void keep_layout() {
    home_.vmas = disk_.after(plan_.result);
    std::erase_if(pins_, [](const image::Pin& pin) { return !pin.aside(); });
  }

  // The last word: from here on the guest never runs again.
  // `why`: it comes by itself, kept for those who ask (omctl why); empty: it was told to.
  void go(const std::string& why) {
    guest_.job_meter.count_move();
    guest_.account.settle_with(guest_, lead_->deputy);
    if (!taken_leave_) take_leave(why);
    if (!has_journal_) queue_at_home(guest_, image_);
    GuestTimers::arm_at_home(lead_->deputy, image_.extras);
    std::map<GuestThread*, u64> seqs;
    for (auto& [tid, t] : by_home_tid_)
      seqs[t.get()] = t->deputy.send(wire::Type::go, bytes_of(image_.header.actions[wire::kAbortSignal - 1]));
    for (auto& [t, seq] : seqs) {
      wire::Reply reply;
      receive_reply_within(t->deputy.link(), seq, &reply, kQuick);
    }
  }

 private:
  bool broken(Error* reason) {
    *reason = is_still_frozen(lead_->tid) ? Error{ErrorCode::failed, "the link to its home broke"}
                                          : Error{ErrorCode::no_guest, "it has ended"};
    return false;
  }

  void take_leave(const std::string& why) {
    std::vector<u8> text(kPageHeadroom + sizeof(Anchor::came_home_for));
    why.copy(reinterpret_cast<char*>(text.data() + kPageHeadroom), sizeof(Anchor::came_home_for) - 1);
    writer_.write(kAnchorAddress + offsetof(Anchor, came_home_for), std::span(text).subspan(kPageHeadroom));
    if (const Protected mark = Protected::too_dear; recovery_ != nullptr && recovery_->is_too_dear()) {
      memcpy(text.data() + kPageHeadroom, &mark, sizeof mark);
      writer_.write(kAnchorAddress + offsetof(Anchor, protection), std::span(text).subspan(kPageHeadroom, sizeof mark));
    }
    // Files that lie aside; a child may have some that its parent was just mapping.
    writer_.call(SYS_munmap, {kPinsAddress, kPinsBytes});
    taken_leave_ = true;
  }

  // The held calls come last, so that they are executed only if the checkpoint counts.
  bool stage_signals_and_held_calls() {
    for (const image::Pending& pending : image_.pending) {
      wire::Directed signal{pending.tid != 0 ? by_home_tid_.at(pending.tid)->slot : kMaxSlots};
      memcpy(signal.info, pending.siginfo, sizeof signal.info);
      if (!writer_.stage_frame(lead_->slot, wire::Type::directed, bytes_of(signal))) return false;
    }
    return recovery_->held().stage(
        [&](wire::Type type, auto body) { return writer_.stage_frame(lead_->slot, type, body); });
  }

  // Returns home's mappings afterwards. One for which this fails becomes anonymous memory.
  std::vector<image::Vma> set_moved_mappings_aside() {
    std::vector<image::Vma> left = home_.vmas;
    const auto make_pin = [&](const image::Vma& v, u64 from, u64 bytes, u64 replaced_end) {
      const u64 at = guest_.files.reserve_pin(v.bytes()).value_or(0);
      if (at == 0 || writer_.call(SYS_mremap, {from, bytes, v.bytes(), MREMAP_MAYMOVE | MREMAP_FIXED, at}) < 0) return;
      writer_.try_call(SYS_madvise, {at, v.bytes(), MADV_DONTNEED});
      pins_ = image::moved_pin(pins_, from, bytes, 0);
      pins_.push_back({at, v.bytes(), v.offset, v.file, image::pin_type_of(v)});
      guest_.files.set_pins(pins_);
      image::forget_backing(&left, v.start, replaced_end);
    };
    for (const image::Vma& v : image::moved_by_guest(left, image_.vmas, pins_)) make_pin(v, v.start, v.bytes(), v.end);
    for (const auto& [v, from, bytes] : image::extended_by_guest(left, image_.vmas, pins_))
      make_pin(v, from, bytes, v.end);
    for (const auto& [v, from, bytes] : image::reaching_further(left, image_.vmas, pins_))
      make_pin(v, from, bytes, from + bytes);
    if (!writer_.is_staging()) home_.vmas = left;
    return left;
  }

  bool bring_memory(Error* reason, PageStatistics* statistics) {
    const std::vector<image::Vma> at_home = set_moved_mappings_aside();
    // Of what is staged nobody hears that home has refused it: there only the smallest home could refuse less than
    // this.
    constexpr u64 kSurelyThere = 1 << 30;
    const u64 unreserved = writer_.is_staging() ? std::min(unreserved_bytes(), kSurelyThere) : unreserved_bytes();
    plan_ = image::plan_layout(disk_.before(at_home, home_.copy.areas), image_.vmas, pins_, unreserved);
    for (const image::Edit& e : plan_.edits) {
      if (e.kind != image::EditKind::protect && e.kind != image::EditKind::advise)
        home_.copy.forget(Range(e.start, e.start + e.bytes));
    }
    if (home_.dirty) discard();
    home_.dirty = true;
    return return_segments(reason, statistics) && edit(reason) && send_memory(reason, statistics) &&
           succeed(reprotect_, "memory protection", reason) && set_memory_map(reason) && set_actions(reason) &&
           register_barriers();
  }

  bool failed(Error* reason, const char* what, long error) {
    reason->message = fmt::format("home cannot take it back: {}: {}", what, strerror(static_cast<int>(-error)));
    return false;
  }

  bool succeed(const std::vector<DeputyCall>& calls, const char* what, Error* reason) {
    const long error = writer_.first_error_of(calls);
    return error == 0 || (error == -EPIPE ? broken(reason) : failed(reason, what, error));
  }

  // An attempt has failed in the middle: nobody knows what home maps where, or some of it does not take bytes (a file
  // that somebody has cut off since). The next one maps all of it anew, as memory. What home must have of its own
  // stays: the stack has its arguments, and shared memory is not ours alone.
  void lose_track() {
    std::erase_if(pins_, [](const image::Pin& p) { return !p.aside(); });
    const auto stays = [](const image::Vma& v) {
      return (v.kind != image::VmaKind::anonymous && v.kind != image::VmaKind::file) ||
             (v.flags & (image::kGrowsDown | image::kSegment | image::kSharedReadOnly)) != 0;
    };
    // Of shared memory what the program had given up may be gone: its bytes are home's already.
    Ranges given_up;
    for (const image::Edit& e : plan_.edits) {
      using Kind = image::EditKind;
      if (e.kind == Kind::unmap || e.kind == Kind::map_anonymous || e.kind == Kind::map_pin)
        given_up += Range(e.start, e.start + e.bytes);
    }
    std::vector<image::Vma> known;
    Ranges unknown, taken;
    for (const std::vector<image::Vma>* list : {&home_.vmas, &plan_.result}) {
      for (const image::Vma& v : *list) {
        if (!stays(v)) {
          unknown += Range(v.start, v.end);
        } else if (list == &home_.vmas) {
          Ranges left(Range(v.start, v.end));
          if ((v.flags & image::kSegment) != 0) left -= given_up;
          for (const Range& r : left) known.push_back(image::slice(v, r.lower(), r.upper()));
          taken += left;
        }
      }
    }
    unknown -= taken;
    for (const Range& r : unknown) known.push_back({.start = r.lower(), .end = r.upper(), .flags = image::kFileAtHome});
    std::ranges::sort(known, {}, &image::Vma::start);
    home_.vmas = std::move(known);
  }

  // What an older image or attempt has left, unless it is known to be as it is here.
  void discard() {
    Ranges unknown;
    for (const image::Vma& v : home_.vmas) {
      if (v.kind != image::VmaKind::anonymous && v.kind != image::VmaKind::file) continue;
      if ((v.flags & (image::kSharedReadOnly | image::kSegment)) == 0) unknown += Range(v.start, v.end);
    }
    unknown -= home_.copy.areas;
    for (const Range& r : unknown) writer_.try_call(SYS_madvise, {r.lower(), r.upper() - r.lower(), MADV_DONTNEED});
  }

  // Somebody may have truncated the file of a view.
  u64 bytes_there(const image::Vma& v) {
    writer_.flush();
    const bool is_of_file = image_.files[static_cast<size_t>(v.file)].segment == image::File::Segment::file;
    return is_of_file ? bytes_before_end(lead_->deputy, v.start, v.bytes()) : v.bytes();
  }

  // Before the layout changes: home still maps all of them as it did when the program left.
  bool return_segments(Error* reason, PageStatistics* statistics) {
    if (guest_.files.segments().empty()) return true;
    long error = 0;
    const auto access = [&](u64 added) {
      for (const image::Vma& v : home_.vmas) {
        if (!is_writable_view(v) || (v.prot & PROT_WRITE) != 0 || error < 0) continue;
        error = writer_.call(SYS_mprotect, {v.start, v.bytes(), v.prot | added});
      }
      return error >= 0;
    };
    RunTarget sink([&](u64 address, std::span<u8> bytes) { return writer_.write(address, bytes); });
    if (!access(PROT_READ | PROT_WRITE)) return failed(reason, "shared memory", error);
    std::vector<image::Vma> views = home_.vmas;
    for (image::Vma& v : views)
      if (is_writable_view(v)) v.end = v.start + bytes_there(v);
    std::erase_if(views, [](const image::Vma& v) { return v.start == v.end; });
    // Should this attempt fail, home has some of it.
    const SegmentHashes as_came = std::exchange(home_.segments_as_came, {});
    if (!send_segments(views, image_.files, read_from(guest_.files.segments()), sink, &as_came, statistics))
      return broken(reason);
    return access(0) || failed(reason, "shared memory", error);
  }

  DeputyCall call_for(const image::Edit& e, u64 more_flags = 0) const {
    using Kind = image::EditKind;
    if (e.kind == Kind::unmap) return {SYS_munmap, {e.start, e.bytes}};
    // Remapping no bytes makes a second view of shared memory (mremap(2)).
    if (e.kind != Kind::map_anonymous)
      return {SYS_mremap,
              {e.from, e.kind == Kind::map_pin ? e.bytes : 0, e.bytes, MREMAP_MAYMOVE | MREMAP_FIXED, e.start}};
    if (disk_.has(e.start)) return {wire::kMapOnDiskCall, {e.start, e.bytes}};
    const u64 flags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED | more_flags |
                      ((e.flags & image::kGrowsDown) != 0 ? MAP_GROWSDOWN : 0) |
                      ((e.flags & image::kExtensibleUnreserved) != 0 ? MAP_NORESERVE : 0);
    // Addresses that are only reserved must not count against a limit of data.
    const bool is_reserved = (e.prot & PROT_WRITE) == 0 && guest_.account.get().data_bytes.soft != RLIM_INFINITY;
    return {SYS_mmap, {e.start, e.bytes, is_reserved ? e.prot : PROT_READ | PROT_WRITE, flags, ~0ull, 0}};
  }

  // Makes all edits of these kinds together. Returns the first error, or 0.
  long edit_all(std::initializer_list<image::EditKind> kinds) {
    using Kind = image::EditKind;
    const auto needs_call = [](const image::Edit& e) { return e.kind != Kind::map_pin || e.from != e.start; };
    std::vector<image::Edit> edits = plan_.edits;
    std::erase_if(edits, [&](const image::Edit& e) { return std::ranges::count(kinds, e.kind) == 0; });
    std::vector<DeputyCall> calls;
    for (const image::Edit& e : edits)
      if (needs_call(e)) calls.push_back(call_for(e));
    const std::vector<long> results = writer_.call_all(calls);
    long error = 0;
    for (auto next = results.begin(); const image::Edit& e : edits) {
      long result = needs_call(e) ? *next++ : 0;
      if (result == -ENOMEM && e.kind == Kind::map_anonymous && error == 0) {
        writer_.try_call(SYS_munmap, {kPinsAddress, kPinsBytes});  // What still lies aside is not needed, and counts.
        std::erase_if(pins_, [](const image::Pin& p) { return p.aside(); });
        result = writer_.first_error_of({call_for(e, MAP_NORESERVE)});
      }
      if (result >= 0 && e.kind == Kind::map_pin) pins_ = image::moved_pin(pins_, e.from, e.bytes, e.start);
      if (error == 0) error = std::min(result, 0L);
    }
    return error;
  }

  // The kernel would not merge a new mapping with the stack, whose bounds runtimes read from /proc. It extends the
  // stack when it reads an empty path below it.
  void grow_stack() {
    const auto stack =
        std::ranges::find_if(home_.vmas, [](const image::Vma& v) { return v.flags & image::kGrowsDown; });
    if (stack == home_.vmas.end() || is_on_disk()) return;
    const u64 free_from = stack == home_.vmas.begin() ? 0 : std::prev(stack)->end;
    std::vector<image::Edit*> parts;
    u64 lowest = stack->start;
    for (image::Edit& e : plan_.edits | std::views::reverse)
      if (e.kind == image::EditKind::map_anonymous && (e.flags & image::kGrowsDown) != 0 && e.start >= free_from &&
          e.start + e.bytes == lowest)
        lowest = parts.emplace_back(&e)->start;
    // A larger stack does no harm to an earlier checkpoint, so this is not staged.
    if (parts.empty() || !writer_.flush() || lead_->deputy.call(SYS_access, {lowest, F_OK}) != -ENOENT) return;
    for (image::Edit* const e : parts) e->kind = image::EditKind::protect;
  }

  // A new view needs the old one, and anonymous memory may need the room of the pins.
  bool edit(Error* reason) {
    using Kind = image::EditKind;
    edited_ = true;
    long error = edit_all({Kind::view_segment});
    if (error == 0) error = edit_all({Kind::unmap, Kind::map_pin});
    if (error == 0) grow_stack();
    if (error == 0) error = edit_all({Kind::map_anonymous});
    if (error != 0) return failed(reason, "memory layout", error);
    for (const image::Edit& e : plan_.edits) {
      const bool has_protection = e.kind == Kind::map_anonymous && e.prot == (PROT_READ | PROT_WRITE);
      if (e.kind == Kind::advise) {
        for (const Advice& a : kAdvices)
          if (const bool wanted = (e.flags & a.flag) != 0; wanted != ((e.from & a.flag) != 0))
            writer_.try_call(SYS_madvise, {e.start, e.bytes, wanted ? a.on : a.off});
      } else if (e.kind != Kind::unmap && !has_protection) {
        reprotect_.push_back({SYS_mprotect, {e.start, e.bytes, e.prot}});
      }
    }
    return true;
  }

  bool send_memory(Error* reason, PageStatistics* statistics) {
    std::vector<bool> there(image_.files.size(), true);
    std::vector<image::Vma> others = plan_.result;
    std::erase_if(others, [&](const image::Vma& v) { return contains(home_.copy.areas, Range(v.start, v.end)); });
    for (const Preparation& p : preparations(lead_->tid, others)) fresh_ += Range(p.used_start, p.used_end);
    fresh_ -= home_.copy.areas + disk_.ranges();
    size_t at = 0;
    long error = 0;
    // Looking for truncated files takes round trips, so that waits until one may have refused its pages.
    const bool may_lack_room = home_.has_failed_return && !writer_.is_staging() && writer_.flush();
    const Ranges behind_ends = may_lack_room ? behind_ends_of_pins(lead_->deputy, plan_) : Ranges();
    RunTarget sink([&](u64 address, std::span<u8> bytes) {
      if (const auto behind = behind_ends.find(Range(address, address + bytes.size())); behind != behind_ends.end())
        bytes = bytes.first(std::max(behind->lower(), address) - address);
      if (bytes.empty()) return true;
      while (at < plan_.result.size() && plan_.result[at].end <= address) ++at;
      if (at < plan_.result.size() && opened_ != plan_.result[at].start) writable_first(plan_.result[at]);
      if (at < plan_.result.size()) take_memory(address, plan_.result[at].end);
      if (writer_.is_staging() && !send_held(&error)) return false;  // A staged call takes no round trip.
      return unprotect_.empty() ? writer_.write(address, bytes) : hold(address, bytes, &error);
    });
    const u64 kept_from = page_down(guest_.header.mm.arg_start), kept_to = page_up(guest_.header.mm.env_end);
    const PageRequest request{plan_.result, there, Range(kept_from, kept_to), &home_.copy};
    // Home's old guards would refuse the bytes.
    for (const image::Vma& v : plan_.result) {
      if (image_.header.advised != 0 && (v.flags & image::kRemote) == 0 &&
          (v.kind == image::VmaKind::anonymous || v.kind == image::VmaKind::file))
        writer_.try_call(SYS_madvise, {v.start, v.bytes(), kMadvGuardRemove});
    }
    Ranges guards, gone;
    if (!send_pages(lead_->tid, request, sink, statistics, &guards, &gone) || !send_held(&error))
      return error < 0 ? failed(reason, "memory protection", error) : broken(reason);
    for (const Range& r : guards) writer_.try_call(SYS_madvise, {r.lower(), r.upper() - r.lower(), kMadvGuardInstall});
    return take_back(gone, reason);
  }

  // Each library has a few pages, which wait here so that one round trip makes many mappings writable.
  bool hold(u64 address, std::span<const u8> bytes, long* error) {
    constexpr u64 kMostBytes = 2 << 20;
    std::vector<u8>& copy = held_.emplace_back(address, kPageHeadroom).second;
    copy.insert(copy.end(), bytes.begin(), bytes.end());
    held_bytes_ += copy.size();
    return held_bytes_ < kMostBytes || send_held(error);
  }

  bool send_held(long* error) {
    held_bytes_ = 0;
    *error = writer_.first_error_of(std::exchange(unprotect_, {}));
    for (auto& [address, copy] : std::exchange(held_, {}))
      if (*error != 0 || !writer_.write(address, std::span(copy).subspan(kPageHeadroom))) return false;
    return *error == 0;
  }

  // What home has of an older image and the guest has given up since.
  bool take_back(const Ranges& gone, Error* reason) {
    std::vector<DeputyCall> calls;
    for (const image::Vma& v : plan_.result) {
      Ranges here;
      boost::icl::add_intersection(here, gone, Range(v.start, v.end));
      for (const Range& r : here) {
        const int advice = disk_.has(r.lower()) ? MADV_REMOVE : MADV_DONTNEED;
        calls.push_back({SYS_madvise, {r.lower(), r.upper() - r.lower(), advice}});
      }
    }
    return succeed(calls, "memory", reason);
  }

  // Home gave its memory back. It is taken again in large steps: a fault for each page costs more than its bytes.
  void take_memory(u64 address, u64 mapping_end) {
    constexpr u64 kStep = 32 << 20;
    if (!boost::icl::contains(fresh_, address)) return;
    const Range step(address, std::min(address + kStep, mapping_end));
    Ranges now;
    boost::icl::add_intersection(now, fresh_, step);
    for (const Range& r : now) writer_.try_call(SYS_madvise, {r.lower(), r.upper() - r.lower(), kMadvPopulateWrite});
    fresh_ -= step;
  }

  // Home's mapping must be writable while its pages arrive.
  void writable_first(const image::Vma& vma) {
    opened_ = vma.start;
    const auto home = std::upper_bound(home_.vmas.begin(), home_.vmas.end(), vma.start,
                                       [](u64 a, const image::Vma& v) { return a < v.end; });
    // What has lain aside cannot be written yet, whatever was here before.
    const bool pinned = std::ranges::any_of(plan_.edits, [&](const image::Edit& e) {
      return e.kind == image::EditKind::map_pin && e.start < vma.end && e.start + e.bytes > vma.start;
    });
    const bool writable = !pinned && (vma.prot & PROT_WRITE) != 0 && home != home_.vmas.end() &&
                          home->start <= vma.start && home->end >= vma.end && (home->prot & PROT_WRITE) != 0;
    if (writable) return;
    unprotect_.push_back({SYS_mprotect, {vma.start, vma.bytes(), PROT_READ | PROT_WRITE}});
    reprotect_.push_back({SYS_mprotect, {vma.start, vma.bytes(), vma.prot}});
  }

  bool set_memory_map(Error* reason) {
    struct {
      image::MmMap mm;
      u64 auxv;
      u32 auxv_bytes;
      u32 exe_fd;
      u8 vector[sizeof(image::Header::auxv)];
    } map{image_.header.mm, 0, image_.header.auxv_bytes, ~0u, {}};
    memcpy(map.vector, image_.header.auxv, sizeof map.vector);
    constexpr u32 kVectorAt = offsetof(decltype(map), vector);
    const Argument described = Argument::in(bytes_of(map)).with_pointer(offsetof(decltype(map), auxv), kVectorAt);
    const long result = writer_.call(SYS_prctl, {PR_SET_MM, PR_SET_MM_MAP, described, kVectorAt, 0});
    return result >= 0 || failed(reason, "memory map", result);
  }

  // Those that it has made away; home still has the others.
  bool register_barriers() {
    for (const u32 command : abi::kRegistrations)
      if ((image_.header.barriers & command) != 0) writer_.try_call(SYS_membarrier, {command, 0, 0});
    return true;
  }

  bool set_actions(Error* reason) {
    std::vector<DeputyCall> calls;
    for (u64 signal = 1; signal <= 64; ++signal)
      if (signal != SIGKILL && signal != SIGSTOP && signal != static_cast<u64>(wire::kAbortSignal))
        calls.push_back({SYS_rt_sigaction, {signal, Argument::in(bytes_of(image_.header.actions[signal - 1])), 0, 8}});
    return succeed(calls, "signal actions", reason);
  }

  bool hand_over_state(Error* reason) {
    std::map<GuestThread*, u64> seqs;
    for (const image::Thread& original : image_.threads) {
      const auto& t = by_home_tid_.at(original.tid);
      image::Thread thread = original;
      const Rest rest = rest_at_home(*t, &thread);
      const std::vector<u8> frame = make_signal_frame(thread, slot_address(t->slot) + kSlotFrame,
                                                      guest_.context.facts.adaptation->converts_registers());
      wire::ResumeState state;
      state.fs_base = thread.regs.fs_base;
      state.gs_base = thread.regs.gs_base;
      state.clear_child_tid = thread.clear_child_tid;
      state.robust_list = thread.robust_list;
      state.robust_bytes = thread.robust_bytes;
      state.rseq = thread.rseq;
      state.rseq_bytes = thread.rseq_bytes;
      state.rseq_signature = thread.rseq_signature;
      state.altstack_sp = thread.altstack_sp;
      state.altstack_bytes = thread.altstack_bytes;
      state.altstack_flags = thread.altstack_flags;
      state.frame_bytes = static_cast<u32>(frame.size());
      state.fpstate_offset = kFrameFpstateOffset;
      state.threads = static_cast<u32>(image_.threads.size());
      state.cut_short = thread.cut_short;
      state.done_bytes = thread.done_bytes;
      state.rest_deadline_ns = rest.deadline_ns;
      state.rest_original = rest.original;
      state.rest_how = static_cast<u32>(rest.how);
      state.rest_argument = rest.argument;
      std::vector<u8> body(sizeof state + frame.size());
      memcpy(body.data(), &state, sizeof state);
      memcpy(body.data() + sizeof state, frame.data(), frame.size());
      if (writer_.is_staging()) {
        if (!writer_.stage_frame(t->slot, wire::Type::resume_state, body)) return broken(reason);
        continue;
      }
      seqs[t.get()] = t->deputy.send(wire::Type::resume_state, body);
    }
    long error = 0;
    for (auto& [t, seq] : seqs) {
      const std::optional<wire::Reply> reply = t->deputy.await_reply(seq);
      if (!reply) return broken(reason);
      error = std::min<long>(error, reply->ret);
    }
    return error == 0 || failed(reason, "thread state", error);
  }

  // A wait cut short by the freeze is issued again by the thread itself at home: its registers must name the rest only.
  Rest rest_at_home(GuestThread& t, image::Thread* thread) const {
    Rest rest{};
    const user_regs_struct& r = thread->regs;
    const std::array<u64, 4> call_now{r.rax, r.rdi, r.rsi, r.rdx};
    if (call_now != t.restart.wait_call) return rest;
    const u64 now = static_cast<u64>(clock_ns(CLOCK_MONOTONIC) + guest_.context.facts.monotonic_offset_ns);
    wait_for_the_rest(thread, now, slot_address(t.slot) + kSlotRest, &rest);
    return rest;
  }

  Guest& guest_;
  HomeMemory& home_ = guest_.home_memory;
  Recovery* const recovery_ = recovery_of(guest_);
  std::vector<image::Pin> pins_ = guest_.files.pins().list;
  const image::Image& image_;
  std::map<i32, std::shared_ptr<GuestThread>> by_home_tid_;
  std::shared_ptr<GuestThread> lead_;
  HomeWriter writer_;
  DiskLayout disk_;
  image::LayoutPlan plan_;
  std::vector<DeputyCall> unprotect_, reprotect_;
  std::vector<std::pair<u64, std::vector<u8>>> held_;  // These pages wait for the calls in unprotect_.
  u64 held_bytes_ = 0;
  const std::vector<image::Pin> pins_before_ = pins_;
  bool has_journal_ = false;  // Home queues the pending signals itself.
  bool edited_ = false;       // home's layout is no longer what it was
  bool taken_leave_ = false;  // home has the reason, and nothing lies aside
  u64 opened_ = ~0ull;
  Ranges fresh_;
};

}  // namespace omig::host
