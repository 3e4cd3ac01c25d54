// SPDX-License-Identifier: Apache-2.0
// Computes for 0.2 s of CPU time on any machine. It is linked statically, so it does not load libomig.so.
#include <cstdio>
#include <ctime>

int main() {
  constexpr clock_t kTicks = CLOCKS_PER_SEC / 5;
  volatile unsigned sum = 0;
  while (clock() < kTicks)
    for (unsigned i = 0; i < 2'000'000; ++i) sum = sum + i;
  return puts("done") < 0 ? 1 : 0;
}
