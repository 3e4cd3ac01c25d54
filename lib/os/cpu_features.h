// SPDX-License-Identifier: Apache-2.0
// The instructions that programs can use on a processor, read from CPUID itself, because /proc/cpuinfo hides some.
#pragma once

#include <array>
#include <bitset>
#include <optional>
#include <string>
#include <string_view>

#include "lib/base/types.h"

namespace omig {

// EAX, EBX, ECX and EDX.
using CpuidResult = std::array<u32, 4>;
CpuidResult cpuid(u32 leaf, u32 subleaf);

// A bit's number is a row of the table in cpu_features.cpp, and is the same in all releases.
using CpuFeatures = std::bitset<128>;

// A feature counts only if the kernel has enabled its registers.
const CpuFeatures& own_cpu_features();
// Returns XCR0: the components of the extended state that the kernel has enabled.
u64 enabled_xsave_components();
// Returns true if the kernel can make CPUID trap here, so that a guest can be shown another processor.
bool can_trap_cpuid();
// Returns how many CPU numbers this kernel can ever give out. Programs size their per-CPU tables by that.
u32 possible_cpus();

bool has_cpu_feature(const CpuFeatures& features, std::string_view name);
// Returns the name of one feature of a set that is not empty.
std::string first_feature_name(const CpuFeatures& features);
// Returns those that only make a program faster, and that no program uses without asking at its start.
const CpuFeatures& negligible_cpu_features();
// Clears the bits of `hidden` in a result of CPUID.
void hide_cpu_features(const CpuFeatures& hidden, u32 leaf, u32 subleaf, CpuidResult* result);

std::string to_text(const CpuFeatures& features);
std::optional<CpuFeatures> cpu_features_from(std::string_view text);

// The levels of the x86-64 psABI, from the highest to the lowest.
inline constexpr std::array<std::string_view, 3> kCpuLevels{"x86-64-v4", "x86-64-v3", "x86-64-v2"};
// `omctl run` names the level under which it starts a program in this variable.
inline constexpr const char* kBaselineVariable = "OMIG_CPU_BASELINE";
// Returns nothing if the text names no level.
std::optional<CpuFeatures> features_of_level(std::string_view level);
// Returns the highest level of which it has all features, or an empty text.
std::string_view highest_level(const CpuFeatures& features);
// Returns the value of the tunable glibc.cpu.hwcaps that keeps the C library within a level.
std::string glibc_hwcaps_for(std::string_view level);

}  // namespace omig
