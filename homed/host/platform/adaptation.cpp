// SPDX-License-Identifier: Apache-2.0
#include "homed/host/platform/adaptation.h"

#include <asm/prctl.h>
#include <fmt/format.h>
#include <linux/seccomp.h>
#include <sched.h>
#include <sys/mman.h>
#include <sys/syscall.h>

#include <thread>

#include "homed/host/platform/questions.h"
#include "homed/host/platform/registers.h"
#include "homed/host/platform/trap_filter.h"
#include "homed/host/ptrace/proc.h"
#include "homed/host/ptrace/trace.h"
#include "lib/base/clocks.h"
#include "lib/image/layout.h"
#include "lib/os/error_text.h"

namespace omig::host {
namespace {

// They lie in the first slot's window, which a guest does not use, behind the pages that wait aside.
constexpr u64 kTrampolinesAt = kSlotsAddress + 0x1000000;
constexpr u64 kLocalVdsoAt = kTrampolinesAt + 0x200000;

constexpr std::array<std::pair<image::VmaKind, std::string_view>, 3> kVdsoMappingNames{
    {{image::VmaKind::vdso, "[vdso]"},
     {image::VmaKind::vvar, "[vvar]"},
     {image::VmaKind::vvar_vclock, "[vvar_vclock]"}}};

bool belongs_to_vdso(const image::Vma& vma) {
  return vma.kind != image::VmaKind::anonymous && vma.kind != image::VmaKind::file;
}

// Returns the places of this kernel's vdso and its data pages in a guest. The code finds the data by their distance.
const std::vector<image::Vma>& local_vdso_mappings() {
  static const std::vector<image::Vma> mappings = [] {
    const u64 shift = kLocalVdsoAt - reinterpret_cast<u64>(own_vdso().data());
    std::vector<image::Vma> found;
    for (const MapsLine& line : read_maps(getpid()))
      for (const auto& [kind, name] : kVdsoMappingNames)
        if (line.path == name) found.push_back({.start = line.start + shift, .end = line.end + shift, .kind = kind});
    return found;
  }();
  return mappings;
}

XsaveLayout enabled_layout(const Platform& platform) {
  XsaveLayout layout = platform.xsave;
  const u64 enabled = platform.machine ? platform.machine->xsave_components : 0;
  std::erase_if(layout, [&](const auto& each) { return each.first >= 64 || (enabled >> each.first & 1) == 0; });
  return layout;
}

LoaderSaves loader_of(const CpuFeatures& home, const std::string& baseline) {
  if (baseline == "x86-64-v2") return LoaderSaves::fxsave;
  return baseline != "x86-64-v3" && has_cpu_feature(home, "xsavec") ? LoaderSaves::xsavec : LoaderSaves::xsave;
}

// Returns the features that a program could find here and miss at home.
CpuFeatures surplus_features(const CpuFeatures& home, const CpuFeatures& here) {
  return here & ~home & ~negligible_cpu_features();
}

Expected<> run_in_guest(pid_t guest, const EngineHead& engine, std::vector<BatchOp> ops, const char* what) {
  const long result = run_batch(guest, engine, ops);
  if (result == 0) return {};
  return failure(fmt::format("cannot rebuild it here: {}: {}", what, std::strerror(static_cast<int>(-result))));
}

}  // namespace

Expected<> check_processor(const Platform& home, const Platform& here, const std::string& baseline, bool may_show_more,
                           const std::string& node) {
  const CpuFeatures theirs = home.machine.value_or(Machine{}).features;
  const CpuFeatures ours = here.machine.value_or(Machine{}).features;
  // Another program of that home may have been started under a baseline.
  const CpuFeatures missing = theirs & features_of_level(baseline).value_or(theirs) & ~ours;
  // Home's setting is not known here. It may be right already, and the program was started without omctl run.
  const auto cure = [&](const char* level) {
    return baseline.empty()
               ? fmt::format("it has no baseline, so start it with omctl run while cpu_baseline is {}", level)
               : fmt::format("its baseline is {}, so start it again while cpu_baseline is lower", baseline);
  };
  if (missing.any())
    return failure(ErrorCode::unfit_for_program,
                   fmt::format("missing CPU feature {} on {}; {}", first_feature_name(missing), node, cure("auto")));
  if (const CpuFeatures surplus = surplus_features(theirs, ours); surplus.any() && !may_show_more)
    return failure(ErrorCode::unfit,
                   fmt::format("{} has a CPU feature that the program's node lacks, and cannot hide it: {} (omctl set "
                               "mixed_cpus there)",
                               node, first_feature_name(surplus)));
  if (!loader_has_room(loader_of(theirs, baseline), enabled_layout(home), enabled_layout(here)))
    return failure(
        ErrorCode::unfit_for_program,
        fmt::format("{} has more registers than its C library has made room for; {}", node, cure("x86-64-v2")));
  return {};
}

Expected<> Adaptation::negotiate(Conversation& source, const MoveRequest& request, const std::string& node) {
  if (!home_.machine) return {};  // A node of an earlier release answers no questions, and why_unfit has judged it.
  Questions questions(source, request);
  if (auto agreed = negotiate_processor(questions, node); !agreed) return agreed;
  if (request.clocks && request.boot_id != boot_id())
    if (auto agreed = negotiate_clocks(questions, *request.clocks); !agreed) return agreed;
  if (!shift_ && home_.vdso_id == Platform::here().vdso_id) return {};
  return questions.home_vdso().transform([&](auto vdso) { home_vdso_ = std::move(vdso); });
}

Expected<> Adaptation::negotiate_processor(Questions& questions, const std::string& node) {
  const CpuFeatures theirs = home_.machine.value_or(Machine{}).features;
  if (theirs == own_cpu_features() && !converts_registers()) return {};
  lacks_instructions_ = (theirs & ~own_cpu_features()).any();
  Expected<> fits = questions.baseline().and_then([&](const std::string& baseline) {
    return check_processor(home_, Platform::here(), baseline, can_trap_cpuid() || mixed_cpus_, node);
  });
  if (!fits || !can_trap_cpuid() || surplus_features(theirs, own_cpu_features()).none()) return fits;
  return questions.home_cpuid().transform([&](auto table) { home_cpuid_ = std::move(table); });
}

// Wall clocks that agree as far as can be measured are left alone, so that timed waits need not be trapped.
Expected<> Adaptation::negotiate_clocks(Questions& questions, const ClockShift& home_clocks) {
  constexpr i64 kToleranceNs = 1'000'000;
  const Expected<Questions::ClockOffset> offset = questions.clock_offset();
  if (!offset) return failure(offset.error());
  ahead_ = {offset->ns, ahead_.boottime_ns - ahead_.monotonic_ns + offset->ns};
  const ClockShift ours = ClockShift::here(offset->ns);
  if (std::max(std::abs(ours.realtime_ns - home_clocks.realtime_ns), std::abs(ours.tai_ns - home_clocks.tai_ns)) >
      kToleranceNs)
    shift_ = home_clocks;
  return {};
}

Expected<> Adaptation::install(pid_t guest, const EngineHead& engine, const std::map<image::VmaKind, u64>& aside,
                               image::Image* image) {
  if (!home_.machine) return {};
  return convert_registers(guest, image)
      .and_then([&] { return confine_to_home_cpus(guest); })
      .and_then([&] { return needs_proxy() ? install_proxy(guest, engine, aside, *image) : Expected<>(); })
      .and_then([&] { return install_traps(guest, engine); });
}

bool Adaptation::converts_registers() const {
  const Platform& here = Platform::here();
  return home_.machine && (home_.machine->xsave_components != enabled_xsave_components() || home_.xsave != here.xsave);
}

Expected<> Adaptation::convert_registers(pid_t guest, image::Image* image) const {
  if (!converts_registers()) return {};
  const XsaveLayout from = enabled_layout(home_);
  const XsaveLayout to = enabled_layout(Platform::here());
  for (image::Thread& thread : image->threads) {
    if (!convert_xsave(&thread, from, to))
      return failure(ErrorCode::unfit_for_program, "it has values in registers that the target's processor lacks");
    if (!make_signal_frames_portable(guest, thread.regs.rsp, from, to))
      return failure(ErrorCode::busy, "busy: it is in a signal handler, and the target's processor differs, try again");
  }
  return {};
}

// rseq tells a thread the number of its CPU, and allocators index tables by it that have room for home's only.
Expected<> Adaptation::confine_to_home_cpus(pid_t guest) const {
  const u32 home_cpus = home_.machine ? home_.machine->possible_cpus : 0;
  cpu_set_t allowed;
  if (mixed_cpus_ || home_cpus >= possible_cpus() || sched_getaffinity(guest, sizeof allowed, &allowed) != 0) return {};
  for (u32 cpu = home_cpus; cpu < CPU_SETSIZE; ++cpu) CPU_CLR(cpu, &allowed);
  if (sched_setaffinity(guest, sizeof allowed, &allowed) == 0) return {};
  return failure(ErrorCode::unfit, fmt::format("its home has {} CPUs, and the target may use none with a number below "
                                               "that (omctl set mixed_cpus there)",
                                               home_cpus));
}

Expected<> Adaptation::install_proxy(pid_t guest, const EngineHead& engine, const std::map<image::VmaKind, u64>& aside,
                                     const image::Image& image) {
  std::ranges::copy_if(image.vmas, std::back_inserter(home_vdso_mappings_), belongs_to_vdso);
  const auto code = std::ranges::find(home_vdso_mappings_, image::VmaKind::vdso, &image::Vma::kind);
  if (code == home_vdso_mappings_.end() || code->bytes() != home_vdso_->size())
    return failure(ErrorCode::unfit_for_program, "it has changed the mapping of its vdso, and the target's differs");
  Expected<VdsoProxy> proxy = VdsoProxy::build(*home_vdso_, {code->start, kTrampolinesAt, kLocalVdsoAt}, shift_);
  if (!proxy) return failure(proxy.error());
  for (const image::Thread& thread : image.threads)
    if (proxy->is_inside_jump(thread.regs.rip))
      return failure(ErrorCode::busy, "busy: it is just asking for the time, try again");
  constexpr u64 kFlags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED;
  std::vector<BatchOp> ops{op(SYS_mmap, kTrampolinesAt, kPageSize, PROT_READ | PROT_WRITE, kFlags, ~0ULL)};
  for (const image::Vma& vma : local_vdso_mappings())
    if (const auto from = aside.find(vma.kind); from != aside.end())
      ops.push_back(op(SYS_mremap, from->second, vma.bytes(), vma.bytes(), MREMAP_MAYMOVE | MREMAP_FIXED, vma.start));
  for (const image::Vma& vma : home_vdso_mappings_) {
    const u64 access = vma.kind == image::VmaKind::vdso ? PROT_READ | PROT_WRITE : PROT_NONE;
    // The flags keep the kernel from merging them with each other and with their neighbours.
    const u64 reserve = vma.kind == image::VmaKind::vvar_vclock ? 0 : MAP_NORESERVE;
    ops.push_back(op(SYS_mmap, vma.start, vma.bytes(), access, kFlags | reserve, ~0ULL));
    ops.push_back(op(SYS_madvise, vma.start, vma.bytes(), MADV_DONTDUMP));
  }
  if (auto mapped = run_in_guest(guest, engine, std::move(ops), "vdso"); !mapped) return mapped;
  if (!write_memory(guest, code->start, proxy->copy().data(), code->bytes()) ||
      !write_memory(guest, kTrampolinesAt, proxy->trampolines().data(), kPageSize))
    return failure("cannot rebuild it here: vdso: " + error_text());
  proxy_ = std::move(*proxy);
  return run_in_guest(guest, engine,
                      {op(SYS_mprotect, code->start, code->bytes(), PROT_READ | PROT_EXEC),
                       op(SYS_mprotect, kTrampolinesAt, kPageSize, PROT_READ | PROT_EXEC)},
                      "vdso");
}

// Threads and children inherit both kinds of trap.
Expected<> Adaptation::install_traps(pid_t guest, const EngineHead& engine) const {
  std::vector<BatchOp> ops;
  if (home_cpuid_) ops.push_back(op(SYS_arch_prctl, ARCH_SET_CPUID, 0));
  const bool futexes_differ = ((home_abilities() ^ own_kernel_abilities()) & kKernelFutex2) != 0;
  if (shift_ || futexes_differ) {
    const std::vector<sock_filter>& program = trap_filter(shift_.has_value(), futexes_differ);
    const std::array<u64, 2> head{program.size(), kWorkData + sizeof head};  // struct sock_fprog
    write_memory(guest, kWorkData, head.data(), sizeof head);
    write_memory(guest, head[1], program.data(), program.size() * sizeof(sock_filter));
    ops.push_back(op(SYS_seccomp, SECCOMP_SET_MODE_FILTER, 0, kWorkData));
  }
  return run_in_guest(guest, engine, std::move(ops), "traps");
}

// The coarse clock lags by up to a tick, and must not go back either.
Expected<> Adaptation::await_clocks(const image::Header& header) const {
  constexpr std::chrono::seconds kLongest{5};
  constexpr std::chrono::microseconds kStep{500};
  while (ahead_.monotonic_ns != 0) {
    const i64 now_ns = clock_ns(CLOCK_MONOTONIC_COARSE) + ahead_.monotonic_ns;
    if (header.monotonic_ns <= now_ns) break;
    const std::chrono::nanoseconds early(header.monotonic_ns - std::max<i64>(now_ns, 0));
    if (early > kLongest) return failure(ErrorCode::busy, "busy: the clocks of the nodes have jumped, try again");
    std::this_thread::sleep_for(std::max<std::chrono::nanoseconds>(early, kStep));
  }
  return {};
}

void Adaptation::describe_as_at_home(pid_t guest, image::Image* image) const {
  if (converts_registers()) {
    const XsaveLayout from = enabled_layout(Platform::here());
    const XsaveLayout to = enabled_layout(home_);
    for (image::Thread& thread : image->threads) {
      convert_xsave(&thread, from, to);
      make_signal_frames_portable(guest, thread.regs.rsp, from, to);
    }
  }
  for (const image::Vma& original : home_vdso_mappings_) {
    std::vector<image::Vma> vmas{original};
    for (const image::Vma& vma : image->vmas) {
      if (vma.start < original.start) vmas.push_back(image::slice(vma, vma.start, std::min(vma.end, original.start)));
      if (vma.end > original.end) vmas.push_back(image::slice(vma, std::max(vma.start, original.end), vma.end));
    }
    std::ranges::sort(vmas, {}, &image::Vma::start);
    image->vmas = std::move(vmas);
  }
}

std::string Adaptation::with_vdso_names(std::string text) const {
  constexpr size_t kNameColumn = 73;
  for (const image::Vma& vma : home_vdso_mappings_) {
    const size_t start = text.find(fmt::format("{:08x}-{:08x} ", vma.start, vma.end));
    const size_t end = text.find('\n', start);
    if (end == std::string::npos) continue;
    std::string line = text.substr(start, end - start);
    if (const size_t access = line.find("---p"); access != std::string::npos) line[access] = 'r';
    for (const auto& [kind, name] : kVdsoMappingNames)
      if (kind == vma.kind) text.replace(start, end - start, fmt::format("{:<{}}{}", line, kNameColumn, name));
  }
  return text;
}

bool Adaptation::is_home_vdso_data(u64 address) const {
  return std::ranges::any_of(home_vdso_mappings_, [&](const image::Vma& vma) {
    return vma.kind != image::VmaKind::vdso && vma.start <= address && address < vma.end;
  });
}

std::optional<CpuidResult> Adaptation::cpuid_at_home(u32 leaf, u32 subleaf) const {
  if (!home_cpuid_ || !home_.machine) return std::nullopt;
  return home_cpuid_->answer(leaf, subleaf, home_.machine->features & own_cpu_features());
}

}  // namespace omig::host
