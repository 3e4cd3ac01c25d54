// SPDX-License-Identifier: Apache-2.0
// A program that has its memory open as a file, and writes code there as Julia's compiler does. The pages are not
// writable, and there are enough of them to be sent while it runs.
#include <stdint.h>
#include <string.h>
#include <sys/mman.h>

#include "tests/programs/program.h"

int main() {
  constexpr size_t kBytes = 24 << 20;
  constexpr size_t kStep = 1 << 20;
  const int memory = open("/proc/self/mem", O_RDWR | O_CLOEXEC);
  const int reader = open("/proc/self/mem", O_RDONLY | O_CLOEXEC);
  auto* code = static_cast<char*>(mmap(nullptr, kBytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0));
  CHECK(memory >= 0 && reader >= 0 && code != MAP_FAILED);
  memset(code, 0xcc, kBytes);
  CHECK_EQ(mprotect(code, kBytes, PROT_READ | PROT_EXEC), 0);
  program::Go go;
  for (int value = 1, before = 0; !go.done(); before = value, value = value % 200 + 1) {
    const int copy = dup(memory);
    for (char* at = code; at < code + kBytes; at += kStep) {
      const auto call = reinterpret_cast<int (*)()>(at);
      if (before != 0) CHECK_EQ(call(), before);
      const unsigned char text[6] = {0xb8, static_cast<unsigned char>(value), 0, 0, 0, 0xc3};  // mov $value, %eax; ret
      CHECK_EQ(pwrite(value % 2 == 0 ? copy : memory, text, sizeof text, reinterpret_cast<intptr_t>(at)), sizeof text);
      CHECK_EQ(call(), value);
    }
    unsigned char seen[2] = {};
    CHECK_EQ(pread(reader, seen, sizeof seen, reinterpret_cast<intptr_t>(code)), sizeof seen);
    CHECK_EQ(seen[1], value);
    CHECK_EQ(close(copy), 0);
  }
  return 0;
}
