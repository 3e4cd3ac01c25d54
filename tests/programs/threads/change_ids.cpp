// SPDX-License-Identifier: Apache-2.0
// The C library has every thread repeat a change of ids, and waits for all of them. It tells them by the signal with
// which a deputy aborts calls. A user would see a server hang for good in seteuid when it comes home.
#include "tests/programs/program.h"

namespace {
void* rest(void* /*unused*/) {
  for (;;) pause();
}
}  // namespace

int main() {
  for (int i = 0; i < 16; ++i) {
    pthread_t thread{};
    CHECK_EQ(pthread_create(&thread, nullptr, rest, nullptr), 0);
  }
  const uid_t user = geteuid();
  for (Go go; !go.done();) CHECK_EQ(seteuid(user), 0);
  return 0;
}
