// SPDX-License-Identifier: Apache-2.0
// `omctl allow`: what this user's programs that may leave home may do there (lib/confine/allow.h).
#include "lib/confine/allow.h"

#include <fmt/format.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>

#include "lib/base/typed_text.h"
#include "lib/confine/confine.h"
#include "lib/os/error_text.h"
#include "lib/os/file.h"
#include "tools/omctl/client.h"
#include "tools/omctl/cmd/commands.h"
#include "tools/omctl/cmd/launch.h"

namespace omig {

namespace {

std::optional<std::string> contents_of(const std::string& file) {
  auto text = file == "-" ? read_to_end(STDIN_FILENO) : read_text_file(file);
  if (!text) say_reason(fmt::format("cannot read {}: {}", file, error_text()));
  return text ? std::optional(decode_text_file(*text)) : std::nullopt;
}

// homed checks only the syntax, because it must not wait for a user's file systems.
std::string mistake_in(const std::string& text) {
  std::string wrong;
  const auto allow = confine::parse_allow(text, &wrong);
  if (allow) wrong = confine::check_paths(*allow, users_home());
  return wrong.empty() ? confine::check_kernel(*allow) : wrong;
}

}  // namespace

int allow_main(const cli::Words& words) {
  CLI::App app{"restrict what your movable programs may do on this node", "omctl allow"};
  std::string file;
  bool none = false, json = false;
  CLI::Option* named = app.add_option("FILE", file, "a deputy.allow, or - for standard input (default: show it)");
  app.add_flag("--none", none, "remove your deputy.allow")->excludes(named);
  cli::json_flag(app, json);
  cli::example(app, "  omctl allow deputy.allow\n  omctl allow\n  omctl allow --none");
  if (const auto end = cli::parse(app, words)) return *end;
  Json request{{"op", "allow"}};
  if (none) request["text"] = nullptr;
  if (!file.empty()) {
    const auto text = contents_of(file);
    if (!text) return 1;
    if (const std::string wrong = mistake_in(*text); !wrong.empty()) {
      say_reason(fmt::format("{}: {}", file, wrong));
      return 1;
    }
    request["text"] = *text;
  }
  const auto answer = ask_homed(request);
  if (!answer) return 1;
  if (json) print_json(*answer);
  if (!answer->value("ok", false)) return refused(*answer);
  if (json || none || !file.empty()) return 0;
  const auto& text = (*answer)["text"];
  if (text.is_string()) {
    fmt::print("{}", text.get<std::string>());
  } else {
    say_reason("you have no deputy.allow, so your programs are not restricted; set one with omctl allow FILE");
  }
  return 0;
}

}  // namespace omig
