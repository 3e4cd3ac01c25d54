// SPDX-License-Identifier: Apache-2.0
// Calls whose buffers end early, or can only be written, and exec with two things wrong at once. The results depend on
// the kernel, so they are printed and compared with the native run's.
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/uio.h>

#include <array>
#include <string>

#include "tests/programs/program.h"

namespace {

constexpr size_t kPage = 4096;

// Returns three pages, of which the second has this protection.
char* pages(int second, int others = PROT_READ | PROT_WRITE) {
  void* const start = mmap(nullptr, 3 * kPage, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  fill(start, 3 * kPage, 1);
  CHECK_EQ(mprotect(start, 3 * kPage, others), 0);
  CHECK_EQ(mprotect(static_cast<char*>(start) + kPage, kPage, second), 0);
  return static_cast<char*>(start);
}

// A call may take the program home, so each gets a move of its own.
template <typename Call>
void show(const char* what, const Call& call) {
  ready_and_wait();
  errno = 0;
  const long result = call();
  printf("%s: %ld, errno %d\n", what, result, result < 0 ? errno : 0);
}

void show_outputs(int file) {
  char* const cut = pages(PROT_NONE) + 100;
  char* const read_only = pages(PROT_READ) + 100;
  for (char* const buffer : {cut, read_only}) {
    for (const size_t count : {kPage + 500, 2 * kPage + 500}) {
      CHECK_EQ(lseek(file, 0, SEEK_SET), 0);
      show("read", [&] { return read(file, buffer, count); });
      printf("offset %ld, bytes %lx\n", lseek(file, 0, SEEK_CUR), hash(buffer, kPage - 100));
    }
  }
  const std::array<iovec, 2> parts{{{cut, 10}, {cut + 10, kPage}}};
  show("preadv", [&] { return preadv(file, parts.data(), parts.size(), 7); });
  std::array<int, 2> ends{};
  CHECK_EQ(pipe2(ends.data(), O_NONBLOCK), 0);
  char* const whole = pages(PROT_READ | PROT_WRITE);
  write_all(ends[1], whole, 2 * kPage);
  show("read of a pipe", [&] { return read(ends[0], cut - 100, 2 * kPage); });
  printf("left in the pipe: %ld\n", read(ends[0], whole, 3 * kPage));
}

void show_inputs(int file) {
  char* const cut = pages(PROT_NONE) + 100;
  show("write", [&] { return write(file, cut, 2 * kPage); });
  const std::array<iovec, 2> parts{{{cut, 10}, {cut + 10, kPage}}};
  show("writev", [&] { return writev(file, parts.data(), parts.size()); });
  char* const write_only = pages(PROT_WRITE, PROT_WRITE);
  show("write of write-only memory", [&] { return pwrite(file, write_only, 3 * kPage, 0); });
  char* const back = pages(PROT_READ | PROT_WRITE);
  const unsigned long expected = hash(back, 3 * kPage);
  CHECK_EQ(pread(file, back, 3 * kPage, 0), 3 * kPage);
  CHECK(hash(back, 3 * kPage) == expected);
}

void show_execs() {
  std::string huge(200'000, 'x');
  const std::array<char*, 2> too_long{huge.data(), nullptr};
  const std::array<char*, 2> unreadable{pages(PROT_NONE) + kPage, nullptr};
  // A descriptor names the directory, so that no cache of names can answer.
  const int here = open(".", O_PATH);
  show("missing and too long", [&] { return execveat(here, "missing", too_long.data(), environ, 0); });
  show("missing and unreadable", [&] { return execveat(here, "missing", unreadable.data(), environ, 0); });
  show("no program and too long", [&] { return execve("file", too_long.data(), environ); });
  show("too long", [&] { return execve("/bin/sh", too_long.data(), environ); });
  show("missing and bad flags", [&] { return execveat(here, "missing", &too_long[1], environ, 1); });
}

}  // namespace

int main() {
  const int file = open("file", O_RDWR | O_CREAT | O_TRUNC, 0600);
  write_all(file, pages(PROT_READ), 3 * kPage);
  show_outputs(file);
  show_inputs(file);
  show_execs();
  return 0;
}
