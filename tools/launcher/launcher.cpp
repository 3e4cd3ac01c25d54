// SPDX-License-Identifier: Apache-2.0
// Stands in for each dynamically linked program of a bundle (omctl/deploy/bundle.h), and runs the program of its own
// name from the folder `runtime` with the loader and the libraries there.
//
// The loader is mapped into this process and not executed, and nothing is passed in the environment. So the program's
// name, its command line and /proc/self/exe are as in an installation, and its children use the machine's libraries.
// There is no C library here, because it would leave registrations in the kernel that the program's own must make.
#include <elf.h>
#include <linux/fcntl.h>
#include <linux/mman.h>

#include <array>

#include "preload/engine/sys.h"

namespace omig {
namespace {

using engine::addr;
using engine::failed;
using engine::sys;

// What does not fit is cut off, and is then too long for a path.
class Text {
 public:
  Text& operator<<(const char* more) {
    while (*more != 0 && size_ < bytes_.size() - 1) bytes_[size_++] = *more++;
    return *this;
  }
  const char* get() const { return bytes_.data(); }
  u64 size() const { return size_; }

 private:
  std::array<char, 4352> bytes_{};
  u64 size_ = 0;
};

[[noreturn]] void fail(const char* what, const char* path) {
  Text line;
  line << "omig: cannot " << what << " " << path << "; unpack all of omig where programs may run, and mount /proc\n";
  sys(__NR_write, 2, addr(line.get()), line.size());
  engine::exit_group(127);
}

// This file is in bin/ or in lib/omig/.
void find_program(Text* runtime, Text* program) {
  std::array<char, 4096> own{};
  long at = sys(__NR_readlink, addr("/proc/self/exe"), addr(own.data()), own.size() - 1);
  if (at <= 0) fail("read", "/proc/self/exe");
  while (at > 0 && own[at] != '/') --at;
  own[at] = 0;
  const bool is_in_bin = at >= 4 && memcmp(&own[at - 4], "/bin", 4) == 0;
  *runtime << own.data() << (is_in_bin ? "/../lib/omig/runtime" : "/runtime");
  *program << runtime->get() << "/" << &own[at + 1];
}

bool map_segment(long fd, u64 base, const Elf64_Phdr& segment) {
  const u64 start = page_down(base + segment.p_vaddr);
  const u64 file_end = base + segment.p_vaddr + segment.p_filesz;
  const u64 end = base + segment.p_vaddr + segment.p_memsz;
  const u64 access =
      PROT_READ | ((segment.p_flags & PF_W) != 0 ? PROT_WRITE : 0) | ((segment.p_flags & PF_X) != 0 ? PROT_EXEC : 0);
  if (failed(sys(__NR_mprotect, start, end - start, access)) ||
      failed(sys(__NR_mmap, start, file_end - start, access, MAP_PRIVATE | MAP_FIXED, fd, page_down(segment.p_offset))))
    return false;
  if (end > file_end) memset(reinterpret_cast<void*>(file_end), 0, page_up(file_end) - file_end);
  return true;
}

// Returns the loader's header, which is at the start of its memory.
const Elf64_Ehdr& map_loader(const char* path) {
  struct {
    Elf64_Ehdr file;
    std::array<Elf64_Phdr, 32> segments;
  } head{};
  const long fd = sys(__NR_open, addr(path), O_RDONLY | O_CLOEXEC);
  if (failed(fd) || sys(__NR_read, fd, addr(&head), sizeof head) != sizeof head ||
      head.file.e_phoff != sizeof head.file || head.file.e_phnum > head.segments.size())
    fail("read", path);
  u64 bytes = 0;
  for (u32 i = 0; i < head.file.e_phnum; ++i)
    if (head.segments[i].p_type == PT_LOAD) bytes = head.segments[i].p_vaddr + head.segments[i].p_memsz;
  const long base = sys(__NR_mmap, 0, bytes, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, ~0ULL, 0);
  if (failed(base)) fail("map", path);
  for (u32 i = 0; i < head.file.e_phnum; ++i)
    if (head.segments[i].p_type == PT_LOAD && !map_segment(fd, base, head.segments[i])) fail("map", path);
  sys(__NR_close, fd);
  return *reinterpret_cast<const Elf64_Ehdr*>(base);
}

// Makes the auxiliary vector say that the kernel has executed the loader. Returns the vector's end.
const u64* describe_loader(u64* vector, const Elf64_Ehdr& loader) {
  for (; vector[0] != AT_NULL; vector += 2) {
    if (vector[0] == AT_PHDR) vector[1] = addr(&loader) + loader.e_phoff;
    if (vector[0] == AT_PHNUM) vector[1] = loader.e_phnum;
    if (vector[0] == AT_ENTRY) vector[1] = addr(&loader) + loader.e_entry;
  }
  return vector + 2;
}

}  // namespace

// `stack` has the count of arguments, the arguments, the environment and the auxiliary vector. This frame stays above
// the new one, so the texts live on.
extern "C" [[noreturn, gnu::used]] void launch(u64* stack) {
  Text runtime;
  Text program;
  Text loader_path;
  find_program(&runtime, &program);
  loader_path << runtime.get() << "/ld-linux-x86-64.so.2";
  const Elf64_Ehdr& loader = map_loader(loader_path.get());
  u64* environment_end = stack + stack[0] + 2;
  while (*environment_end != 0) ++environment_end;
  const u64 rest_bytes = addr(describe_loader(environment_end + 1, loader)) - addr(stack + 2);
  // The folder's own name might contain a colon, at which the loader would split it.
  const std::array<u64, 7> front{stack[0] + 5,       addr(loader_path.get()), addr("--library-path"),
                                 addr("$ORIGIN"),    addr("--argv0"),         stack[1],
                                 addr(program.get())};
  auto* const fresh = static_cast<u64*>(__builtin_alloca(sizeof front + rest_bytes));
  memcpy(fresh, front.data(), sizeof front);
  memcpy(fresh + front.size(), stack + 2, rest_bytes);
  asm volatile("mov %0, %%rsp; jmp *%1" : : "r"(fresh), "r"(addr(&loader) + loader.e_entry), "d"(0) : "memory");
  __builtin_unreachable();
}

asm(".text; .globl _start; _start: mov %rsp, %rdi; call launch");

}  // namespace omig
