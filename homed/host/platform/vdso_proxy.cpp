// SPDX-License-Identifier: Apache-2.0
#include "homed/host/platform/vdso_proxy.h"

#include <elf.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <algorithm>
#include <cstring>

#include "homed/host/ptrace/proc.h"
#include "homed/host/ptrace/trace.h"

// This code is never executed in place. It is copied to the start of the trampolines' page, and finds the ProxyData at
// offset 1024 of that page.
//
// A function's entry loads the address of its ProxySlot into rax and jumps to the start. The ProxyFrame is written into
// the red zone first, so that at every instruction it is either not needed or whole.
asm(R"(
  .pushsection .rodata
  .set .Lproxy_data, omig_proxy_begin + 1024
omig_proxy_begin:
  lea -104(%rsp), %r11
  mov %r11, 0(%r11)
  mov %rax, 8(%r11)
  mov %rbx, 16(%r11)
  mov %rbp, 24(%r11)
  mov %r12, 32(%r11)
  mov %r13, 40(%r11)
  mov %r14, 48(%r11)
  mov %r15, 56(%r11)
  mov %rdi, 64(%r11)
  mov %rsi, 72(%r11)
  mov %rdx, 80(%r11)
  mov %rcx, 88(%r11)
  mov %r8, 96(%r11)
  mov %r11, %rsp
omig_proxy_framed:
  call *8(%rax)
omig_proxy_returned:
  movq $0, (%rsp)
  add $104, %rsp
omig_proxy_done:
  ret

omig_proxy_getrandom:
  mov $-38, %rax              # A question about the state's size gets ENOSYS.
  cmp $-1, %r8
  je omig_proxy_got_random
  mov $318, %eax
  syscall
omig_proxy_got_random:
  ret

omig_proxy_clock_gettime:
  cmp $12, %edi
  jb 1f
  jmp *.Lproxy_data(%rip)
1:
  mov %edi, %eax
  lea (%rax,%rax,2), %rax
  lea .Lproxy_data+16(%rip), %rcx
  lea (%rcx,%rax,8), %rcx
  mov (%rcx), %edi
  push %rcx
  push %rsi
  push %rsi
  call *.Lproxy_data(%rip)
  pop %rsi
  pop %rsi
  pop %rcx
  test %eax, %eax
  jnz 3f
  mov (%rsi), %rdi
  mov 8(%rsi), %rdx
  add 8(%rcx), %rdi
  add 16(%rcx), %rdx
  cmp $1000000000, %rdx
  jb 2f
  sub $1000000000, %rdx
  inc %rdi
2:
  mov %rdi, (%rsi)
  mov %rdx, 8(%rsi)
3:
  ret

omig_proxy_gettimeofday:
  push %rdi
  test %rsi, %rsi
  jz 1f
  xor %edi, %edi
  call *.Lproxy_data+8(%rip)  # The time zone is this kernel's.
1:
  xor %eax, %eax
  mov (%rsp), %rsi
  test %rsi, %rsi
  jz 2f
  xor %edi, %edi
  call omig_proxy_clock_gettime
  test %eax, %eax
  jnz 2f
  mov (%rsp), %rsi
  imul $274877907, 8(%rsi), %rdx
  shr $38, %rdx               # This has divided by 1000.
  mov %rdx, 8(%rsi)
2:
  pop %rdi
  ret

omig_proxy_time:
  push %rdi
  sub $16, %rsp
  mov $5, %edi                # CLOCK_REALTIME_COARSE
  mov %rsp, %rsi
  call omig_proxy_clock_gettime
  pop %rax
  pop %rdi
  pop %rdi
  test %rdi, %rdi
  jz 1f
  mov %rax, (%rdi)
1:
  ret
omig_proxy_end:

  .balign 8
  .globl omig_proxy_code
  .hidden omig_proxy_code
omig_proxy_code:
  .irp label, omig_proxy_end, omig_proxy_framed, omig_proxy_returned, omig_proxy_done, omig_proxy_getrandom
  .quad \label - omig_proxy_begin
  .endr
  .irp label, omig_proxy_got_random, omig_proxy_clock_gettime, omig_proxy_gettimeofday, omig_proxy_time
  .quad \label - omig_proxy_begin
  .endr
  .quad omig_proxy_code - omig_proxy_begin
  .popsection
)");

namespace omig::host {

// The offsets of the labels above, and of this table behind them.
struct ProxyCode {
  u64 end, framed, returned, done, getrandom, got_random, clock_gettime, gettimeofday, time, table;
};
extern const ProxyCode kProxyCode asm("omig_proxy_code");

namespace {

struct ProxyFrame {
  u64 self;  // This is the frame's own address while the call lasts.
  u64 slot, rbx, rbp, r12, r13, r14, r15, rdi, rsi, rdx, rcx, r8;
};
static_assert(sizeof(ProxyFrame) == 104);

struct ProxySlot {
  u64 trampoline = 0, target = 0;
};

struct ProxyClock {
  i64 base = 0, seconds = 0, nanoseconds = 0;
};

struct ProxyData {
  u64 clock_gettime = 0, gettimeofday = 0;  // These are of the local vdso.
  std::array<ProxyClock, 12> clocks;
  std::array<ProxySlot, 64> slots;
};
constexpr u64 kProxyDataAt = 1024;
constexpr u64 kProxySlotsAt = kProxyDataAt + offsetof(ProxyData, slots);

constexpr u64 kJumpBytes = 12;  // movabs $slot, %rax; jmp *(%rax)
constexpr u64 kSecondHalfOfJump = 10;

template <typename T>
std::optional<T> record_at(std::span<const u8> bytes, u64 offset) {
  if (offset > bytes.size() || bytes.size() - offset < sizeof(T)) return std::nullopt;
  T record{};
  std::memcpy(&record, &bytes[offset], sizeof record);
  return record;
}

// A vdso is linked at address 0, so the addresses in these tags are offsets.
std::map<i64, u64> dynamic_tags(std::span<const u8> vdso) {
  std::map<i64, u64> tags;
  const Elf64_Ehdr head = record_at<Elf64_Ehdr>(vdso, 0).value_or(Elf64_Ehdr{});
  for (u64 i = 0; i < head.e_phnum; ++i) {
    const auto part = record_at<Elf64_Phdr>(vdso, head.e_phoff + i * sizeof(Elf64_Phdr));
    if (!part || part->p_type != PT_DYNAMIC) continue;
    for (u64 at = part->p_offset;; at += sizeof(Elf64_Dyn)) {
      const auto tag = record_at<Elf64_Dyn>(vdso, at);
      if (!tag || tag->d_tag == DT_NULL) return tags;
      tags[tag->d_tag] = tag->d_un.d_val;
    }
  }
  return tags;
}

// Returns the address that serves a function of home's vdso, or 0.
u64 proxy_target(const std::string& name, const VdsoProxy::Places& places, bool is_shifted) {
  static const std::map<std::string, u64> local = vdso_functions(own_vdso());
  // The state that the C library keeps for getrandom belongs to home's kernel.
  if (name == "getrandom") return places.trampolines + kProxyCode.getrandom;
  if (is_shifted && name == "clock_gettime") return places.trampolines + kProxyCode.clock_gettime;
  if (is_shifted && name == "gettimeofday") return places.trampolines + kProxyCode.gettimeofday;
  if (is_shifted && name == "time") return places.trampolines + kProxyCode.time;
  // Only these have no effect, so that they can be called again.
  constexpr std::array<std::string_view, 5> kRepeatable{"clock_gettime", "gettimeofday", "time", "clock_getres",
                                                        "getcpu"};
  const auto found = local.find(name);
  const bool serves = found != local.end() && std::ranges::contains(kRepeatable, name);
  return serves ? places.local_vdso + found->second : 0;
}

// Returns the address of the frame of the call in which a thread is, or 0. A vdso needs far less stack than this.
u64 find_proxy_frame(pid_t tid, u64 rsp, u64 return_address) {
  constexpr u64 kDeepestBytes = 1024;
  std::array<u64, 2> words{};
  for (u64 at = rsp; at < rsp + kDeepestBytes && read_memory(tid, at, words.data(), sizeof words); at += sizeof(u64))
    if (words[0] == return_address && words[1] == at + sizeof(u64)) return words[1];
  return 0;
}

bool return_to_caller(pid_t tid, u64 rsp, user_regs_struct* regs) {
  if (!read_memory(tid, rsp, &regs->rip, sizeof regs->rip)) return false;
  regs->rsp = rsp + sizeof regs->rip;
  regs->orig_rax = ~0ULL;
  return true;
}

}  // namespace

std::span<const u8> own_vdso() {
  static const std::span<const u8> bytes = []() -> std::span<const u8> {
    for (const MapsLine& line : read_maps(getpid()))
      if (line.path == "[vdso]") return {reinterpret_cast<const u8*>(line.start), line.end - line.start};
    return {};
  }();
  return bytes;
}

std::map<std::string, u64> vdso_functions(std::span<const u8> vdso) {
  constexpr std::string_view kPrefix = "__vdso_";
  std::map<i64, u64> tags = dynamic_tags(vdso);
  std::map<std::string, u64> functions;
  const u32 count = tags.contains(DT_HASH) ? record_at<u32>(vdso, tags[DT_HASH] + sizeof(u32)).value_or(0) : 0;
  const std::string_view text(reinterpret_cast<const char*>(vdso.data()), vdso.size());
  for (u64 i = 0; i < count; ++i) {
    const auto symbol = record_at<Elf64_Sym>(vdso, tags[DT_SYMTAB] + i * sizeof(Elf64_Sym));
    if (!symbol) break;
    std::string_view name = text.substr(std::min(tags[DT_STRTAB] + symbol->st_name, text.size()));
    name = name.substr(0, name.find('\0'));
    if (ELF64_ST_TYPE(symbol->st_info) == STT_FUNC && name.starts_with(kPrefix) &&
        record_at<std::array<u8, kJumpBytes>>(vdso, symbol->st_value))
      functions.emplace(name.substr(kPrefix.size()), symbol->st_value);
  }
  return functions;
}

Expected<VdsoProxy> VdsoProxy::build(std::span<const u8> home_vdso, Places places,
                                     const std::optional<ClockShift>& shift) {
  ProxyData data{proxy_target("clock_gettime", places, false), proxy_target("gettimeofday", places, false), {}, {}};
  const std::map<std::string, u64> functions = vdso_functions(home_vdso);
  if (!functions.contains("clock_gettime") || functions.size() > data.slots.size())
    return failure(ErrorCode::unfit, "the vdso of its home's kernel cannot be read");
  if (data.clock_gettime == 0 || data.gettimeofday == 0)
    return failure(ErrorCode::unfit, "the target's kernel has no vdso; boot it without vdso=0");
  for (clockid_t clock = 0; ProxyClock& row : data.clocks) {
    const auto derived = shift ? shift->of(clock) : std::nullopt;
    const timespec ahead = timespec_from_ns(derived ? derived->ahead_ns : 0);
    row = {derived ? derived->base : clock, ahead.tv_sec, ahead.tv_nsec};
    ++clock;
  }
  VdsoProxy proxy;
  proxy.places_ = places;
  proxy.copy_.assign(home_vdso.begin(), home_vdso.end());
  for (const auto& [name, offset] : functions) {
    const auto is_in_the_way = [at = offset](const auto& other) { return other.second - at - 1 < kJumpBytes - 1; };
    const u64 target = proxy_target(name, places, shift.has_value());
    const auto entry = proxy.copy_.begin() + static_cast<std::ptrdiff_t>(offset);
    if (target == 0 || std::ranges::any_of(functions, is_in_the_way)) {
      std::ranges::copy(std::array<u8, 2>{0x0f, 0x0b}, entry);  // ud2
      proxy.missing_.push_back(places.copy + offset);
      continue;
    }
    const u64 slot = places.trampolines + kProxySlotsAt + proxy.entries_.size() * sizeof(ProxySlot);
    std::array<u8, kJumpBytes> jump{0x48, 0xb8, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0x20};
    std::memcpy(&jump[2], &slot, sizeof slot);
    std::ranges::copy(jump, entry);
    data.slots.at(proxy.entries_.size()) = {places.trampolines, target};
    proxy.entries_.push_back(places.copy + offset);
  }
  proxy.trampolines_.resize(kPageSize);
  static_assert(kProxyDataAt + sizeof data <= kPageSize);
  const uintptr_t code = reinterpret_cast<uintptr_t>(&kProxyCode) - kProxyCode.table;
  std::memcpy(proxy.trampolines_.data(), reinterpret_cast<const void*>(code), kProxyCode.end);
  std::memcpy(&proxy.trampolines_[kProxyDataAt], &data, sizeof data);
  return proxy;
}

bool VdsoProxy::is_inside_jump(u64 rip) const {
  return std::ranges::any_of(entries_, [&](u64 entry) { return rip > entry && rip < entry + kJumpBytes; });
}

bool VdsoProxy::is_missing_function(u64 rip) const { return std::ranges::contains(missing_, rip); }

// Single steps would not do: they are so slow that a clock's sequence lock may never let the thread out.
bool VdsoProxy::leave(pid_t tid, user_regs_struct* regs) const {
  const auto call_again = [&](u64 slot) {
    const u64 index = (slot - places_.trampolines - kProxySlotsAt) / sizeof(ProxySlot);
    if (index >= entries_.size()) return false;
    regs->rip = entries_[index];
    regs->orig_rax = ~0ULL;
    return true;
  };
  const u64 at = regs->rip - places_.trampolines;
  if (at < kProxyCode.framed || std::ranges::contains(entries_, regs->rip - kSecondHalfOfJump)) {
    const u64 ended = 0;  // The frame may have been begun.
    if (at < kProxyCode.framed) write_memory(tid, regs->rsp - sizeof(ProxyFrame), &ended, sizeof ended);
    return call_again(regs->rax);
  }
  if (at == kProxyCode.done) return return_to_caller(tid, regs->rsp, regs);
  if (at >= kProxyCode.end && regs->rip - places_.local_vdso >= own_vdso().size()) return false;
  const u64 frame_at =
      at < kProxyCode.done ? regs->rsp : find_proxy_frame(tid, regs->rsp, places_.trampolines + kProxyCode.returned);
  ProxyFrame frame{};
  if (frame_at == 0 || !read_memory(tid, frame_at, &frame, sizeof frame)) return false;
  frame.self = 0;
  write_memory(tid, frame_at, &frame.self, sizeof frame.self);
  // A long getrandom that signals cut short again and again must return what it has.
  const bool has_result = (at >= kProxyCode.returned && at < kProxyCode.done) ||
                          (at == kProxyCode.got_random && static_cast<i64>(regs->rax) > 0);
  if (has_result) return return_to_caller(tid, frame_at + sizeof frame, regs);
  regs->rsp = frame_at + sizeof frame;
  std::tie(regs->rbx, regs->rbp, regs->r12, regs->r13, regs->r14, regs->r15) =
      std::tie(frame.rbx, frame.rbp, frame.r12, frame.r13, frame.r14, frame.r15);
  std::tie(regs->rdi, regs->rsi, regs->rdx, regs->rcx, regs->r8) =
      std::tie(frame.rdi, frame.rsi, frame.rdx, frame.rcx, frame.r8);
  return call_again(frame.slot);
}

}  // namespace omig::host
