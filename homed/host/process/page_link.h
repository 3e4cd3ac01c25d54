// SPDX-License-Identifier: Apache-2.0
// The link to one more thread of a guest's deputy, which takes the guest's pages while it runs. Its calls and signals
// thus do not wait behind them. Any thread may use this class.
#pragma once

#include <condition_variable>
#include <list>
#include <mutex>

#include "homed/host/net/deputy_link.h"

namespace omig::host {

class PageLink final : DeputyLink::Owner {
 public:
  // Returns false if there must be none. Otherwise release() must follow.
  bool reserve();
  // The result is valid until release().
  DeputyLink& attach(SealedLink link, u64 first_seq);
  // Ends the deputy's thread, if there is one.
  void release();

  // The deputy's last thread decides the exit status, so that must be one of the program's. This waits until the
  // thread for pages has ended, and there is none from then on.
  void forbid();
  bool is_forbidden() const { return is_forbidden_; }

  // These do what SealedLink's do.
  void expect_nobody();
  void end();

 private:
  // The guest's own links tell what has become of its deputy.
  void on_reply(const wire::Reply& /*reply*/) override {}
  void on_deputy_lost() override {}

  std::atomic<bool> is_forbidden_ = false;
  std::mutex mutex_;  // Protects the following fields.
  std::condition_variable released_;
  bool is_reserved_ = false;
  bool expects_nobody_ = false;
  DeputyLink* attached_ = nullptr;
  // A thread that finds its link closed before it has read its last order takes the guest for lost.
  std::list<DeputyLink> links_;
};

}  // namespace omig::host
