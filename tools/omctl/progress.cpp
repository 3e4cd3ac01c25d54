// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/progress.h"

#include <fmt/format.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include <algorithm>

#include "lib/base/printable.h"

namespace omig {
namespace {

class ProgressLine {
 public:
  ProgressLine(const Json& request, const char* what) : what_(what), pid_(field<i32>(request, "pid", 0)) {
    destination_ = text_field(request, "to");
  }
  ProgressLine(const ProgressLine&) = delete;
  ProgressLine& operator=(const ProgressLine&) = delete;
  ~ProgressLine() {
    if (width_ > 0) std::fputs(fmt::format("\r{:{}}\r", "", width_).c_str(), stderr);
  }

  void set_counts(const Json& progress) {
    counts_ = fmt::format("{} moved, {} left", field(progress, "moved", 0), field(progress, "left", 0));
  }

  void draw(std::chrono::seconds elapsed) {
    // A job in the background must not write over what the user types.
    if (const pid_t foreground = tcgetpgrp(STDERR_FILENO); foreground > 0 && foreground != getpgrp()) return;
    poll_transfers();
    const std::string subject = pid_ != 0 ? fmt::format("process {} to {}", pid_, destination_) : counts_;
    winsize size{};
    const size_t columns = ioctl(STDERR_FILENO, TIOCGWINSZ, &size) == 0 && size.ws_col > 1 ? size.ws_col : 80;
    const std::string text =
        printable(fmt::format("{}: {}, {} s{}", what_, subject, elapsed.count(), bytes_), columns - 1);
    width_ = std::max(width_, text.size());
    std::fputs(fmt::format("\r{:{}}", text, width_).c_str(), stderr);
  }

 private:
  // The command's own connection is waiting for its answer, so this takes a second one. A late answer is read at the
  // next call.
  void poll_transfers() {
    constexpr milliseconds kWait{50};
    if (!observer_) observer_ = Client::connect();
    if (!observer_ || (!is_asking_ && !observer_->send({{"op", "transfers"}}))) return;
    const std::optional<Json> answer = observer_->receive(kWait);
    is_asking_ = !answer;
    if (!answer) return;
    u64 total = 0, done = 0;
    bool is_measured = true;
    for (const Json& transfer : answer->value("transfers", Json::array())) {
      if (pid_ != 0 && field<i32>(transfer, "pid", 0) != pid_) continue;
      if (pid_ != 0) destination_ = text_field(transfer, "to");
      const u64 bytes = field<u64>(transfer, "total_bytes", 0);
      total += bytes;
      done += std::min(bytes, field<u64>(transfer, "done_bytes", 0));
      is_measured = is_measured && transfer.contains("done_bytes");
    }
    bytes_ = total == 0 ? "" : describe_bytes(total, is_measured ? std::optional(done) : std::nullopt);
  }

  static std::string describe_bytes(u64 total, std::optional<u64> done) {
    constexpr u64 kBarColumns = 12;
    const u64 mib = std::max<u64>(total >> 20, 1);
    if (!done) return fmt::format(", {} MiB", mib);
    // It is an estimate, so it never claims to be complete.
    const u64 percent = std::min<u64>(*done * 100 / total, 99);
    return fmt::format(" [{:{}}] about {}% of {} MiB", std::string(percent * kBarColumns / 100, '#'), kBarColumns,
                       percent, mib);
  }

  const char* what_;
  i32 pid_;
  std::string destination_, counts_ = "waiting", bytes_;
  std::optional<Client> observer_;
  bool is_asking_ = false;
  size_t width_ = 0;  // Of the longest line so far.
};

}  // namespace

std::optional<Json> receive_with_progress(Client& client, const Json& request, const char* what) {
  using Clock = std::chrono::steady_clock;
  constexpr milliseconds kQuietFor{1'000}, kRedrawEvery{200};
  const bool is_terminal = isatty(STDERR_FILENO) != 0;
  const Clock::time_point began = Clock::now();
  Clock::time_point heard = began, next_draw = began + kQuietFor;
  ProgressLine line(request, what);
  for (;;) {
    const auto until_draw = std::max(std::chrono::ceil<milliseconds>(next_draw - Clock::now()), milliseconds(1));
    std::optional<Json> message = client.receive(is_terminal ? until_draw : kAnswerTimeout);
    if (message && !message->contains("progress")) return message;
    const Clock::time_point now = Clock::now();
    if (message) {
      line.set_counts(message->at("progress"));
      heard = now;
    } else if (!is_terminal || client.ended() || now - heard > kAnswerTimeout) {
      return std::nullopt;
    }
    if (!is_terminal || now < next_draw) continue;
    line.draw(std::chrono::duration_cast<std::chrono::seconds>(now - began));
    next_draw = now + kRedrawEvery;
  }
}

}  // namespace omig
