// SPDX-License-Identifier: Apache-2.0
// The browser's file in Debian 12's libjs-xterm lacks the modules that it requires. So this takes the CommonJS modules
// of node-xterm, and joins them into one script.
#include "tools/omctl/web/xterm.h"

#include <fmt/format.h>

#include <filesystem>
#include <sstream>

#include "lib/client/client.h"
#include "lib/os/file.h"

namespace omig::web {
namespace {

constexpr std::string_view kModuleLoader = R"js(
const loaded = {};
function load(path) {
  if (!loaded[path]) {
    const module = (loaded[path] = { exports: {} });
    modules[path](module, module.exports, (name) => load(new URL(`${name}.js`, `file://${path}`).pathname));
  }
  return loaded[path].exports;
}
window.Terminal = load("/xterm.js").Terminal || load("/xterm.js");
)js";

std::string joined_modules(const std::filesystem::path& folder) {
  std::string script = "(() => {\nconst modules = {};\n";
  std::error_code error;
  for (std::filesystem::recursive_directory_iterator each(folder, error), end; each != end; each.increment(error)) {
    const std::string name = "/" + each->path().lexically_relative(folder).string();
    if (name.ends_with(".js") && !name.ends_with(".test.js"))
      script += fmt::format("modules[{}] = function (module, exports, require) {{\n{}\n}};\n", Json(name).dump(),
                            read_file(each->path()));
  }
  return script.append(kModuleLoader) + "})();\n";
}

}  // namespace

Expected<Xterm> Xterm::load() {
  const char* const others = std::getenv("NODE_PATH");
  std::istringstream folders(fmt::format("{}:/usr/share/nodejs", others != nullptr ? others : ""));
  for (std::string folder; std::getline(folders, folder, ':');) {
    if (folder.empty() || !read_text_file(folder + "/xterm/lib/xterm.js")) continue;
    for (const char* const place : {"/xterm/css/xterm.css", "/xterm/lib/xterm.css"})
      if (const auto style = read_text_file(folder + place))
        return Xterm{joined_modules(folder + "/xterm/lib"), *style};
  }
  return failure("--terminal needs xterm.js, which is not in /usr/share/nodejs; install the package node-xterm");
}

}  // namespace omig::web
