// SPDX-License-Identifier: Apache-2.0
// Files of every kind are mapped over each other, written, moved and given back at random, while the process moves.
// After each step, pages must have the bytes that a model gives them, and mappings their files' names.
#include <sys/file.h>
#include <sys/mman.h>

#include <array>
#include <filesystem>
#include <fstream>
#include <random>
#include <vector>

#include "tests/programs/program.h"

namespace {

using Word = unsigned long;

constexpr size_t kPage = 4096, kSlots = 16, kSlotPages = 8, kWordAt = 1000;

struct File {
  std::string path;
  std::vector<Word> words;  // There is one for each page.
  bool is_own = false;
};

struct Page {
  const File* file = nullptr;
  size_t number = 0;
  bool is_mapped = false, is_shared = false;
  Word written = 0;

  Word expected() const { return written != 0 || file == nullptr ? written : file->words[number]; }
};

File describe(const std::string& path, bool is_own) {
  constexpr size_t kMostPages = 600;
  File file{std::filesystem::canonical(path), {}, is_own};
  std::ifstream bytes(path);
  for (std::array<Word, kPage / sizeof(Word)> page{};
       file.words.size() < kMostPages && bytes.read(reinterpret_cast<char*>(page.data()), kPage);)
    file.words.push_back(page[kWordAt / sizeof(Word)]);
  return file;
}

File write_file(const std::string& path, size_t pages, Word seed) {
  std::string bytes(pages * kPage, '\0');
  fill(bytes.data(), bytes.size(), seed);
  std::ofstream(path) << bytes;
  return describe(path, true);
}

class Model {
 public:
  explicit Model(Word seed) : seed_(seed), chance_(seed) {
    for (const size_t pages : {8, 8, 20, 200, 600})
      files_.push_back(write_file("mapped" + std::to_string(files_.size()), pages, chance_()));
    for (const char* path : {"/bin/sh", "/bin/ls", "/usr/bin/perl"}) files_.push_back(describe(path, false));
    for (size_t slot = 0; slot < kSlots; ++slot) map(slot * kSlotPages, kSlotPages, false);
  }

  void step() {
    const size_t slot = below(kSlots) * kSlotPages, within = below(2) * below(kSlotPages), at = slot + within;
    switch (below(12)) {
      case 0:
      case 1:
      case 2: map(at, kSlotPages - within, below(4) == 0); break;
      case 3: reserve(at, kSlotPages - within); break;
      case 4: move(at, below(pages_.size())); break;
      case 5: give_back(at); break;
      case 6: replace_file(); break;
      case 7: rarely(); break;
      default: write(at);
    }
    for (size_t page = slot; page < slot + kSlotPages; ++page) check(page);
  }

  int check_all() const {
    for (size_t page = 0; page < pages_.size(); ++page) check(page);
    std::ifstream maps("/proc/self/maps");
    for (std::string line; std::getline(maps, line);) check_line(line);
    return 0;
  }

 private:
  size_t below(size_t limit) { return chance_() % limit; }
  char* address(size_t page) const { return arena_ + page * kPage; }
  volatile Word& word(size_t page) const { return *reinterpret_cast<Word*>(address(page) + kWordAt); }

  void check(size_t at) const {
    if (const Page& page = pages_.at(at); page.is_mapped && word(at) != page.expected())
      FAIL("OMIG_TEST_SEED=%lu: page %zu has %lx and not %lx, as page %zu of %s with %lx written", seed_, at, word(at),
           page.expected(), page.number, page.file != nullptr ? page.file->path.c_str() : "no file", page.written);
  }

  void check_line(const std::string& line) const {
    const size_t first = (std::stoul(line, nullptr, 16) - reinterpret_cast<size_t>(arena_)) / kPage;
    if (first >= pages_.size() || pages_.at(first).file == nullptr) return;
    const Page& page = pages_.at(first);
    if (!line.ends_with(page.file->path) || line[line.find(' ') + 4] != (page.is_shared ? 's' : 'p'))
      FAIL("OMIG_TEST_SEED=%lu: %s is mapped %s, and not as %s", seed_, page.file->path.c_str(),
           page.is_shared ? "shared" : "privately", line.c_str());
  }

  // A place often gets the same bytes again, as when a library is loaded a second time.
  void map(size_t at, size_t count, bool wants_shared) {
    const bool is_usual = below(2) == 0;
    const File& file = files_[is_usual ? at / kSlotPages % files_.size() : below(files_.size())];
    const size_t first = is_usual ? at % kSlotPages : below(file.words.size() - count + 1);
    const bool is_shared = wants_shared && !file.is_own;
    const int fd = open(file.path.c_str(), O_RDONLY);
    CHECK(mmap(address(at), count * kPage, PROT_READ, MAP_FIXED | (is_shared ? MAP_SHARED : MAP_PRIVATE), fd,
               static_cast<off_t>(first * kPage)) == address(at));
    close(fd);
    for (size_t i = 0; i < count; ++i) pages_.at(at + i) = {&file, first + i, true, is_shared};
  }

  void reserve(size_t at, size_t count) {
    CHECK(mmap(address(at), count * kPage, PROT_NONE, MAP_FIXED | MAP_PRIVATE | MAP_ANONYMOUS, -1, 0) == address(at));
    std::fill_n(pages_.begin() + at, count, Page());
  }

  void move(size_t from, size_t to) {
    if (from == to) return;
    CHECK(mremap(address(from), kPage, kPage, MREMAP_MAYMOVE | MREMAP_FIXED, address(to)) == address(to));
    pages_.at(to) = pages_.at(from);
    reserve(from, 1);
  }

  void write(size_t at) {
    if (pages_.at(at).is_shared) return;
    CHECK_EQ(mprotect(address(at), kPage, PROT_READ | PROT_WRITE), 0);
    pages_.at(at).is_mapped = true;
    word(at) = pages_.at(at).written = chance_() | 1;
    if (below(2) == 0) CHECK_EQ(mprotect(address(at), kPage, PROT_READ), 0);
  }

  void give_back(size_t at) {
    CHECK_EQ(madvise(address(at), kPage, MADV_DONTNEED), 0);
    pages_.at(at).written = 0;
  }

  void replace_file() {
    File& file = files_[below(files_.size())];
    if (below(4) != 0) return;
    for (size_t at = 0; at < pages_.size(); ++at)
      if (pages_.at(at).file == &file) reserve(at, 1);
    if (!file.is_own) return;
    if (below(2) == 0) unlink(file.path.c_str());
    file = write_file(file.path, file.words.size(), chance_());
  }

  // After a lock, home hears of each unmapping at once.
  void rarely() {
    if (below(8) == 0) EXPECT_END(child([&] { return check_all(); }), 0);
    if (below(8) == 0) flock(STDIN_FILENO, LOCK_UN);
  }

  const Word seed_;
  std::mt19937_64 chance_;
  std::vector<File> files_;
  std::array<Page, kSlots * kSlotPages> pages_;
  char* const arena_ =
      static_cast<char*>(mmap(nullptr, pages_.size() * kPage, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0));
};

}  // namespace

int main() {
  const char* const seed = getenv("OMIG_TEST_SEED");
  Model model(seed != nullptr ? std::stoul(seed) : static_cast<Word>(getpid()));
  for (Go go; !go.done(); model.check_all()) {
    for (int step = 0; step < 20; ++step) model.step();
    // A program that does nothing but map files is sent home.
    for (const double end = seconds() + 0.03; seconds() < end;) continue;
  }
  puts("all pages were right");
}
