// SPDX-License-Identifier: Apache-2.0
#include "homed/host/log.h"

#include <stdio.h>
#include <unistd.h>

#include "lib/base/printable.h"

namespace omig::host {
namespace {

ssize_t put(void*, const char* text, size_t bytes) {
  std::string line = printable({text, bytes});  // It has as many bytes as the text.
  if (bytes > 0 && text[bytes - 1] == '\n') line.back() = '\n';
  [[maybe_unused]] const ssize_t written = write(STDERR_FILENO, line.data(), line.size());
  return static_cast<ssize_t>(bytes);
}

}  // namespace

void let_stderr_fail() {
  FILE* stream = fopencookie(nullptr, "w", {nullptr, put, nullptr, nullptr});
  if (stream == nullptr) return;
  setvbuf(stream, nullptr, _IONBF, 0);  // a line is one write, so that those of several hosts do not mix
  stderr = stream;
}

}  // namespace omig::host
