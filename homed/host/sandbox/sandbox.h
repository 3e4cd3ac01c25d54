// SPDX-License-Identifier: Apache-2.0
// The namespaces in which guests live. They are made without root (guest.md) and need user namespaces.
//
// All guests of a host share an empty user, mount, network, IPC, UTS and cgroup namespace, which omig-stub holds. Each
// arrival gets a Sandbox: a pid and a time namespace of its own, with an init process.
#pragma once

#include <sys/types.h>

#include <memory>
#include <mutex>
#include <span>
#include <string>

#include "homed/host/sandbox/guest_template.h"
#include "lib/base/error.h"
#include "lib/base/types.h"
#include "lib/os/fd.h"

namespace omig::host {

class Sandbox {
 public:
  Sandbox(pid_t init, Fd socket) : init_(init), socket_(std::move(socket)) {}
  Sandbox(const Sandbox&) = delete;
  Sandbox& operator=(const Sandbox&) = delete;
  ~Sandbox() { destroy(); }

  // Creates a process with this pid, stopped at the engine's first instruction and traced by the calling thread.
  // `clock_offsets` is for timens_offsets and may be empty. files[i] becomes descriptor kCellFiles + i; -1 leaves a
  // gap. With a template, the guest has that one's memory.
  Expected<> start_guest(HomeTid pid, const std::string& clock_offsets, std::span<const int> files,
                         GuestTemplate* origin = nullptr);
  // Makes the kernel give `pid` to the next process or thread that is created inside.
  // The first guest's number stays in use after its end, as that of the session of all others.
  bool choose_next_pid(HomeTid pid) { return pid != session_ && ask_init(pid.value - 1) == 0; }
  void reap_inside() { ask_init(-1); }
  bool is_alive() const;
  // Kills everything inside and waits for it. Once there is a guest, only its tracer may call this.
  void destroy();

  pid_t init() const { return init_; }
  // Returns the first guest's pid as this node's kernel knows it, or 0.
  pid_t guest() const { return guest_; }

 private:
  Expected<> trace_guest(int go);
  bool init_has_answered();
  int ask_init(int number);

  const pid_t init_;
  pid_t guest_ = 0;
  bool destroyed_ = false;
  std::mutex mutex_;  // Init's answers carry no name, so one question is asked at a time.
  Fd socket_;
  HomeTid session_;
};

// These are opened by who may read them: root's host is nobody later, and omig may lie in somebody's home.
struct SandboxPrograms {
  Fd stub, engine;
  static Expected<SandboxPrograms> open();
};

class SandboxFactory {
 public:
  // Starts omig-stub. The process must have one thread, which lives as long as it does. `groups` are cgroup.procs of
  // the cgroups in which all guests begin.
  static Expected<std::unique_ptr<SandboxFactory>> start(const SandboxPrograms& programs, std::span<const int> groups);
  explicit SandboxFactory(Fd stub) : stub_(std::move(stub)) {}

  // Returns the sandbox that was made ahead, or a new one.
  Expected<std::unique_ptr<Sandbox>> take();
  void make_ahead();
  // Returns null if there cannot be one.
  std::shared_ptr<GuestTemplate> make_template();
  // Returns true if the stub is gone, so that no more sandboxes can be made.
  bool is_broken() const;

 private:
  // Returns the pid and the socket of the stub's new child.
  Expected<std::pair<pid_t, Fd>> order(CellOrder what);
  Expected<std::unique_ptr<Sandbox>> make();

  const Fd stub_;
  std::mutex mutex_;  // Protects spare_ and the conversation with the stub.
  std::unique_ptr<Sandbox> spare_;
};

}  // namespace omig::host
