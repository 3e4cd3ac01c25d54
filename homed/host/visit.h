// SPDX-License-Identifier: Apache-2.0
// One visit: a program that has arrived, and the children that it has forked since, in one sandbox. This class puts the
// parts together and gives the tracer's events to them. The thread that creates it is its tracer.
#pragma once

#include "homed/host/migrate/migrator.h"
#include "homed/host/process/process_table.h"
#include "homed/host/signal/home_signals.h"
#include "homed/host/syscall/births.h"
#include "homed/host/syscall/syscall_server.h"

namespace omig::host {

// What a host has once for all its visits.
struct HostServices {
  EventLoop& loop;
  WorkerPool& workers;
  RingPool& rings;
  ConnectionPool& connections;
  EngineHead engine;
  std::function<bool(milliseconds)> await_homed;
  PagedFiles* paged_files = nullptr;
  std::function<std::optional<nlohmann::json>(nlohmann::json)> ask_homed;
};

// A guest that has been restored and whose deputy has committed. It does not run yet.
struct Arrived {
  image::Image image;
  std::string job;
  std::map<i32, pid_t> tids;   // These map its numbers at home to those here.
  std::vector<Arrival> links;  // They are in the order of the image's threads.
  Arrival ear;
  u32 signals = 0;  // This is wire::Reply::signals of the deputy's confirmation.
  ArrivedFiles files;
  Fd listener;
  Fd write_tracker;
  LocalPages borrowed;
  std::optional<LocalPages> replicated;
  bool home_keeps = false;  // See MoveRequest.
};

class Visit final : public Tracer::Events, public std::enable_shared_from_this<Visit> {
 public:
  Visit(const HostServices& host, VisitFacts facts, std::unique_ptr<Sandbox> sandbox);

  // homed knows a visit by the pid of its sandbox' init.
  pid_t id() const { return sandbox_->init(); }
  const Token& token() const { return facts().token; }
  const VisitFacts& facts() const { return context_.facts; }
  Sandbox& sandbox() { return *sandbox_; }
  Doorway& door() { return door_; }
  ProcessTable& processes() { return processes_; }
  Births& births() { return births_; }
  Migrator& migrator() { return migrator_; }
  Protector& protector() { return protector_; }
  // Returns true once all that the first guest came with is here, and nothing of it is left at home.
  bool is_serving() const { return serving_; }

  void use_cache(NameCache& names) { context_.names = &names; }
  void set_clock_offsets(const Uptime& ahead) {
    context_.facts.monotonic_offset_ns = ahead.monotonic_ns;
    context_.facts.boottime_offset_ns = ahead.boottime_ns;
  }
  // From here on the guest can be found and ordered about.
  void adopt(Arrived arrived);
  // Lets it run, and serves until the last guest is gone and its deputy knows that.
  void serve();
  // Destroys the sandbox. The tracer must call this last.
  void end();

 private:
  std::shared_ptr<GuestThread> adopt_thread(const std::shared_ptr<Guest>& guest, const image::Thread& captured,
                                            pid_t tid, Arrival link);
  void settle_with_home(Guest& guest);
  void await_deputies(std::chrono::seconds longest_absence);
  void watch_copies_of(const std::shared_ptr<Guest>& guest);
  void on_stop(pid_t tid, int status) override;
  void on_exit(pid_t tid, int status, const rusage& used) override;
  void on_tick() override;

  const HostServices& host_;
  const std::unique_ptr<Sandbox> sandbox_;
  Doorway door_;
  Tracer tracer_{*this};
  ProcessTable processes_;
  Migrator migrator_;
  VisitContext context_;
  Births births_;
  Protector protector_{context_, migrator_};
  std::optional<SyscallServer> server_;
  HomeSignals home_signals_;
  std::atomic<bool> serving_ = false;
};

}  // namespace omig::host
