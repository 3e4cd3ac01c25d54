// SPDX-License-Identifier: Apache-2.0
// One process that runs on this node while its deputy stays at home.
#pragma once

#include "homed/host/files/guest_cache.h"
#include "homed/host/net/counters.h"
#include "homed/host/process/deferred_results.h"
#include "homed/host/process/guest_thread.h"
#include "homed/host/process/guest_timers.h"
#include "homed/host/process/held_files.h"
#include "homed/host/process/home_watch.h"
#include "homed/host/process/job_meter.h"
#include "homed/host/process/jvm_counters.h"
#include "homed/host/process/known_times.h"
#include "homed/host/process/memory_use.h"
#include "homed/host/process/page_link.h"
#include "homed/host/process/proc_files.h"
#include "homed/host/process/shared_copies.h"
#include "homed/host/process/signal_port.h"
#include "homed/host/process/visit_context.h"
#include "homed/host/shared/borrowed_pages.h"
#include "homed/host/shared/remote_memory.h"
#include "lib/base/usage_limits.h"

namespace omig::host {

class Recovery;
class Replicas;
class SignalRelay;

// What its engine has said about itself.
struct DeputyFacts {
  i32 ear_tid = 0;
  u32 first_fd = 0, last_fd = 0;  // The engine's own descriptors at home lie within these.
  std::atomic<u32> abilities = 0;

  bool can(u32 ability) const { return (abilities & ability) != 0; }
};

// What home has of a guest's memory. It belongs to whoever has frozen the guest; a fork reads it.
struct HomeMemory {
  std::vector<image::Vma> vmas;
  bool dirty = false;              // Home may have pages that an earlier image or attempt has left.
  bool has_failed_return = false;  // A truncated file may be the cause.
  SegmentHashes segments_as_came;  // It is empty for a guest that came from another node.
  WriteTracker writes;
  SentPages copy;  // This is what home has of a checkpoint, or of a pre-copy.
  // Whether home has many of its pages outside of a checkpoint: kept for its return, or sent by a pre-copy.
  enum class Pages { none, kept, arriving };
  std::atomic<Pages> pages = Pages::none;
};

// The state of its image at home (migrate/protector.h).
struct Protection {
  std::atomic<bool> past_image = false;  // The process has had a side effect since its last image.
  std::atomic<u64> effects = 0;          // This counts the calls that may have been one.
  std::atomic<u64> image_bytes = 0, image_us = 0;
  std::shared_ptr<Recovery> recovery;  // See recovery_of().
  std::atomic<bool> is_exact = false;
  std::atomic<bool> is_on_disk = false;  // Home is short of memory for it.

  void note_effect() {
    ++effects;
    past_image = true;
  }
};

// A guest's limits, and the ledger at home into which its CPU time goes. Any thread may use this class.
class Account {
 public:
  explicit Account(const image::Header& header) : account_(header.account), stack_bytes_(header.stack_limit_bytes) {}

  image::Account get() const;
  u64 stack_limit_bytes() const;
  // Applies a limit that the program has set at home, as far as it acts where the program runs.
  void set_limit(Guest& guest, u32 resource, image::Limit limit);
  // Applies the limits that homed has read at home. Returns false if they may be older than the program's own.
  bool follow_home(Guest& guest, std::span<const UsageLimit> limits);
  // Home keeps the memory for the most threads that there have been.
  void note_threads(pid_t guest, u64 threads);
  // Returns the body of a wire::Account frame with what the guest has used here since the last one; it may be empty.
  // `here` is what this kernel has counted for the process.
  std::vector<u8> settle(Guest& guest, const image::CpuTime& here);
  // Sends that frame and the report for its job, so that whatever follows on this deputy's link finds them written.
  void settle_with(Guest& guest, Deputy& deputy);

 private:
  void apply_limit(Guest& guest, u32 resource, image::Limit limit);

  mutable std::mutex mutex_;  // Protects the following fields.
  image::Account account_;
  SteadyClock::time_point limit_set_at_;
  u64 stack_bytes_;
  u64 most_threads_ = 0;
};

class Guest final : public DeputyLink::Owner, public std::enable_shared_from_this<Guest> {
 public:
  using Threads = std::vector<std::shared_ptr<GuestThread>>;

  Guest(VisitContext& visit, HostTid here, const image::Header& as_it_came, std::string name, std::string job,
        std::shared_ptr<News> news = std::make_shared<News>());

  VisitContext& context;
  const HomeTid home_pid;
  const pid_t pid;  // This is its number on this node.
  const image::Header header;
  const std::string command;
  const SteadyClock::time_point since = SteadyClock::now();

  DeputyFacts deputy;
  GuestFiles files;
  GuestCache cache;
  IdleDeputies idle_deputies{worker_starter()};
  // It is held while the deputy changes signal actions. An exec that fails puts back those that it has found.
  std::mutex actions_at_home;
  // Home forks before the memory is copied here. A result that came in between could name a descriptor, or tell of a
  // change, that the child lacks.
  DeferredResults behind_fork;
  Account account;
  CpuMeter cpu;
  JobMeter job_meter{*this};
  KnownTimes known_times;
  MemoryMeter memory_use{*this};
  GuestTimers timers{*this};
  ProcFiles proc_files;
  HeldFiles held_files{*this};
  HomeWatch home_watch{*this};
  HomeMemory home_memory;
  RemoteMemory remote;
  BorrowedPages borrowed;
  std::shared_ptr<Replicas> replicas;  // It is null unless the guest has arrived with remote mappings.
  SharedCopies shared_copies;
  JvmCounters jvm_counters;
  PageLink page_link;
  std::mutex moving;  // It is held for the whole of a move or a checkpoint.
  Protection protection;
  std::shared_ptr<SignalRelay> signals;
  SignalPort* signal_port = nullptr;  // This is the same object, for the code below signal/.
  GuestCounters calls;
  std::atomic<u64> call_bytes = 0;
  std::atomic<bool> has_advised_mappings;
  std::atomic<u32> barriers = header.barriers;  // Of these registrations only the global one is kept up to date.
  std::atomic<bool> freezing = false;
  std::atomic<bool> is_of_vfork = false;

  // Only the tracer uses these.
  // A parent in vfork cannot be stopped. This has the birth of each child that one of its threads waits for.
  std::multiset<SteadyClock::time_point> vforks;
  std::weak_ptr<Guest> vfork_parent;
  SteadyClock::time_point vforked_at;
  bool is_paused = false;  // See Pausable.
  bool dies_here = false;  // Going home to die there has failed.

  // Returns a thread by which the kernel finds its memory: the first until that has ended, then another.
  pid_t lead() const { return lead_; }
  Threads threads() const;
  size_t thread_count() const;
  std::shared_ptr<GuestThread> thread(HomeTid home_tid) const;
  void add_thread(const std::shared_ptr<GuestThread>& thread);
  // The thread has ended before the others.
  void remove_thread(const std::shared_ptr<GuestThread>& thread);

  // This is what its user has said of it (lib/cluster/job.h).
  std::string job() const;
  void set_job(std::string job);
  // Returns true if the host may keep its offsets and post its writes.
  bool can_post() const;
  // Leaves home with all that it has done to its files, before it goes on elsewhere.
  void settle_files(Deputy& home);
  // Notes what any reply says about the process, and waits for the signals that precede it.
  void take_reply(const wire::Reply& reply);
  u64 flush_posts() override { return cache.flush(true); }
  image::CpuTime cpu_time() { return cpu.shown(process_cpu(pid)); }

  bool is_ending() const { return ending_; }
  bool is_leaving() const { return leaving_; }
  // While this is set its deputy is expected to close its links, for it goes home or links to another host.
  void set_leaving(bool leaving);
  // Its deputy knows of its end. `told_on` is the thread on whose link it is told, if any.
  void note_deputy_knows(const std::shared_ptr<GuestThread>& told_on = nullptr);
  // Kills it, without a word to its deputy.
  void kill();
  void on_reply(const wire::Reply& reply) override;
  // Its deputy is dead, has executed another program, or is out of step. The guest must not outlive it.
  void on_deputy_lost() override;
  // Returns true if something would be lost with a guest that died of that signal here.
  bool must_die_at_home(int signal) const;
  // Kills all threads at once, and has the deputy die of that signal.
  void end_by(int signal);
  // To its deputy this is the end of this node.
  void end_links();

  // The tracer has collected the process. If it died of a signal, home gets to see the same death.
  void on_exit(int status, const image::CpuTime& used);
  void on_signal_link_closed();
  // A signal link that was cut off waits for its deputy to come back. This ends it if that deputy has ended.
  void stop_waiting_for_ended_deputy();

 private:
  StartWorker worker_starter();
  Outbox::Transport transport();
  void report_death(int signal, const image::CpuTime& used);
  void release_threads();

  std::atomic<pid_t> lead_;
  int fatal_signal_ = 0;
  std::atomic<bool> ending_ = false, leaving_ = false;  // They change with the mutex held.

  mutable std::mutex mutex_;  // Protects the following fields.
  std::map<pid_t, std::shared_ptr<GuestThread>> threads_;
  Threads ended_;  // Their links stay open until the deputy has closed its ends.
  std::shared_ptr<GuestThread> told_on_;
  std::string job_;
  bool deputy_knows_ = false;
  bool exited_ = false, signal_link_closed_ = false;
};

}  // namespace omig::host
