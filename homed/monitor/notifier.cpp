// SPDX-License-Identifier: Apache-2.0
#include "homed/monitor/notifier.h"

#include <fcntl.h>
#include <sys/stat.h>

#include <sstream>

#include "lib/base/clocks.h"
#include "lib/base/printable.h"
#include "lib/base/typed_text.h"
#include "lib/os/proc.h"

namespace omig::monitor {
namespace {

constexpr size_t kMaxQueued = 1'000, kMaxRunning = 8;
// Events are delivered in order, but a receiver that hangs on one holds up the next for no longer than this.
constexpr i64 kOrderHolds_ms = 2'000;

// The time limit is the child's own, so it holds even if homed ends. `timeout` kills the receiver's process group.
constexpr const char* kWrapper = R"(timeout -k 1 30 /bin/sh -c "$1" <&3 3<&- >&2; echo $?)";
// The URL may hold a token, so it is passed in a descriptor and not on the command line, which all users can read.
// curl counts a redirect as a success, so that is turned into its status for too many redirects.
constexpr const char* kPostCommand =
    "code=$(curl -q --silent --show-error --fail --globoff --output /dev/null --write-out '%{http_code}' "
    "--user-agent omig --header 'Content-Type: application/json' --data-binary @- --config /dev/fd/4) || exit; "
    "case $code in 2*) ;; *) exit 47;; esac";

const char* meaning_of_curl_status(int status) {
  switch (status) {
    case 6: return "its host name is unknown; check the URL";
    case 7: return "its server cannot be reached; check the URL";
    case 22: return "its server answered with an error, whose code is in host.log";
    case 47: return "its server answered with a redirect; set the URL to which that leads";
    case 60: return "its server's certificate is not trusted; install that of its authority";
    default: return nullptr;
  }
}

bool is_program(const std::string& path) {
  struct stat file{};
  return stat(path.c_str(), &file) == 0 && S_ISREG(file.st_mode) && access(path.c_str(), X_OK) == 0;
}

bool is_on_path(const std::string& program) {
  const char* const path = std::getenv("PATH");
  std::istringstream directories(path != nullptr ? path : "/usr/bin:/bin");
  for (std::string directory; std::getline(directories, directory, ':');)
    if (is_program(directory + "/" + program)) return true;
  return false;
}

// Returns the program with which a shell command begins, or an empty string if only the shell can tell.
std::string first_program(std::string_view command) {
  constexpr std::string_view kShellWords =
      " ! . : alias case cd command eval exec exit export for if read readonly set source trap type ulimit umask unset "
      "until while ";
  std::string word;
  char quote = 0;
  for (const char c : skip_spaces(command)) {
    if (quote == 0 && (c == ' ' || c == ';' || c == '|' || c == '&')) break;
    if (quote == 0 ? c == '\'' || c == '"' : c == quote)
      quote = quote == 0 ? c : '\0';
    else
      word += c;
  }
  if (const char* home = std::getenv("HOME"); home != nullptr && word.starts_with("~/")) word.replace(0, 1, home);
  const bool is_plain = word.find_first_of("$`\\=(){}<>*?[~") == std::string::npos;
  return is_plain && !kShellWords.contains(" " + word + " ") ? word : "";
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

std::string Notifier::check_command(const std::string& command) {
  const std::string program = first_program(command);
  if (program.empty()) return "";
  if (!program.contains('/'))
    return is_on_path(program) ? ""
                               : "notify_command: " + program + " is not in homed's PATH; install it, or give its path";
  if (!program.starts_with('/')) return "notify_command: " + program + " is a relative path; give the absolute one";
  return is_program(program) ? ""
                             : "notify_command: " + program + " is not an executable file; check its path and mode";
}

Json Notifier::completed(const char* event, const std::string& text, Json details) const {
  details["event"] = event;
  details["at_ms"] = wall_clock_ms();
  details["observer"] = d_.config.name;
  details["text"] = printable(text);
  return details;
}

std::vector<std::pair<Notifier::Receiver*, Notifier::Delivery>> Notifier::deliveries_of(const Json& event) {
  const std::string line = event.dump(-1, ' ', false, Json::error_handler_t::replace) + "\n";
  std::vector<std::pair<Receiver*, Delivery>> all;
  if (!d_.settings.notify_command.empty()) all.emplace_back(&command_, Delivery{line, d_.settings.notify_command, ""});
  if (!d_.settings.notify_url.empty())
    all.emplace_back(&webhook_, Delivery{line, kPostCommand, "url = \"" + d_.settings.notify_url + "\"\n"});
  return all;
}

void Notifier::notify(const char* event, const std::string& text, Json details) {
  log("{}", text);
  Json whole = completed(event, text, std::move(details));
  for (auto& [receiver, delivery] : deliveries_of(whole)) enqueue(*receiver, std::move(delivery));
  d_.history.add_event(std::move(whole));
}

awaitable<Json> Notifier::send_test() {
  Json details;
  details["node"] = d_.config.name;
  const auto deliveries = deliveries_of(completed("test", "this is a test from " + d_.config.name, details));
  if (deliveries.empty())
    co_return refusal("no receiver is set; run omctl set notify_command COMMAND, or omctl set notify_url URL");
  Json answer;
  answer["ok"] = true;
  for (const auto& each : deliveries) {
    const std::string error = co_await run(each.second);
    Json& result = answer["receivers"].emplace_back();
    result["setting"] = each.first->setting;
    result["ok"] = error.empty();
    if (error.empty()) continue;
    answer["ok"] = false;
    answer["reason"] = result["reason"] = error;
  }
  co_return answer;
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
    // A delivery that cannot be started comes back here before spawn() returns.
    Delivery next = std::move(receiver->queue.front());
    receiver->queue.pop_front();
    spawn(d_, "notifying", deliver(*receiver, std::move(next)));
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
  const char* const meaning = meaning_of_curl_status(leading_integer<int>(output));
  if (meaning != nullptr && !delivery.curl_config.empty()) co_return meaning;
  co_return fmt::format("it ended with status {}; its output is in host.log", output.substr(0, output.find('\n')));
}

}  // namespace omig::monitor
