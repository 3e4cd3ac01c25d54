// SPDX-License-Identifier: Apache-2.0
// The programs whose cost the budgets of omig-bench measure: `omig-bench-workload MODE ...`. They measure nothing
// themselves. Each announces that it is ready and waits for a go (tests/programs/program.h).
//
//   sleep MIB             Fills that much memory, and ends at the go.
//   call THREADS CALLS    At every go, each thread makes that many calls that must be forwarded.
//   start COUNT           At every go, runs /bin/true that often, by fork, exec and wait.
//   many COUNT MODE ...   Runs that many processes of another mode, and ends when they have.
//
// Nothing here needs the C++ library at run time, so the program is as small as sleep(1).
#include <sys/mman.h>

#include <string_view>

#include "tests/programs/program.h"

namespace {

int sleep_with(size_t mib) {
  if (mib != 0) {
    void* const memory = mmap(nullptr, mib << 20, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    CHECK(memory != MAP_FAILED);
    fill(memory, mib << 20, 1);  // Random pages cannot be left out of a move.
  }
  ready_and_wait();
  return 0;
}

struct Callers {
  pthread_barrier_t barrier{};
  long calls = 0;
  int device = open("/dev/zero", O_RDONLY);  // Reads of a device cannot be answered from a cache.

  void run_round() {
    pthread_barrier_wait(&barrier);
    char bytes[64];
    for (long i = 0; i < calls; ++i) CHECK_EQ(pread(device, bytes, sizeof bytes, 0), sizeof bytes);
    pthread_barrier_wait(&barrier);
  }
};

[[noreturn]] void call(long threads, long calls) {
  Callers callers{.calls = calls};
  CHECK_EQ(pthread_barrier_init(&callers.barrier, nullptr, static_cast<unsigned>(threads)), 0);
  const auto loop = [](void* shared) -> void* {
    for (;;) static_cast<Callers*>(shared)->run_round();
  };
  for (long i = 1; i < threads; ++i) {
    pthread_t thread{};
    CHECK_EQ(pthread_create(&thread, nullptr, loop, &callers), 0);
  }
  for (;;) {
    ready_and_wait();
    callers.run_round();
  }
}

[[noreturn]] void start(long count) {
  for (;;) {
    ready_and_wait();
    for (long i = 0; i < count; ++i) EXPECT_END(child([] { return execl("/bin/true", "true", nullptr); }), 0);
  }
}

// The children execute the program anew, so that they share no more memory than unrelated processes do.
int many(long count, char** arguments) {
  for (long i = 0; i < count; ++i) child([&] { return execv("/proc/self/exe", arguments); });
  for (long i = 0; i < count; ++i) {
    int status = 0;
    CHECK(wait(&status) > 0);
    CHECK_EQ(status, 0);
  }
  return 0;
}

}  // namespace

int main(int argc, char** argv) {
  const std::string_view mode = argc > 2 ? argv[1] : "";
  const auto number = [&](int index) { return strtol(argv[index], nullptr, 10); };
  if (mode == "sleep") return sleep_with(static_cast<size_t>(number(2)));
  if (mode == "call" && argc == 4) call(number(2), number(3));
  if (mode == "start") start(number(2));
  if (mode == "many") {
    const long count = number(2);
    argv[2] = argv[0];
    return many(count, &argv[2]);
  }
  FAIL("see the head of tests/bench/workload.cpp");
}
