// SPDX-License-Identifier: Apache-2.0
// Files of /proc/self that stay open show the present each time that they are read, wherever they were opened. A user
// would see a server report the memory that it had at its start for ever.
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/uio.h>

#include <array>
#include <string>
#include <vector>

#include "tests/programs/program.h"

namespace {

constexpr size_t kStep = 24U << 20;

// The small pieces make one pass take many calls.
std::string read_again(int fd) {
  CHECK_EQ(lseek(fd, 0, SEEK_SET), 0);
  std::string text;
  std::array<char, 300> piece{};
  for (ssize_t got = 0; (got = read(fd, piece.data(), piece.size())) != 0;) {
    CHECK(got > 0);
    text.append(piece.data(), got);
  }
  CHECK_EQ(lseek(fd, 0, SEEK_CUR), text.size());
  return text;
}

size_t resident_by_pread(int statm) {
  std::array<char, 200> text{};
  CHECK(pread(statm, text.data(), text.size() - 1, 0) > 0);
  return strtoul(strchr(text.data(), ' '), nullptr, 10) * 4096;
}

size_t resident_by_readv(int statm) {
  std::array<char, 200> text{};
  const std::array<iovec, 2> parts{{{text.data(), 3}, {&text[3], text.size() - 4}}};
  CHECK_EQ(lseek(statm, 0, SEEK_SET), 0);
  CHECK(readv(statm, parts.data(), parts.size()) > 3);
  return strtoul(strchr(text.data(), ' '), nullptr, 10) * 4096;
}

size_t resident_in_status(int status) {
  const std::string text = read_again(status);
  return strtoul(&text.at(text.find("VmRSS:") + 6), nullptr, 10) * 1024;
}

struct Files {
  int directory = open("/proc/self", O_RDONLY | O_DIRECTORY);
  int statm = open("/proc/self/statm", O_RDONLY);
  int duplicate = fcntl(statm, F_DUPFD, 50);
  int status = openat(directory, "status", O_RDONLY);
  int of_thread = openat(directory, ("task/" + std::to_string(getpid()) + "/statm").c_str(), O_RDONLY);
  int maps = open("/proc/thread-self/maps", O_RDONLY);

  std::array<size_t, 4> resident() const {
    return {resident_by_pread(statm), resident_by_readv(duplicate), resident_in_status(status),
            resident_by_pread(of_thread)};
  }
};

void check(const Files& files) {
  struct stat attributes{};
  CHECK_EQ(fstat(files.statm, &attributes), 0);
  CHECK(attributes.st_mode == (S_IFREG | 0444) && attributes.st_size == 0);
  CHECK_ERRNO(write(files.statm, "x", 1), EBADF);
  const std::array<size_t, 4> before = files.resident();
  void* const more = mmap(nullptr, kStep, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_POPULATE, -1, 0);
  CHECK_EQ(mprotect(more, kStep, PROT_READ | PROT_EXEC), 0);
  const std::array<size_t, 4> after = files.resident();
  for (size_t i = 0; i < after.size(); ++i) CHECK(after.at(i) > before.at(i) + kStep / 2);
  std::array<char, 40> start{};
  CHECK(snprintf(start.data(), start.size(), "%lx-", reinterpret_cast<unsigned long>(more)) > 0);
  CHECK(read_again(files.maps).contains(start.data()));
  CHECK_EQ(munmap(more, kStep), 0);
}

}  // namespace

int main() {
  std::vector<Files> opened;
  for (int round = 0; round < 4; ++round) {
    opened.emplace_back();
    // A pass that has had all of the text is at its end after a move too.
    std::array<char, 8192> text{};
    CHECK(read(opened.back().status, text.data(), text.size()) > 0);
    ready_and_wait();
    CHECK_EQ(read(opened.back().status, text.data(), text.size()), 0);
    for (const Files& files : opened) check(files);
  }
  return 0;
}
