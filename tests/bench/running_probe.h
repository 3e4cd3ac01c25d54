// SPDX-License-Identifier: Apache-2.0
// A program of tests/bench that runs on a node, and the conversation with it.
#pragma once

#include <poll.h>

#include <sstream>

#include "tests/bench/report.h"
#include "tests/system/fifos.h"
#include "tests/system/lab.h"

namespace omig::test {

// The first argument is a mode of omig-bench-probe, or the name of another program of tests/bench.
class Probe {
 public:
  Probe(const Lab& lab, int node, const std::vector<std::string>& arguments, bool preloaded = true,
        const std::string& job = "")
      : directory_(fresh_directory("probe")),
        fifos_(directory_),
        child_(command(lab, node, arguments, preloaded, job), directory_) {}

  Ready wait_ready() {
    auto end = Clock::now() + std::chrono::seconds(60);
    Ready ready;
    while (!fifos_.next(&ready)) {
      if (child_.ended() || Clock::now() > end)
        throw std::runtime_error(
            fmt::format("the probe does not answer: {} {}", child_.outcome().describe(), child_.outcome().err));
      pollfd polled{fifos_.ready_fd(), POLLIN, 0};
      poll(&polled, 1, 100);
    }
    return ready;
  }
  // Returns the pids of the next `count` announcements.
  std::vector<pid_t> wait_ready(int count) {
    std::vector<pid_t> pids;
    while (std::ssize(pids) < count) pids.push_back(wait_ready().pid);
    return pids;
  }
  void go(int parties = 1) { fifos_.go(static_cast<size_t>(parties)); }
  // Waits for its end, and returns all numbers that it printed.
  Numbers finish() {
    child_.wait_for_end(milliseconds(120'000));
    Outcome outcome = child_.outcome();
    if (!outcome.succeeded())
      throw std::runtime_error(fmt::format("the probe: {} {}", outcome.describe(), outcome.err));
    std::istringstream text(outcome.out);
    Numbers numbers;
    for (double each; text >> each;) numbers.push_back(each);
    return numbers;
  }

 private:
  Command command(const Lab& lab, int node, std::vector<std::string> arguments, bool preloaded,
                  const std::string& job) const {
    if (arguments.front().starts_with("omig-bench-")) {
      arguments.front() = build_path("tests/bench/" + arguments.front());
    } else {
      arguments.insert(arguments.begin(), build_path("tests/bench/omig-bench-probe"));
    }
    if (!preloaded) arguments.insert(arguments.begin(), {"env", "-u", "LD_PRELOAD"});
    Command command{.words = lab.on_node(node, arguments), .environment = {{"OMIG_TEST_FIFOS", directory_}}};
    if (!job.empty()) command.environment.push_back({"OMIG_JOB", job});
    return command;
  }
  fs::path directory_;
  Fifos fifos_;
  Child child_;
};

}  // namespace omig::test
