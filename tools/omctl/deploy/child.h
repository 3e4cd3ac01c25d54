// SPDX-License-Identifier: Apache-2.0
// Starts other programs: ssh, srun, tar and homed.
#pragma once

#include <sys/types.h>

#include <string>
#include <vector>

#include "lib/base/error.h"
#include "lib/os/fd.h"

namespace omig::deploy {

using Command = std::vector<std::string>;

// Descriptors for a child's stdin, stdout and stderr. With -1, it inherits ours.
struct Streams {
  int input = -1, output = -1, errors = -1;
};

enum class ProcessGroup { ours, its_own };

// Searches PATH. The child has no signal blocked.
Expected<pid_t> start_child(const Command& command, const Streams& streams, ProcessGroup group = ProcessGroup::ours);

// Returns the exit status as a shell reports it, with 128 + N for signal N.
int wait_for_child(pid_t pid);

// Returns a file in memory that holds `text`, positioned at its start.
Fd memory_file(const std::string& text = "");

// A running program whose output is collected in memory, so that many can run at once.
class CapturedChild {
 public:
  struct Result {
    int status = 0;
    std::string output, errors;

    // Returns the last line on stderr, which is where programs say why they have failed.
    std::string complaint() const;
  };

  // Without `input`, stdin is empty. A failure to start is reported by finish().
  explicit CapturedChild(const Command& command, Fd input = {});
  Result finish();

 private:
  Fd output_ = memory_file(), errors_ = memory_file();
  Expected<pid_t> pid_;
};

std::string last_line(const std::string& text);

}  // namespace omig::deploy
