// SPDX-License-Identifier: Apache-2.0
// A host's connection to the homed of its node. The host listens, so that a restarted homed can connect again. Any
// thread may use this class.
#pragma once

#include <condition_variable>
#include <functional>
#include <map>
#include <mutex>

#include "lib/link/host_message.h"

namespace omig::host {

class HomedLink {
 public:
  class Events {
   public:
    virtual ~Events() = default;
    virtual void on_connected() = 0;
    virtual void on_message(HostMessage message) = 0;
    virtual void on_disconnected() = 0;
  };

  explicit HomedLink(Fd listener) : listener_(std::move(listener)) {}
  // Serves one homed after the other, for ever.
  [[noreturn]] void run(Events& events);

  // The message is dropped while there is no homed.
  void tell(nlohmann::json message);
  // Returns nothing if there is no homed, or it does not answer in time.
  std::optional<nlohmann::json> ask(nlohmann::json question);
  bool await_connected(milliseconds limit);

 private:
  void set_connection(std::shared_ptr<const Fd> connection);
  bool take_answer(const nlohmann::json& message);

  const Fd listener_;

  std::mutex mutex_;  // Protects the following fields.
  std::condition_variable changed_;
  std::shared_ptr<const Fd> connection_;
  u64 questions_ = 0;
  std::map<u64, std::optional<nlohmann::json>> answers_;
};

}  // namespace omig::host
