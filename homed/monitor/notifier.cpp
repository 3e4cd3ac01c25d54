// SPDX-License-Identifier: Apache-2.0
#include "homed/monitor/notifier.h"

#include <fcntl.h>

#include <sstream>

#include "lib/base/clocks.h"
#include "lib/base/printable.h"

namespace omig::monitor {
namespace {

constexpr size_t kMaxQueued = 1'000, kMaxRunning = 8;
// Events are delivered in order, but a receiver that hangs on one holds up the next for no longer than this.
constexpr i64 kOrderHolds_ms = 2'000;

// The time limit is the child's own, so it holds even if homed ends. `timeout` kills the receiver's process group.
constexpr const char* kWrapper = R"(timeout -k 1 30 /bin/sh -c "$1" <&3 3<&- >&2; echo $?)";
// The URL may hold a token, so it is passed in a descriptor and not on the command line, which all users can read.
constexpr const char* kPostCommand =
    "exec curl -q --silent --show-error --fail --globoff --output /dev/null --user-agent omig "
    "--header 'Content-Type: application/json' --data-binary @- --config /dev/fd/4";

bool is_on_path(const std::string& program) {
  const char* const path = std::getenv("PATH");
  std::istringstream directories(path != nullptr ? path : "/usr/bin:/bin");
  for (std::string directory; std::getline(directories, directory, ':');)
    if (access((directory + "/" + program).c_str(), X_OK) == 0) return true;
  return false;
}

std::vector<std::string> wrapped(const std::string& command) { return {"/bin/sh", "-c", kWrapper, "notify", command}; }

}  // namespace

i64 wall_clock_ms() { return clock_ns(CLOCK_REALTIME) / 1'000'000; }

std::string Notifier::check_url(const std::string& url) {
  const size_t host = url.starts_with("http://") ? 7 : url.starts_with("https://") ? 8 : 0;
  if (host == 0 || url.size() == host || url.find_first_of(" \"\\") != std::string::npos)
    return "notify_url needs a URL such as https://example.org/hook, without blanks, quotes or backslashes";
  return is_on_path("curl") ? "" : "notify_url needs curl, which is not in homed's PATH: install it";
}

void Notifier::notify(const char* event, const std::string& text, Json details) {
  log("{}", text);
  details["event"] = event;
  details["at_ms"] = wall_clock_ms();
  details["observer"] = d_.config.name;
  details["text"] = printable(text);
  const std::string line = details.dump(-1, ' ', false, Json::error_handler_t::replace) + "\n";
  if (!d_.settings.notify_command.empty()) enqueue(command_, {line, d_.settings.notify_command, ""});
  if (!d_.settings.notify_url.empty())
    enqueue(webhook_, {line, kPostCommand, "url = \"" + d_.settings.notify_url + "\"\n"});
}

void Notifier::enqueue(Receiver& receiver, Delivery delivery) {
  if (receiver.queue.size() < kMaxQueued) return receiver.queue.push_back(std::move(delivery));
  log("{}: {} events are waiting already, so this one is dropped", receiver.setting, kMaxQueued);
  ++counts_.dropped;
}

void Notifier::review() {
  for (Receiver* receiver : {&command_, &webhook_}) {
    const bool is_overdue = now_ms() - receiver->started_ms >= kOrderHolds_ms && receiver->running < kMaxRunning;
    if (receiver->queue.empty() || (receiver->running > 0 && !is_overdue)) continue;
    ++receiver->running;
    receiver->started_ms = now_ms();
    spawn(d_, "notifying", deliver(*receiver, std::move(receiver->queue.front())));
    receiver->queue.pop_front();
  }
}

awaitable<void> Notifier::deliver(Receiver& receiver, Delivery delivery) {
  const std::string error = co_await run(delivery);
  ++(error.empty() ? counts_.delivered : counts_.failed);
  if (!error.empty()) log("{} was not told of an event: {}", receiver.setting, error);
  --receiver.running;
  review();
}

// Returns why the delivery has failed, or an empty string.
awaitable<std::string> Notifier::run(const Delivery& delivery) {
  std::array<int, 2> ends{};
  if (pipe2(ends.data(), O_CLOEXEC) != 0) co_return std::string("pipe: ") + std::strerror(errno);
  asio::readable_pipe status_pipe(d_.io, ends[0]);
  {
    const Fd status_end(ends[1]);
    const Fd event = secret_file(delivery.event);
    const Fd config = secret_file(delivery.curl_config);
    if (!event || !config) co_return std::string("memfd_create: ") + std::strerror(errno);
    const std::array<int, 2> passed{event.get(), config.get()};
    const Children::Started child = d_.children.start(wrapped(delivery.command), passed, status_end.get(), false);
    if (child.pid < 0) co_return child.error;
  }
  std::string output;
  co_await asio::async_read(status_pipe, asio::dynamic_buffer(output, 16), kCompletion);
  if (output == "0\n") co_return "";
  if (output == "124\n" || output == "137\n") co_return "it was killed after 30 s";
  co_return fmt::format("it ended with status {}; its output is in host.log", output.substr(0, output.find('\n')));
}

}  // namespace omig::monitor
