// SPDX-License-Identifier: Apache-2.0
// `posix_spawn` reports arguments that are too long, which is how make can say so.
#include <spawn.h>

#include <array>

#include "tests/programs/program.h"

namespace {

std::array<char, 200'000> word;

}  // namespace

int main() {
  word.fill('a');
  word.back() = 0;
  ready_and_wait();
  std::array<char*, 100> arguments{};
  pid_t pid = 0;
  arguments[0] = word.data();
  CHECK_EQ(posix_spawn(&pid, "/bin/true", nullptr, nullptr, arguments.data(), environ), E2BIG);
  arguments.fill(&word[100'000]);
  arguments.back() = nullptr;
  CHECK_EQ(posix_spawn(&pid, "/bin/true", nullptr, nullptr, arguments.data(), environ), E2BIG);
  return 0;
}
