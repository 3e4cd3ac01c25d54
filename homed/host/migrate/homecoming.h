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
  Homecoming(Guest& guest, const Guest::Threads& threads, const image::Image& image) : guest_(guest), image_(image) {
    for (const auto& t : threads) by_home_tid_[t->home_tid.value] = t;
    lead_ = by_home_tid_.at(image.threads.front().tid);
    // What is staged is there twice, and only a journal has a place for pending signals.
    staging_ = guest.deputy.can(wire::kAbleToStage) && has_image_at_home(guest) &&
               (recovery_ != nullptr || image.pending.empty());
    if (guest.protection.recovery) home_.copy.pages += guest.protection.recovery->take_outputs() & home_.copy.areas;
  }
  ~Homecoming() { guest_.files.set_pins(std::move(pins_)); }

  // Before prepare(): has home choose between memory and disk for the stage, and for the mappings of a checkpoint.
  // Returns 0, or the negative errno for which neither has room.
  long make_room(bool is_checkpoint) {
    const u64 bytes = rss_bytes(guest_.lead());
    if (!staging_ || bytes < kFitsAnyHomeBytes || !guest_.deputy.can(wire::kAbleToRecover)) return 0;
    const long place = lead_->deputy.call(wire::kBeginStageCall, {bytes});
    if (place > 0 && is_checkpoint) disk_ = DiskLayout(lead_->tid, image_.vmas);
    return std::min(place, 0L);
  }

  bool is_on_disk() const { return !disk_.ranges().empty(); }

  bool prepare(Error* reason, PageStatistics* statistics) {
    if (recovery_ != nullptr && !staging_) {
      recovery_->held().post();
      guest_.settle_files(lead_->deputy);
    }
    if (bring_memory(reason, statistics) && hand_over_state(reason) && (flush() || broken(reason))) return true;
    if (staging_) {
      flush();
      lead_->deputy.tell(wire::Type::stage, {});  // of nothing: what has come is dropped
      pins_ = pins_before_;
    }
    // Home may have half of it.
    home_.copy = {};
    if (!staging_ && edited_) lose_track();
    return false;
  }

  // After prepare(): it is an image from which the program can go on at home.
  bool declare(Error* reason) {
    has_journal_ = staging_ && recovery_ != nullptr;
    if ((has_journal_ && !stage_signals_and_held_calls()) || !flush()) return broken(reason);
    fault_point("image-staged");
    const long result = declare_image(*lead_, image_.header.actions[wire::kAbortSignal - 1]);
    staging_ = false;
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
    if (!staging_) return true;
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
    write_home(kAnchorAddress + offsetof(Anchor, came_home_for), std::span(text).subspan(kPageHeadroom));
    if (const Protected mark = Protected::too_dear; recovery_ != nullptr && recovery_->is_too_dear()) {
      memcpy(text.data() + kPageHeadroom, &mark, sizeof mark);
      write_home(kAnchorAddress + offsetof(Anchor, protection), std::span(text).subspan(kPageHeadroom, sizeof mark));
    }
    // Files that lie aside; a child may have some that its parent was just mapping.
    call(SYS_munmap, {kPinsAddress, kPinsBytes});
    taken_leave_ = true;
  }

  enum class Result { matters, does_not_matter };
  // Its result; 0 if it is staged.
  long call(u32 nr, std::initializer_list<Argument> args, Result result = Result::matters) {
    if (!staging_) return lead_->deputy.call(nr, args);
    const wire::Staged staged{lead_->slot, result == Result::does_not_matter ? 1u : 0u};
    return stage(staged, encode_call(nr, args, lead_->deputy.next_seq())) ? 0 : -EPIPE;
  }

  // Advice, and the like. Nobody waits for its result.
  void try_call(u32 nr, std::initializer_list<Argument> args) {
    if (staging_) {
      call(nr, args, Result::does_not_matter);
    } else {
      const syscalls::Bytes frame = encode_call(nr, args, 0, wire::kCallUnanswered);
      lead_->deputy.send_calls({&frame, 1});
    }
  }

  bool stage(const wire::Staged& staged, std::span<const u8> frame) {
    const wire::Frame head{wire::Type::stage, static_cast<u32>(sizeof staged + frame.size()), lead_->deputy.next_seq()};
    return send(bytes_of(head)) && send(bytes_of(staged)) && send(frame);
  }

  // A checkpoint has hundreds of small frames, which travel together.
  bool send(std::span<const u8> bytes) {
    if (unsent_.size() + bytes.size() > wire::kMaxRecord && !flush()) return false;
    if (!staging_ || bytes.size() > wire::kMaxRecord) return lead_->deputy.link().send(bytes.data(), bytes.size());
    unsent_.insert(unsent_.end(), bytes.begin(), bytes.end());
    return true;
  }

  bool flush() {
    const bool is_sent = unsent_.empty() || lead_->deputy.link().send(unsent_.data(), unsent_.size());
    unsent_.clear();
    return is_sent;
  }

  // The held calls come last, so that they are executed only if the checkpoint counts.
  bool stage_signals_and_held_calls() {
    for (const image::Pending& pending : image_.pending) {
      wire::Directed signal{pending.tid != 0 ? by_home_tid_.at(pending.tid)->slot : kMaxSlots};
      memcpy(signal.info, pending.siginfo, sizeof signal.info);
      if (!stage_frame(*lead_, wire::Type::directed, bytes_of(signal))) return false;
    }
    return recovery_->held().stage([&](wire::Type type, auto body) { return stage_frame(*lead_, type, body); });
  }

  bool bring_memory(Error* reason, PageStatistics* statistics) {
    // Of what is staged nobody hears that home has refused it: there only the smallest home could refuse less than
    // this.
    constexpr u64 kSurelyThere = 1 << 30;
    const u64 unreserved = staging_ ? std::min(unreserved_bytes(), kSurelyThere) : unreserved_bytes();
    plan_ = image::plan_layout(disk_.before(home_.vmas, home_.copy.areas), image_.vmas, pins_, unreserved);
    for (const image::Edit& e : plan_.edits) {
      if (e.kind != image::EditKind::protect && e.kind != image::EditKind::advise)
        home_.copy.forget(Range(e.start, e.start + e.bytes));
    }
    if (home_.dirty) discard();
    home_.dirty = true;
    return return_segments(reason, statistics) && edit(reason) && send_memory(reason, statistics) && protect(reason) &&
           set_memory_map(reason) && set_actions(reason) && register_barriers();
  }

  bool failed(Error* reason, const char* what, long error) {
    reason->message = fmt::format("home cannot take it back: {}: {}", what, strerror(static_cast<int>(-error)));
    return false;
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
    for (const Range& r : unknown) try_call(SYS_madvise, {r.lower(), r.upper() - r.lower(), MADV_DONTNEED});
  }

  // Of a view of a file at home that somebody has cut off: behind its end no byte has a place, natively either.
  u64 bytes_there(const image::Vma& v) {
    constexpr u64 kPopulateRead = 22;  // MADV_POPULATE_READ: EFAULT where a touch is a SIGBUS
    flush();
    const auto there = [&](u64 page) {
      return lead_->deputy.call(SYS_madvise, {v.start + page * kPageSize, kPageSize, kPopulateRead}) != -EFAULT;
    };
    u64 good = 0, bad = v.bytes() / kPageSize;
    if (image_.files[static_cast<size_t>(v.file)].segment != image::File::Segment::file || there(bad - 1))
      return v.bytes();
    while (good < bad) {
      const u64 middle = (good + bad) / 2;
      if (there(middle))
        good = middle + 1;
      else
        bad = middle;
    }
    return good * kPageSize;
  }

  // Before the layout changes: home still maps all of them as it did when the program left.
  bool return_segments(Error* reason, PageStatistics* statistics) {
    if (guest_.files.segments().empty()) return true;
    long error = 0;
    const auto access = [&](u64 added) {
      for (const image::Vma& v : home_.vmas) {
        if (!is_writable_view(v) || (v.prot & PROT_WRITE) != 0 || error < 0) continue;
        error = call(SYS_mprotect, {v.start, v.bytes(), v.prot | added});
      }
      return error >= 0;
    };
    RunTarget sink([&](u64 address, std::span<u8> bytes) { return write_home(address, bytes); });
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

  bool write_home(u64 address, std::span<u8> bytes) {
    // Home says now and then how far it is, so that a link that breaks meanwhile can be made again (sealed.h).
    constexpr u64 kUnheard = 8 << 20;
    if ((unheard_ += bytes.size()) >= kUnheard) {
      unheard_ = 0;
      flush();
      lead_->deputy.call(SYS_getppid, {});
    }
    struct Head {
      wire::Frame stage;
      wire::Staged staged;
      wire::Frame write;
      u64 address;
    };
    static_assert(sizeof(Head) == 48 && sizeof(Head) <= kPageHeadroom, "as it is sent");
    Head head{
        {}, {lead_->slot}, {wire::Type::write_memory, static_cast<u32>(sizeof address + bytes.size()), 0}, address};
    head.write.seq = lead_->deputy.next_seq();
    head.stage = {wire::Type::stage, static_cast<u32>(sizeof head - sizeof head.stage + bytes.size()),
                  lead_->deputy.next_seq()};
    u8* const at = bytes.data() - sizeof head;
    memcpy(at, &head, sizeof head);
    const size_t skipped = staging_ ? 0 : offsetof(Head, write);
    return send({at + skipped, sizeof head - skipped + bytes.size()});
  }

  bool edit(Error* reason) {
    edited_ = true;
    for (const image::Edit& e : plan_.edits) {
      long result = 0;
      if (e.kind == image::EditKind::unmap) {
        result = call(SYS_munmap, {e.start, e.bytes});
      } else if (e.kind == image::EditKind::map_anonymous && disk_.has(e.start)) {
        result = call(wire::kMapOnDiskCall, {e.start, e.bytes});
      } else if (e.kind == image::EditKind::map_anonymous) {
        const u64 flags =
            MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED | ((e.flags & image::kGrowsDown) != 0 ? MAP_GROWSDOWN : 0);
        const u64 reservation = (e.flags & image::kExtensibleUnreserved) != 0 ? MAP_NORESERVE : 0;
        result = call(SYS_mmap, {e.start, e.bytes, PROT_READ | PROT_WRITE, flags | reservation, ~0ull, 0});
        if (result == -ENOMEM) {  // what still lies aside is not needed any more, and counts
          call(SYS_munmap, {kPinsAddress, kPinsBytes});
          std::erase_if(pins_, [](const image::Pin& p) { return p.aside(); });
        }
        if (result == -ENOMEM)
          result = call(SYS_mmap, {e.start, e.bytes, PROT_READ | PROT_WRITE, flags | MAP_NORESERVE, ~0ull, 0});
        if (result >= 0) result = 0;
        if ((e.prot & (PROT_READ | PROT_WRITE | PROT_EXEC)) != (PROT_READ | PROT_WRITE))
          reprotect_.push_back({e.start, e.bytes, e.prot});
      } else if (e.kind == image::EditKind::map_pin) {
        if (e.from != e.start)
          result = call(SYS_mremap, {e.from, e.bytes, e.bytes, MREMAP_MAYMOVE | MREMAP_FIXED, e.start});
        if (result >= 0) {
          result = 0;
          pins_ = image::moved_pin(pins_, e.from, e.bytes, e.start);
          reprotect_.push_back({e.start, e.bytes, e.prot});
        }
      } else if (e.kind == image::EditKind::advise) {
        for (const Advice& a : kAdvices) {
          const bool wanted = (e.flags & a.flag) != 0;
          if (wanted != ((e.from & a.flag) != 0)) try_call(SYS_madvise, {e.start, e.bytes, wanted ? a.on : a.off});
        }
      } else if (e.kind == image::EditKind::view_segment) {
        // Of nothing: a second view of shared memory (mremap(2)).
        result = call(SYS_mremap, {e.from, 0, e.bytes, MREMAP_MAYMOVE | MREMAP_FIXED, e.start});
        if (result >= 0) {
          result = 0;
          reprotect_.push_back({e.start, e.bytes, e.prot});
        }
      } else {
        reprotect_.push_back({e.start, e.bytes, e.prot});
      }
      if (result < 0) return failed(reason, "memory layout", result);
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
    RunTarget sink([&](u64 address, std::span<u8> bytes) {
      while (at < plan_.result.size() && plan_.result[at].end <= address) ++at;
      if (at < plan_.result.size() && opened_ != plan_.result[at].start && writable_first(plan_.result[at], &error) < 0)
        return false;
      if (at < plan_.result.size()) take_memory(address, plan_.result[at].end);
      return write_home(address, bytes);
    });
    const u64 kept_from = page_down(guest_.header.mm.arg_start), kept_to = page_up(guest_.header.mm.env_end);
    const PageRequest request{plan_.result, there, Range(kept_from, kept_to), &home_.copy};
    // Home's old guards would refuse the bytes.
    for (const image::Vma& v : plan_.result) {
      if (image_.header.advised != 0 && v.kind == image::VmaKind::anonymous)
        try_call(SYS_madvise, {v.start, v.bytes(), kMadvGuardRemove});
    }
    Ranges guards, gone;
    if (!send_pages(lead_->tid, request, sink, statistics, &guards, &gone))
      return error < 0 ? failed(reason, "memory protection", error) : broken(reason);
    for (const Range& r : guards) try_call(SYS_madvise, {r.lower(), r.upper() - r.lower(), kMadvGuardInstall});
    return take_back(gone, reason);
  }

  // What home has of an older image and the guest has given up since.
  bool take_back(const Ranges& gone, Error* reason) {
    for (const image::Vma& v : plan_.result) {
      Ranges here;
      boost::icl::add_intersection(here, gone, Range(v.start, v.end));
      for (const Range& r : here) {
        const int advice = disk_.has(r.lower()) ? MADV_REMOVE : MADV_DONTNEED;
        const long error = call(SYS_madvise, {r.lower(), r.upper() - r.lower(), advice});
        if (error < 0) return failed(reason, "memory", error);
      }
    }
    return true;
  }

  // Home gave its memory back. It is taken again in large steps: a fault for each page costs more than its bytes.
  void take_memory(u64 address, u64 mapping_end) {
    constexpr u64 kStep = 32 << 20, kPopulateWrite = 23;  // MADV_POPULATE_WRITE, Linux 5.14; without it: page by page
    if (!boost::icl::contains(fresh_, address)) return;
    const Range step(address, std::min(address + kStep, mapping_end));
    Ranges now;
    boost::icl::add_intersection(now, fresh_, step);
    for (const Range& r : now) try_call(SYS_madvise, {r.lower(), r.upper() - r.lower(), kPopulateWrite});
    fresh_ -= step;
  }

  // Home's mapping must be writable while its pages arrive.
  long writable_first(const image::Vma& vma, long* error) {
    opened_ = vma.start;
    const auto home = std::upper_bound(home_.vmas.begin(), home_.vmas.end(), vma.start,
                                       [](u64 a, const image::Vma& v) { return a < v.end; });
    // What has lain aside cannot be written yet, whatever was here before.
    const bool pinned = std::ranges::any_of(plan_.edits, [&](const image::Edit& e) {
      return e.kind == image::EditKind::map_pin && e.start < vma.end && e.start + e.bytes > vma.start;
    });
    const bool writable = !pinned && (vma.prot & PROT_WRITE) != 0 && home != home_.vmas.end() &&
                          home->start <= vma.start && home->end >= vma.end && (home->prot & PROT_WRITE) != 0;
    if (writable) return 0;
    *error = call(SYS_mprotect, {vma.start, vma.bytes(), PROT_READ | PROT_WRITE});
    reprotect_.push_back({vma.start, vma.bytes(), vma.prot});
    return *error;
  }

  bool protect(Error* reason) {
    for (const auto& [start, bytes, prot] : reprotect_) {
      if (const long result = call(SYS_mprotect, {start, bytes, prot}); result < 0)
        return failed(reason, "memory protection", result);
    }
    return true;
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
    const long result = call(SYS_prctl, {PR_SET_MM, PR_SET_MM_MAP, described, kVectorAt, 0});
    return result >= 0 || failed(reason, "memory map", result);
  }

  // Those that it has made away; home still has the others.
  bool register_barriers() {
    for (const u32 command : abi::kRegistrations)
      if ((image_.header.barriers & command) != 0) try_call(SYS_membarrier, {command, 0, 0});
    return true;
  }

  // All are sent before the first answer is read: the way may be long.
  bool set_actions(Error* reason) {
    std::vector<syscalls::Bytes> calls;
    for (u64 signal = 1; signal <= 64; ++signal) {
      if (signal == SIGKILL || signal == SIGSTOP || signal == static_cast<u64>(wire::kAbortSignal)) continue;
      const std::initializer_list<Argument> args{signal, Argument::in(bytes_of(image_.header.actions[signal - 1])), 0,
                                                 8};
      if (!staging_)
        calls.push_back(encode_call(SYS_rt_sigaction, args));
      else if (call(SYS_rt_sigaction, args) != 0)
        return broken(reason);
    }
    if (staging_) return true;
    long error = 0;  // all answers are read: it may go on here
    for (const u64 seq : lead_->deputy.send_calls(calls)) {
      const std::optional<wire::Reply> reply = lead_->deputy.await_reply(seq);
      if (!reply) return broken(reason);
      error = std::min<long>(error, reply->ret);
    }
    return error == 0 || failed(reason, "signal actions", error);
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
      if (staging_) {
        if (!stage_frame(*t, wire::Type::resume_state, body)) return broken(reason);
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

  bool stage_frame(const GuestThread& t, wire::Type type, std::span<const u8> body) {
    const wire::Frame frame{type, static_cast<u32>(body.size()), lead_->deputy.next_seq()};
    std::vector<u8> whole(sizeof frame + body.size());
    memcpy(whole.data(), &frame, sizeof frame);
    memcpy(whole.data() + sizeof frame, body.data(), body.size());
    return stage({t.slot}, whole);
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

  struct Protect {
    u64 start, bytes;
    u64 prot;
  };

  Guest& guest_;
  HomeMemory& home_ = guest_.home_memory;
  Recovery* const recovery_ = recovery_of(guest_);
  std::vector<u8> unsent_;
  std::vector<image::Pin> pins_ = guest_.files.pins().list;
  const image::Image& image_;
  std::map<i32, std::shared_ptr<GuestThread>> by_home_tid_;
  std::shared_ptr<GuestThread> lead_;
  DiskLayout disk_;
  image::LayoutPlan plan_;
  std::vector<Protect> reprotect_;
  const std::vector<image::Pin> pins_before_ = pins_;
  bool staging_ = false;      // what is said to home is staged there
  bool has_journal_ = false;  // Home queues the pending signals itself.
  bool edited_ = false;       // home's layout is no longer what it was
  bool taken_leave_ = false;  // home has the reason, and nothing lies aside
  u64 opened_ = ~0ull;
  u64 unheard_ = 0;  // bytes since home has said something
  Ranges fresh_;
};

}  // namespace omig::host
