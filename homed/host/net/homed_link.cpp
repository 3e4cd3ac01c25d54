// SPDX-License-Identifier: Apache-2.0
#include "homed/host/net/homed_link.h"

#include <thread>

#include "lib/base/patience.h"

namespace omig::host {

void HomedLink::run(Events& events) {
  std::vector<char> buffer(HostMessage::kMostBytes);
  for (;;) {
    const auto connection = std::make_shared<const Fd>(accept4(listener_.get(), nullptr, nullptr, SOCK_CLOEXEC));
    if (!*connection) {
      std::this_thread::sleep_for(milliseconds(100));  // There is no descriptor or memory now.
      continue;
    }
    set_connection(connection);
    events.on_connected();
    while (std::optional<HostMessage> message = HostMessage::receive(connection->get(), buffer))
      if (!take_answer(message->head)) events.on_message(std::move(*message));
    set_connection(nullptr);
    events.on_disconnected();
  }
}

void HomedLink::set_connection(std::shared_ptr<const Fd> connection) {
  const std::lock_guard lock(mutex_);
  connection_ = std::move(connection);
  changed_.notify_all();
}

bool HomedLink::take_answer(const nlohmann::json& message) {
  const u64 number = field<u64>(message, "answers", 0);
  const std::lock_guard lock(mutex_);
  if (const auto waiting = answers_.find(number); waiting != answers_.end()) {
    waiting->second = message;
    changed_.notify_all();
  }
  return number != 0;
}

void HomedLink::tell(nlohmann::json message) {
  std::unique_lock lock(mutex_);
  const std::shared_ptr<const Fd> connection = connection_;
  lock.unlock();
  if (connection) HostMessage{std::move(message)}.send(connection->get());
}

std::optional<nlohmann::json> HomedLink::ask(nlohmann::json question) {
  std::unique_lock lock(mutex_);
  const std::shared_ptr<const Fd> asked = connection_;
  const auto answer = answers_.emplace(++questions_, std::nullopt).first;
  question["question"] = answer->first;
  lock.unlock();
  tell(std::move(question));
  lock.lock();
  const auto decided = [&] { return answer->second || !asked || connection_ != asked; };
  Patience(kPeerTimeout).until([&](milliseconds slice) { return changed_.wait_for(lock, slice, decided); });
  return std::move(answers_.extract(answer).mapped());
}

bool HomedLink::await_connected(milliseconds limit) {
  std::unique_lock lock(mutex_);
  return changed_.wait_for(lock, limit, [this] { return connection_ != nullptr; });
}

}  // namespace omig::host
