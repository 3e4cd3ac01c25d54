// SPDX-License-Identifier: Apache-2.0
// What a guest and its parts need of its signal relay, which is built on top of them. Any thread may use this.
#pragma once

#include <csignal>
#include <span>

#include "homed/host/net/signal_link.h"

namespace omig::host {

class GuestThread;

class SignalPort {
 public:
  virtual ~SignalPort() = default;

  virtual SignalLink& link() = 0;
  // All of these are queued before any handler runs.
  virtual void deliver(std::span<const siginfo_t> together) = 0;
  virtual void deliver(GuestThread& thread, const siginfo_t& info) = 0;
  // `number` is from wire::Reply::signals. What was raised at home before a call ended is queued before its result.
  virtual void await_queued(u32 number) = 0;
};

}  // namespace omig::host
