// SPDX-License-Identifier: Apache-2.0
// Threads, a signal handler and children all read small files, each with other bytes, under the same few numbers.
#include <sys/stat.h>
#include <sys/time.h>

#include <algorithm>
#include <array>
#include <filesystem>
#include <string>
#include <thread>

#include "tests/programs/program.h"

namespace {

constexpr int kFiles = 12, kPiece = 700;
std::array<std::string, kFiles> paths;

long size_of(int file) { return 3001L * file; }
char byte_of(int file, long at) { return static_cast<char>(file + at / kPiece * kFiles); }

void make_file(int file) {
  std::string bytes;
  for (long at = 0; at < size_of(file); ++at) bytes += byte_of(file, at);
  paths.at(file) = std::filesystem::absolute("small" + std::to_string(file));
  const int fd = creat(paths.at(file).c_str(), 0600);
  CHECK_EQ(write(fd, bytes.data(), bytes.size()), bytes.size());
  CHECK_EQ(close(fd), 0);
}

void check_file(int file) {
  struct stat named{};
  struct stat opened{};
  CHECK_EQ(stat(paths.at(file).c_str(), &named), 0);
  CHECK_EQ(named.st_size, size_of(file));
  const int fd = open(paths.at(file).c_str(), O_RDONLY);
  CHECK(fd >= 0 && fd < 32);
  std::array<char, kPiece> piece{};
  for (long at = 0, got = 1; got != 0; at += got) {
    CHECK_EQ(fstat(fd, &opened), 0);
    CHECK_EQ(opened.st_ino, named.st_ino);
    CHECK_EQ(lseek(fd, 0, SEEK_CUR), at);
    got = read(fd, piece.data(), piece.size());
    CHECK_EQ(got, std::min<long>(kPiece, size_of(file) - at));
    CHECK_EQ(std::count(piece.begin(), piece.begin() + got, byte_of(file, at)), got);
  }
  CHECK_EQ(close(fd), 0);
}

int check_all() {
  for (int turn = 0; turn < 10 * kFiles; ++turn) check_file(turn % kFiles);
  return 0;
}

void on_tick(int /*signal*/) {
  const int error = errno;
  check_file(1);
  errno = error;
}

}  // namespace

int main() {
  for (int file = 0; file < kFiles; ++file) make_file(file);
  signal(SIGVTALRM, on_tick);
  const itimerval often{{0, 1000}, {0, 1000}}, never{};
  CHECK_EQ(setitimer(ITIMER_VIRTUAL, &often, nullptr), 0);
  for (Go go; !go.done();) {
    check_all();
    const std::jthread other(check_all);
    const pid_t reader = child(check_all);
    check_all();
    EXPECT_END(reader, 0);
  }
  CHECK_EQ(setitimer(ITIMER_VIRTUAL, &never, nullptr), 0);
  puts("each reader has had its own bytes");
}
