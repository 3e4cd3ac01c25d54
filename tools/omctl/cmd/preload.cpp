// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/cmd/preload.h"

#include <fmt/format.h>

#include <algorithm>
#include <cstdlib>

#include "lib/base/paths.h"
#include "lib/os/cpu_features.h"
#include "lib/os/file.h"
#include "lib/os/proc.h"

namespace omig {

namespace {

std::string variable(const char* name) {
  const char* value = std::getenv(name);
  return value == nullptr ? "" : value;
}

// An installed library has two paths, because of the link through which the loader finds it.
bool names_file(std::string list, const std::string& path) {
  std::ranges::replace(list, ' ', ':');
  return std::ranges::any_of(split_at(list, ':'), [&](std::string_view entry) {
    return canonical_path(std::string(entry)) == canonical_path(path);
  });
}

// AddressSanitizer's runtime ends a program in which another library comes before it. It need not be the first one for
// ours, which takes the place of nothing that it watches.
void reassure_asan() {
  constexpr const char *kOptions = "ASAN_OPTIONS", *kOrder = "verify_asan_link_order";
  const std::string present = variable(kOptions);
  if (present.find(kOrder) != std::string::npos) return;
  setenv(kOptions, fmt::format("{}{}{}=0", present, present.empty() ? "" : ":", kOrder).c_str(), 1);
}

// With XSAVEC masked, the loaders of these releases save more registers for a TLS descriptor than they have room for
// (glibc's bug 32810). The fix has added a line to their diagnostics.
bool loader_needs_xsavec() {
  const std::string loader = read_file("/lib64/ld-linux-x86-64.so.2", 4 << 20);
  const auto has = [&](const char* text) { return loader.find(text) != std::string::npos; };
  return (has("release version 2.39") || has("release version 2.40") || has("release version 2.41")) &&
         !has("tlsdesc_state_full_size");
}

}  // namespace

std::string why_not_preloaded(const std::string& library) {
  if (library.empty()) return "libomig.so is not next to omctl (set OMIG_LIBEXEC)";
  if (library.find_first_of(" :\t\n") == std::string::npos) return "";
  return fmt::format("{}: LD_PRELOAD takes no path with a blank or a colon: put omig somewhere else", library);
}

std::string preload_libomig() {
  const std::string library = find_binary("libomig.so");
  if (std::string wrong = why_not_preloaded(library); !wrong.empty()) return wrong;
  const std::string present = variable("LD_PRELOAD");
  if (present.empty())
    setenv("LD_PRELOAD", library.c_str(), 1);
  else if (!names_file(present, library))
    setenv("LD_PRELOAD", (library + ":" + present).c_str(), 1);
  reassure_asan();
  return "";
}

void start_under_baseline(const std::string& wanted) {
  constexpr std::string_view kHwcaps = "glibc.cpu.hwcaps=";
  if (!features_of_level(wanted) || !variable(kBaselineVariable).empty()) return;
  // Under the lower level the loader uses FXSAVE, whose size is fixed.
  const std::string level = wanted == "x86-64-v3" && loader_needs_xsavec() ? "x86-64-v2" : wanted;
  // Only the last value of a tunable counts, so ours joins the user's.
  std::string tunables = variable("GLIBC_TUNABLES");
  if (const size_t at = tunables.rfind(kHwcaps); at != std::string::npos)
    tunables.insert(at + kHwcaps.size(), glibc_hwcaps_for(level) + ",");
  else
    tunables += fmt::format("{}{}{}", tunables.empty() ? "" : ":", kHwcaps, glibc_hwcaps_for(level));
  setenv("GLIBC_TUNABLES", tunables.c_str(), 1);
  setenv(kBaselineVariable, level.c_str(), 1);
}

}  // namespace omig
