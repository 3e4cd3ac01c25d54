// SPDX-License-Identifier: Apache-2.0
// Tells events to the command and the webhook that the settings name. Each delivery is a child process with a time
// limit, so no receiver can delay homed.
#pragma once

#include <deque>
#include <string>

#include "homed/daemon.h"

namespace omig::monitor {

i64 wall_clock_ms();

class Notifier {
 public:
  struct Counts {
    u64 delivered = 0, failed = 0, dropped = 0;
  };

  explicit Notifier(Daemon& daemon) : d_(daemon) {}

  // Returns why this cannot be the webhook, or an empty string.
  static std::string check_url(const std::string& url);
  // The same for the command, of which only the first program is checked.
  static std::string check_command(const std::string& command);

  // Logs the event and queues it. `details` is an object that gets the keys common to all events.
  void notify(const char* event, const std::string& text, Json details);
  // Delivers a test event past the queues and the counters, and answers with the outcome for each receiver.
  awaitable<Json> send_test();
  // Starts the deliveries that are due.
  void review();
  const Counts& counts() const { return counts_; }

 private:
  struct Delivery {
    std::string event;  // As JSON.
    std::string command;
    std::string curl_config;
  };
  struct Receiver {
    const char* setting;
    std::deque<Delivery> queue;
    size_t running = 0;
    i64 started_ms = 0;  // When the latest delivery began.
  };

  Json completed(const char* event, const std::string& text, Json details) const;
  std::vector<std::pair<Receiver*, Delivery>> deliveries_of(const Json& event);
  void enqueue(Receiver& receiver, Delivery delivery);
  awaitable<void> deliver(Receiver& receiver, Delivery delivery);
  awaitable<std::string> run(const Delivery& delivery);

  Daemon& d_;
  Receiver command_{"notify_command"}, webhook_{"notify_url"};
  Counts counts_;
};

}  // namespace omig::monitor
