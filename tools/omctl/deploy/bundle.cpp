// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/deploy/bundle.h"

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

constexpr const char* kRuntime = "lib/omig/runtime/";

// ldd prints lines of the form "\tNAME => PATH (ADDRESS)", and "\tPATH (ADDRESS)" for the loader.
Expected<> add_with_libraries(const std::filesystem::path& program, Contents& contents) {
  const CapturedChild::Result listed = CapturedChild({"env", "-u", "LD_PRELOAD", "ldd", program}).finish();
  if (listed.status != 0)
    return failure("cannot list the libraries of " + program.string() + ": " + listed.complaint());
  contents[kRuntime + program.filename().string()] = program;
  for (const std::string_view line : split_at(listed.output, '\n')) {
    const size_t arrow = line.find(" => ");
    const size_t start = line.find('/', arrow == std::string_view::npos ? 0 : arrow);
    if (start == std::string_view::npos) continue;
    const std::filesystem::path library = line.substr(start, line.rfind(" (") - start);
    contents[kRuntime + library.filename().string()] = library;
  }
  return {};
}

Expected<Contents> list_contents() {
  Contents contents{{"bin/omctl", canonical_path("/proc/self/exe")}};
  for (const std::string name : {"homed", "omig-host", "omig-stub", "omig-engine", "omig-launcher", "libomig.so"}) {
    const std::string path = find_binary(name);
    if (path.empty()) return failure(name + " is not next to omctl (set OMIG_LIBEXEC)");
    contents["lib/omig/" + name] = canonical_path(path);
  }
  if (const std::string path = find_binary("omigfs"); !path.empty()) contents["bin/omigfs"] = canonical_path(path);
  const std::filesystem::path launcher = contents["lib/omig/omig-launcher"];
  // If this omig is a bundle itself, it is passed on as it is.
  std::error_code no_bundle;
  for (const auto& file : std::filesystem::directory_iterator(launcher.parent_path() / "runtime", no_bundle))
    contents[kRuntime + file.path().filename().string()] = file.path();
  if (!no_bundle) return contents;
  for (const char* name : {"bin/omctl", "bin/omigfs", "lib/omig/homed", "lib/omig/omig-host"}) {
    if (!contents.contains(name)) continue;
    if (const auto added = add_with_libraries(contents[name], contents); !added) return failure(added.error());
    contents[name] = launcher;
  }
  return contents;
}

Expected<std::string> pack(const Contents& contents, const std::filesystem::path& dir) {
  for (const auto& [name, path] : contents) {
    std::error_code error;
    std::filesystem::create_directories((dir / name).parent_path(), error);
    std::filesystem::create_symlink(path, dir / name, error);
    if (error) return failure("cannot write to " + dir.string() + ": " + error.message());
  }
  CapturedChild::Result packed =
      CapturedChild({"tar", "--hard-dereference", "-chf", "-", "-C", dir, "bin", "lib"}).finish();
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
