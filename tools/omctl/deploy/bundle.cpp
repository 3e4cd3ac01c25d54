// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/deploy/bundle.h"

#include <algorithm>
#include <array>
#include <filesystem>
#include <map>

#include "lib/base/paths.h"
#include "lib/os/proc.h"
#include "tools/omctl/deploy/child.h"
#include "tools/omctl/deploy/temporary_node.h"

namespace omig::deploy {

namespace {

// Maps names in the archive to files here.
using Contents = std::map<std::string, std::string>;

// The C library must match the other machine's loader.
bool is_c_library(std::string_view name) {
  constexpr std::array kNames{"libc.so", "libm.so", "libdl.so", "libpthread.so", "librt.so", "ld-linux"};
  return std::ranges::any_of(kNames, [&](const char* each) { return name.starts_with(each); });
}

// ldd prints lines of the form "\tNAME => PATH (ADDRESS)".
Expected<> add_libraries(const std::string& program, Contents& contents) {
  constexpr std::string_view kArrow = " => /";
  const CapturedChild::Result listed = CapturedChild({"ldd", program}).finish();
  if (listed.status != 0) return failure("cannot list the libraries of " + program + ": " + listed.complaint());
  for (const std::string_view line : split_at(listed.output, '\n')) {
    const size_t arrow = line.find(kArrow);
    if (arrow == std::string_view::npos) continue;
    const size_t path = arrow + kArrow.size() - 1;
    const std::string name(line.substr(1, arrow - 1));
    if (!is_c_library(name) && name.find('/') == std::string::npos)
      contents["lib/extra/" + name] = line.substr(path, line.rfind(" (") - path);
  }
  return {};
}

Expected<Contents> list_contents() {
  Contents contents{{"bin/omctl", canonical_path("/proc/self/exe")}};
  for (const std::string name : {"homed", "omig-host", "omig-stub", "omig-engine", "libomig.so"}) {
    const std::string path = find_binary(name);
    if (path.empty()) return failure(name + " is not next to omctl (set OMIG_LIBEXEC)");
    contents["lib/omig/" + name] = canonical_path(path);
  }
  for (const char* program : {"bin/omctl", "lib/omig/homed", "lib/omig/omig-host"})
    if (const auto added = add_libraries(contents[program], contents); !added) return failure(added.error());
  return contents;
}

Expected<std::string> pack(const Contents& contents, const std::filesystem::path& dir) {
  for (const auto& [name, path] : contents) {
    std::error_code error;
    std::filesystem::create_directories((dir / name).parent_path(), error);
    std::filesystem::create_symlink(path, dir / name, error);
    if (error) return failure("cannot write to " + dir.string() + ": " + error.message());
  }
  CapturedChild::Result packed = CapturedChild({"tar", "-chf", "-", "-C", dir, "bin", "lib"}).finish();
  if (packed.status != 0) return failure("cannot pack omig's programs: " + packed.complaint());
  return std::move(packed.output);
}

}  // namespace

Expected<std::string> make_bundle() {
  const auto contents = list_contents();
  if (!contents) return failure(contents.error());
  auto dir = make_node_dir();
  if (!dir) return dir;
  auto archive = pack(*contents, *dir);
  std::error_code ignored;
  std::filesystem::remove_all(*dir, ignored);
  return archive;
}

}  // namespace omig::deploy
