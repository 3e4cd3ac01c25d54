// SPDX-License-Identifier: Apache-2.0
// Executes one kind of instruction on a shared mapping of the file "data" for each line of its input, and prints the
// registers and flags that result. The line "end" comes when there are no more.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/mman.h>

enum { kBytes = 1 << 20, kArithmeticFlags = 0x8c1 };

struct State {
  uint64_t a, b, c, d, flags;
  unsigned char local[1 << 19];
};

// rdi points to shared memory, 64 bytes before the end of a page, and rsi to private memory.
#define CASES(X)                                                                                                       \
  X(load, 1, "movq (%%rdi), %%rax; movzbl 9(%%rdi), %%ebx; movswq 2(%%rdi), %%rcx; movb 3(%%rdi), %%dh")               \
  X(store, 1, "movq %%rax, (%%rdi); movb %%ch, 9(%%rdi); movw $0x1234, 12(%%rdi); movl %%edx, 17(%%rdi)")              \
  X(across_pages, 1, "movq %%rbx, 60(%%rdi); movq 59(%%rdi), %%rax")                                                   \
  X(indexed, 1,                                                                                                        \
    "mov $3, %%r9d; mov %%rdi, %%r12; addq -8(%%r12,%%r9,8), %%rax; movq %%rdi, %%rbx; mov (%%rbx), %%rbx")            \
  X(compare, 1, "cmpl $5, (%%rdi); setb 20(%%rdi); imul $77, 8(%%rdi), %%rcx; cmpb %%al, 1(%%rdi)")                    \
  X(add, 1, "lock addq %%rax, (%%rdi); lock subw $3, 8(%%rdi); lock incb 10(%%rdi); lock decl 12(%%rdi)")              \
  X(fetch_add, 1, "lock xaddl %%ebx, (%%rdi); lock xaddb %%ah, 5(%%rdi); addq $-2, 8(%%rdi)")                          \
  X(logic, 1, "lock orl %%eax, (%%rdi); lock andq $-9, 8(%%rdi); lock notw 2(%%rdi); lock xorb %%cl, 7(%%rdi)")        \
  X(exchange, 1, "xchgq %%rax, (%%rdi); xchgb %%bh, 9(%%rdi); xchgl %%ecx, 12(%%rdi)")                                 \
  X(swap_fails, 1, "lock cmpxchgl %%ebx, (%%rdi)")                                                                     \
  X(swap_succeeds, 1, "movq (%%rdi), %%rax; lock cmpxchgq %%rcx, (%%rdi)")                                             \
  X(swap_of_half, 1, "movl (%%rdi), %%eax; bts $40, %%rax; lock cmpxchgl %%ecx, (%%rdi)")                              \
  X(swap_repeated, 1, "lock cmpxchgq %%rax, (%%rdi); setz %%dl; seto %%dh; lock cmpxchgq %%rbx, (%%rdi)")              \
  X(load_of_parts, 1, "movl 4(%%rdi), %%ebx; movw (%%rdi), %%cx; movl 8(%%rdi), %%r12d; mov %%r12, %%rdx")             \
  X(swap_wide, 1, "lock cmpxchg16b (%%rdi); lock cmpxchg16b (%%rdi); lock cmpxchg8b 16(%%rdi)")                        \
  X(other_updates, 1, "lock btsl $9, (%%rdi); shlq $1, 8(%%rdi); stc; lock adcl %%eax, 4(%%rdi); lock negq 16(%%rdi)") \
  X(sse, 1,                                                                                                            \
    "movdqa (%%rdi), %%xmm1; paddd 16(%%rdi), %%xmm1; movups %%xmm1, 33(%%rdi); movaps %%xmm1, (%%rdi);"               \
    "pextrq $1, %%xmm1, 24(%%rdi); pshufd $27, 16(%%rdi), %%xmm1; movq %%xmm1, %%rax")                                 \
  X(x87, 1, "fildq (%%rdi); fiaddl 8(%%rdi); fstpt 16(%%rdi); fldt 16(%%rdi); fistpq 32(%%rdi)")                       \
  X(avx, __builtin_cpu_supports("avx2"),                                                                               \
    "vmovdqu 1(%%rdi), %%ymm1; vpbroadcastb 40(%%rdi), %%ymm2; vmovdqu %%ymm2, 50(%%rdi);"                             \
    "vpmaskmovd %%ymm2, %%ymm1, 8(%%rdi); vpmovmskb %%ymm1, %%eax; vzeroupper")                                        \
  X(avx512, __builtin_cpu_supports("avx512bw"),                                                                        \
    "kmovq %%rax, %%k1; vmovdqu8 64(%%rdi), %%zmm17%{%%k1%}%{z%}; vmovdqu8 %%zmm17, (%%rdi)%{%%k1%};"                  \
    "vpaddd 8(%%rdi)%{1to16%}, %%zmm17, %%zmm17; vmovdqu64 %%zmm17, 128(%%rdi)")                                       \
  X(fill, 1, "mov $70000, %%ecx; rep stosl; stosb")                                                                    \
  X(copy_out, 1, "xchg %%rsi, %%rdi; mov $300001, %%ecx; rep movsb; movq -9(%%rdi), %%rax")                            \
  X(copy_in, 1, "add $3, %%rdi; mov $40000, %%ecx; rep movsq; movsw")

#define DEFINE(name, condition, code)                                                   \
  static void name(struct State* s, unsigned char* shared) {                            \
    unsigned char* local = s->local;                                                    \
    if (!(condition)) return;                                                           \
    __asm__ volatile("cmp %%rax, %%rbx;" code "; pushfq; popq %%r9; mov %%r9, %[flags]" \
                     : "+a"(s->a), "+b"(s->b), "+c"(s->c), "+d"(s->d), "+D"(shared),    \
                       "+S"(local), [flags] "=r"(s->flags)                              \
                     :                                                                  \
                     : "r9", "r12", "xmm1", "xmm2", "memory", "cc");                    \
  }
CASES(DEFINE)

#define ENTRY(name, condition, code) {#name, name},
static const struct {
  const char* name;
  void (*run)(struct State*, unsigned char*);
} kCases[] = {CASES(ENTRY)};

int main(void) {
  static struct State state;
  unsigned char* const shared = mmap(NULL, kBytes, PROT_READ | PROT_WRITE, MAP_SHARED, open("data", O_RDWR), 0);
  setlinebuf(stdout);
  puts("ready");
  for (size_t i = 0; getchar() == '\n' && i < sizeof kCases / sizeof *kCases; ++i) {
    state.a = 0x8123456789abcdef * (i + 1);
    state.b = state.a * 31;
    state.c = state.a * 57;
    state.d = ~state.a;
    kCases[i].run(&state, shared + 4096 * (i + 1) - 64);
    printf("%s %lx %lx %lx %lx %lx\n", kCases[i].name, state.a, state.b, state.c, state.d,
           state.flags & kArithmeticFlags);
  }
  puts("end");
  return 0;
}
