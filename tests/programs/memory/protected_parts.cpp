// SPDX-License-Identifier: Apache-2.0
// A mapping that mprotect has split during a move is one again afterwards, as mremap requires. That must not depend on
// its size, on which of its pages are in use, or on the moment at which it is split.
#include <sys/mman.h>

#include <span>
#include <vector>

#include "tests/programs/program.h"

namespace {

constexpr size_t kPage = 4096, kEighths = 8;

// The mapping lies between two holes, so it merges with nothing else and has room to grow.
class Area {
 public:
  // Each character of `use` describes an eighth: x has bytes, 0 has been written with zeros, and a dot is untouched.
  Area(size_t bytes, const char* use) : memory_(map_between_holes(bytes)) { change_to(use); }

  void change_to(const char* use) {
    for (size_t i = 0; i < kEighths; ++i)
      if (use[i] != use_[i]) memset(eighth(i), use[i] == 'x' ? 'x' : 0, memory_.size() / kEighths);
    use_ = use;
  }

  void protect(size_t first, size_t count, int protection) const {
    CHECK_EQ(mprotect(eighth(first), count * memory_.size() / kEighths, protection), 0);
  }

  void check() const {
    const size_t bytes = memory_.size();
    if (mremap(memory_.data(), bytes, bytes + kPage, 0) != memory_.data())
      FAIL("%zu KiB used as %s cannot grow: %s", bytes >> 10, use_, strerror(errno));
    CHECK(mremap(memory_.data(), bytes + kPage, bytes, 0) == memory_.data());
    for (size_t i = 0; i < kEighths; ++i)
      if (use_[i] != '.') CHECK(*eighth(i) == (use_[i] == 'x' ? 'x' : 0));
  }

 private:
  static std::span<char> map_between_holes(size_t bytes) {
    constexpr size_t kDistance = 256 << 20;
    static size_t next = 0x3000'0000'0000;
    void* const memory = mmap(reinterpret_cast<void*>(next += kDistance), bytes, PROT_READ | PROT_WRITE,
                              MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED_NOREPLACE, -1, 0);
    CHECK(memory != MAP_FAILED);
    return {static_cast<char*>(memory), bytes};
  }

  char* eighth(size_t number) const { return memory_.subspan(number * memory_.size() / kEighths).data(); }

  const char* use_ = "........";
  std::span<char> memory_;
};

void add_areas(std::vector<Area>* areas) {
  for (const char* use : {"xx....xx", "xxxx...x", "x0000000", "00000000", "..xx...."})
    for (const size_t bytes : {128U << 10, 16U << 20}) areas->emplace_back(bytes, use);
}

// Relatives that leave for one node inherit the mapping from a template there, which has the first one's bytes.
void move_children() {
  Area area(16 << 20, "xxxxxxxx");
  const auto start = [&](const char* use) {
    return child([&] {
      area.change_to(use);
      area.protect(4, 2, PROT_READ);
      ready_and_wait(2);
      area.protect(4, 2, PROT_READ | PROT_WRITE);
      area.check();
      return 0;
    });
  };
  for (const pid_t pid : {start("xxxx0xxx"), start("xxxxx0xx")}) EXPECT_END(pid, 0);
}

}  // namespace

int main() {
  move_children();
  std::vector<Area> areas;
  // The areas of the second round are made wherever the first has left the process.
  for (const int protection : {PROT_NONE, PROT_READ}) {
    add_areas(&areas);
    for (const Area& area : areas) area.protect(4, 2, protection);
    ready_and_wait();
    for (const Area& area : areas) {
      area.protect(4, 2, PROT_READ | PROT_WRITE);
      area.check();
    }
  }
  // Each step of a move finds the areas split in other places.
  Random chance{1};
  for (const GoFlag go; !go.done();) {
    for (const Area& area : areas) {
      area.protect(0, kEighths, PROT_READ | PROT_WRITE);
      area.check();
      const size_t first = chance.next() % kEighths;
      area.protect(first, 1 + chance.next() % (kEighths - first), PROT_NONE);
    }
  }
}
