// SPDX-License-Identifier: Apache-2.0
// The templates that a host keeps for families of processes (relatives.h). A template holds pages that its guests may
// have replaced long ago, so it ends when no relative has come for a while. Any thread may use this class.
#pragma once

#include <chrono>
#include <list>

#include "homed/host/migrate/relatives.h"
#include "homed/host/sandbox/guest_template.h"
#include "lib/os/worker_pool.h"

namespace omig::host {

class Families {
 public:
  using Factory = std::function<std::shared_ptr<GuestTemplate>()>;

  Families(WorkerPool& workers, Factory factory) : workers_(workers), factory_(std::move(factory)) {}

  // These two return null if there is none.
  std::shared_ptr<GuestTemplate> find(const std::string& name);
  std::shared_ptr<GuestTemplate> make_template(std::span<const Preparation> mappings);
  // The template has its pages now.
  void add(const std::string& name, std::shared_ptr<GuestTemplate> filled);

 private:
  using Clock = std::chrono::steady_clock;
  struct Entry {
    std::string name;
    std::shared_ptr<GuestTemplate> origin;
    Clock::time_point expires_at;
  };

  void expire_all();

  WorkerPool& workers_;
  const Factory factory_;

  std::mutex mutex_;          // Protects the following fields.
  std::list<Entry> entries_;  // The first one expires first.
  bool has_worker_ = false;
};

// Returns those of a process' prepared mappings that lie within one of the template's.
Ranges inheritable(const GuestTemplate& origin, std::span<const Preparation> prepared);

}  // namespace omig::host
