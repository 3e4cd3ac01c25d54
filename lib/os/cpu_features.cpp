// SPDX-License-Identifier: Apache-2.0
#include "lib/os/cpu_features.h"

#include <asm/prctl.h>
#include <cpuid.h>
#include <fmt/format.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <algorithm>
#include <charconv>
#include <map>

#include "lib/os/file.h"

namespace omig {
namespace {

enum Register : u8 { eax, ebx, ecx, edx };

struct FeatureBit {
  std::string_view name;
  u32 leaf, subleaf;
  Register in;
  u32 bit;
  u32 level = 0;       // It is part of x86-64-vN for this N and above; 0: of none.
  u64 components = 0;  // The kernel must have enabled these.
};

constexpr u64 kYmm = 0x6, kZmm = 0xe6, kTiles = 0x60000, kApx = 0x80000;
constexpr u32 kExtended = 0x80000001;

// Nodes exchange the numbers of these rows, so new ones go at the end. What describes the machine or serves only the
// kernel is left out, and so are MPX and protection keys, whose users stay at home.
constexpr auto kFeatureBits = std::to_array<FeatureBit>({
    {"pni", 1, 0, ecx, 0, 2},
    {"pclmulqdq", 1, 0, ecx, 1},
    {"ssse3", 1, 0, ecx, 9, 2},
    {"fma", 1, 0, ecx, 12, 3, kYmm},
    {"cx16", 1, 0, ecx, 13, 2},
    {"sse4_1", 1, 0, ecx, 19, 2},
    {"sse4_2", 1, 0, ecx, 20, 2},
    {"movbe", 1, 0, ecx, 22, 3},
    {"popcnt", 1, 0, ecx, 23, 2},
    {"aes", 1, 0, ecx, 25},
    {"xsave", 1, 0, ecx, 27, 2},  // No level below 3 has it, but registers cannot be moved without it.
    {"avx", 1, 0, ecx, 28, 3, kYmm},
    {"f16c", 1, 0, ecx, 29, 3, kYmm},
    {"rdrand", 1, 0, ecx, 30},
    {"fsgsbase", 7, 0, ebx, 0},
    {"bmi1", 7, 0, ebx, 3, 3},
    {"avx2", 7, 0, ebx, 5, 3, kYmm},
    {"bmi2", 7, 0, ebx, 8, 3},
    {"rtm", 7, 0, ebx, 11},
    {"avx512f", 7, 0, ebx, 16, 4, kZmm},
    {"avx512dq", 7, 0, ebx, 17, 4, kZmm},
    {"rdseed", 7, 0, ebx, 18},
    {"adx", 7, 0, ebx, 19},
    {"avx512ifma", 7, 0, ebx, 21, 0, kZmm},
    {"clflushopt", 7, 0, ebx, 23},
    {"clwb", 7, 0, ebx, 24},
    {"avx512pf", 7, 0, ebx, 26, 0, kZmm},
    {"avx512er", 7, 0, ebx, 27, 0, kZmm},
    {"avx512cd", 7, 0, ebx, 28, 4, kZmm},
    {"sha_ni", 7, 0, ebx, 29},
    {"avx512bw", 7, 0, ebx, 30, 4, kZmm},
    {"avx512vl", 7, 0, ebx, 31, 4, kZmm},
    {"avx512vbmi", 7, 0, ecx, 1, 0, kZmm},
    {"waitpkg", 7, 0, ecx, 5},
    {"avx512_vbmi2", 7, 0, ecx, 6, 0, kZmm},
    {"gfni", 7, 0, ecx, 8},
    {"vaes", 7, 0, ecx, 9, 0, kYmm},
    {"vpclmulqdq", 7, 0, ecx, 10, 0, kYmm},
    {"avx512_vnni", 7, 0, ecx, 11, 0, kZmm},
    {"avx512_bitalg", 7, 0, ecx, 12, 0, kZmm},
    {"avx512_vpopcntdq", 7, 0, ecx, 14, 0, kZmm},
    {"rdpid", 7, 0, ecx, 22},
    {"movdiri", 7, 0, ecx, 27},
    {"movdir64b", 7, 0, ecx, 28},
    {"avx512_vp2intersect", 7, 0, edx, 8, 0, kZmm},
    {"serialize", 7, 0, edx, 14},
    {"tsxldtrk", 7, 0, edx, 16},
    {"amx_bf16", 7, 0, edx, 22, 0, kTiles},
    {"avx512_fp16", 7, 0, edx, 23, 0, kZmm},
    {"amx_tile", 7, 0, edx, 24, 0, kTiles},
    {"amx_int8", 7, 0, edx, 25, 0, kTiles},
    {"sha512", 7, 1, eax, 0, 0, kYmm},
    {"sm3", 7, 1, eax, 1, 0, kYmm},
    {"sm4", 7, 1, eax, 2, 0, kYmm},
    {"rao_int", 7, 1, eax, 3},
    {"avx_vnni", 7, 1, eax, 4, 0, kYmm},
    {"avx512_bf16", 7, 1, eax, 5, 0, kZmm},
    {"cmpccxadd", 7, 1, eax, 7},
    {"amx_fp16", 7, 1, eax, 21, 0, kTiles},
    {"avx_ifma", 7, 1, eax, 23, 0, kYmm},
    {"avx_vnni_int8", 7, 1, edx, 4, 0, kYmm},
    {"avx_ne_convert", 7, 1, edx, 5, 0, kYmm},
    {"avx_vnni_int16", 7, 1, edx, 10, 0, kYmm},
    {"avx10", 7, 1, edx, 19, 0, kZmm},
    {"apx", 7, 1, edx, 21, 0, kApx},
    {"xsaveopt", 0xd, 1, eax, 0},
    {"xsavec", 0xd, 1, eax, 1, 4},  // Every processor with AVX-512 has it.
    {"xgetbv1", 0xd, 1, eax, 2},
    {"lahf_lm", kExtended, 0, ecx, 0, 2},
    {"abm", kExtended, 0, ecx, 5, 3},
    {"sse4a", kExtended, 0, ecx, 6},
    {"xop", kExtended, 0, ecx, 11, 0, kYmm},
    {"fma4", kExtended, 0, ecx, 16, 0, kYmm},
    {"tbm", kExtended, 0, ecx, 21},
    {"rdtscp", kExtended, 0, edx, 27},
});
static_assert(kFeatureBits.size() <= CpuFeatures().size());

template <typename Predicate>
CpuFeatures features_where(const Predicate& holds) {
  CpuFeatures features;
  for (size_t i = 0; i < kFeatureBits.size(); ++i) features[i] = holds(kFeatureBits[i]);
  return features;
}

}  // namespace

CpuidResult cpuid(u32 leaf, u32 subleaf) {
  CpuidResult result{};
  __cpuid_count(leaf, subleaf, result[eax], result[ebx], result[ecx], result[edx]);
  return result;
}

u64 enabled_xsave_components() {
  static const u64 enabled = [] {
    u32 low = 0;
    u32 high = 0;
    if ((cpuid(1, 0)[ecx] & bit_OSXSAVE) != 0) asm("xgetbv" : "=a"(low), "=d"(high) : "c"(0));
    return u64{high} << 32 | low;
  }();
  return enabled;
}

const CpuFeatures& own_cpu_features() {
  static const CpuFeatures own = [] {
    std::map<std::pair<u32, u32>, CpuidResult> asked;  // A virtual machine traps each CPUID.
    const auto ask = [&](u32 leaf, u32 subleaf) {
      const auto [at, is_new] = asked.try_emplace({leaf, subleaf});
      if (is_new) at->second = cpuid(leaf, subleaf);
      return at->second;
    };
    return features_where([&](const FeatureBit& feature) {
      return feature.leaf <= ask(feature.leaf & 0x80000000, 0)[eax] &&
             (ask(feature.leaf, feature.subleaf)[feature.in] >> feature.bit & 1) != 0 &&
             (enabled_xsave_components() & feature.components) == feature.components;
    });
  }();
  return own;
}

// Enabling CPUID changes nothing, and fails with ENODEV where it could not be disabled.
bool can_trap_cpuid() {
  static const bool can = syscall(SYS_arch_prctl, ARCH_SET_CPUID, 1) == 0;
  return can;
}

u32 possible_cpus() {
  static const u32 count = [] {
    const std::string list = read_text_file("/sys/devices/system/cpu/possible", 4096).value_or("");
    const size_t last_at = list.find_last_of(",-") + 1;
    u32 last = 0;
    const bool known = std::from_chars(list.data() + last_at, list.data() + list.size(), last).ec == std::errc{};
    return known ? last + 1 : static_cast<u32>(sysconf(_SC_NPROCESSORS_CONF));
  }();
  return count;
}

bool has_cpu_feature(const CpuFeatures& features, std::string_view name) {
  return (features & features_where([&](const FeatureBit& feature) { return feature.name == name; })).any();
}

std::string first_feature_name(const CpuFeatures& features) {
  for (size_t i = 0; i < kFeatureBits.size(); ++i)
    if (features[i]) return std::string(kFeatureBits[i].name);
  return "unknown to this release";
}

const CpuFeatures& negligible_cpu_features() {
  static const CpuFeatures negligible = features_where([](const FeatureBit& feature) {
    constexpr std::array<std::string_view, 9> kNames{"fsgsbase",   "lahf_lm", "xsaveopt", "xsavec", "xgetbv1",
                                                     "clflushopt", "clwb",    "rdpid",    "sse4a"};
    return std::ranges::contains(kNames, feature.name);
  });
  return negligible;
}

void hide_cpu_features(const CpuFeatures& hidden, u32 leaf, u32 subleaf, CpuidResult* result) {
  for (size_t i = 0; i < kFeatureBits.size(); ++i)
    if (const FeatureBit& feature = kFeatureBits[i]; hidden[i] && feature.leaf == leaf && feature.subleaf == subleaf)
      (*result)[feature.in] &= ~(1U << feature.bit);
}

std::string to_text(const CpuFeatures& features) {
  return fmt::format("{:x}:{:x}", (features >> 64).to_ullong(), (features << 64 >> 64).to_ullong());
}

std::optional<CpuFeatures> cpu_features_from(std::string_view text) {
  const char* const end = text.data() + text.size();
  u64 high = 0;
  u64 low = 0;
  const auto first = std::from_chars(std::to_address(text.begin()), end, high, 16);
  if (first.ec != std::errc{} || first.ptr == end || *first.ptr != ':') return std::nullopt;
  const auto second = std::from_chars(first.ptr + 1, end, low, 16);
  if (second.ec != std::errc{} || second.ptr != end) return std::nullopt;
  return CpuFeatures(high) << 64 | CpuFeatures(low);
}

std::optional<CpuFeatures> features_of_level(std::string_view level) {
  if (!std::ranges::contains(kCpuLevels, level)) return std::nullopt;
  const auto number = static_cast<u32>(level.back() - '0');
  return features_where([&](const FeatureBit& feature) { return feature.level != 0 && feature.level <= number; });
}

std::string_view highest_level(const CpuFeatures& features) {
  for (const std::string_view level : kCpuLevels)
    if ((features_of_level(level).value_or(CpuFeatures()) & ~features).none()) return level;
  return {};
}

// The dynamic loader saves registers with XSAVEC, XSAVE or FXSAVE, whichever comes first among those that it may use.
std::string glibc_hwcaps_for(std::string_view level) {
  std::string masked = "-RTM,-FMA4";
  if (level == "x86-64-v4") return masked;
  masked += ",-AVX512F,-AVX512CD,-AVX512BW,-AVX512DQ,-AVX512VL,-XSAVEC";
  if (level == "x86-64-v3") return masked;
  return masked + ",-AVX,-AVX2,-AVX_Fast_Unaligned_Load,-FMA,-BMI1,-BMI2,-LZCNT,-MOVBE,-XSAVE";
}

}  // namespace omig
