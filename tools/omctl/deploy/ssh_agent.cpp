// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/deploy/ssh_agent.h"

#include <fmt/format.h>
#include <unistd.h>

#include <algorithm>
#include <cstdlib>
#include <filesystem>

#include "lib/base/fields.h"
#include "lib/base/paths.h"
#include "lib/base/shell_word.h"
#include "lib/base/utf8.h"
#include "lib/base/words.h"
#include "lib/os/file.h"
#include "tools/omctl/deploy/bundle.h"
#include "tools/omctl/deploy/delayed_signals.h"
#include "tools/omctl/deploy/temporary_node.h"
#include "tools/omctl/output.h"

namespace omig::deploy {

namespace {

constexpr std::string_view kStartScript = R"sh(
  if [ "$(uname -sm)" != "Linux x86_64" ]; then echo "omig needs Linux on x86-64, not $(uname -sm)" >&2; exit 1; fi;
  case $parent in "~" | "~/"*) parent=$HOME${parent#"~"};; esac;
  OMIG_DIR=$(mktemp -d "${parent:-${TMPDIR:-/tmp}}/omig-node-XXXXXX") && export OMIG_DIR || exit 1;
  trap 'rm -rf "$OMIG_DIR"' EXIT;
  trap 'exit 1' HUP INT PIPE TERM;
  omctl=omctl;
  if ! omctl cluster $agent check </dev/null >/dev/null 2>&1; then
    tar -xmof - -C "$OMIG_DIR" || exit 1;
    omctl=$OMIG_DIR/bin/omctl;
    if ! [ -x "$omctl" ]; then echo "no program can be run in $OMIG_DIR; choose another --dir" >&2; exit 1; fi;
  fi;
  printf %s "$order" | "$omctl" cluster $agent start && trap - EXIT
)sh";

// A directory that is gone leaves nothing to do after a reboot, but a cleaner of /tmp leaves homed running. Copies of
// release 0.2.0 have lib/extra.
constexpr std::string_view kStopScript = R"sh(
  if ! [ -d "$OMIG_DIR" ]; then
    for process in /proc/[0-9]*; do
      read -r name 2>/dev/null <"$process/comm" && [ "$name" = homed ] &&
        grep -qF -e "/${OMIG_DIR##*/}" "$process/cmdline" || continue;
      echo "$OMIG_DIR is gone, but its homed runs; run omctl bring here, and kill ${process#/proc/} there" >&2;
      exit 1;
    done;
    echo "$had_ended";
    exit 0;
  fi;
  export OMIG_DIR;
  "$omctl" cluster $agent check >/dev/null 2>&1 || export LD_LIBRARY_PATH="$OMIG_DIR/lib/extra";
  exec "$omctl" cluster $agent stop
)sh";

std::string one_line(const std::string& variables, std::string_view script) {
  std::string line = fmt::format("agent={} {};{}", kAgentOption, variables, script);
  std::ranges::replace(line, '\n', ' ');
  return line + "\n";
}

Expected<> start_as_ordered(const std::string& dir) {
  const Json order = json_from(read_to_end(STDIN_FILENO).value_or(""));
  if (!order.is_object()) return failure("the order is not JSON; this command is only for omctl cluster up");
  // The record of the node could not name it.
  if (!is_utf8(dir)) return failure(dir + " is not valid UTF-8; choose another --dir");
  const DelayedSignals delayed;
  const NodeOptions options{field<u32>(order, "id", 0), text_field(order, "name"), "", field<u16>(order, "port", 0)};
  const auto address = start_and_join(dir, options, text_field(order, "token"));
  if (!address) {
    stop_node(dir);
    return failure(address.error());
  }
  // The node's directory has a random name, so its user can hardly run `omctl set` here.
  if (const auto allowed = ask_node(dir, {{"op", "set"}, {"remote_admin", true}}); !allowed)
    try_print_line(stderr, allowed.error().message);
  const std::string omctl = canonical_path("/proc/self/exe");
  const Json answer{{"dir", dir},
                    {"omctl", omctl},
                    {"copied", omctl.starts_with(dir + "/")},
                    {"address", *address},
                    {"identity", text_field(ask_node(dir, {{"op", "cluster"}}).value_or(Json::object()), "identity")}};
  // A login script may have printed an unfinished line.
  if (std::fputs(("\n" + json_line(answer)).c_str(), stdout) >= 0 && std::fflush(stdout) == 0) return {};
  // Nobody would ever stop a node of which `up` has not heard.
  if (drain_node(dir)) stop_node(dir);
  return failure("the connection was lost");
}

Expected<> stop_and_remove(const std::string& dir) {
  if (!Client::connect(dir)) print_line("{}", kHadEnded);
  return drain_node(dir).and_then([&] { return remove_node(dir); });
}

// The relocatable archive of `tools/dev package` is made of this.
Expected<> print_bundle(const std::string& bundle) {
  if (std::fwrite(bundle.data(), 1, bundle.size(), stdout) == bundle.size() && std::fflush(stdout) == 0) return {};
  return failure("cannot write the bundle to the standard output");
}

Expected<> act(const std::string& action) {
  if (action == "check") return {};
  if (action == "bundle") return make_bundle().and_then(print_bundle);
  const std::string dir = canonical_path(own_state_dir());
  if (!std::filesystem::path(dir).filename().string().starts_with("omig-node-"))
    return failure(dir + " was not made by omctl cluster up, so it is left alone");
  if (action == "start") return start_as_ordered(dir);
  if (action == "stop") return stop_and_remove(dir);
  return failure("unknown action " + action + "; this command is only for omctl cluster up and down");
}

}  // namespace

std::string machine_in(const std::string& output) {
  constexpr std::string_view kMark = "omig-machine ";
  for (const std::string_view line : split_lines(output))
    if (line.starts_with(kMark)) return std::string(line.substr(kMark.size()));
  return "";
}

Json started_node_in(const std::string& output) {
  for (const std::string_view line : split_lines(output))
    if (Json node = json_from(std::string(line)); node.is_object() && node.contains("omctl")) return node;
  return {};
}

std::string start_script(const Json& order, const std::string& parent) {
  return one_line(fmt::format("order={} parent={}", shell_word(json_line(order)), shell_word(parent)), kStartScript);
}

std::string stop_script(const Json& started) {
  return one_line(fmt::format("had_ended={} OMIG_DIR={} omctl={}", kHadEnded, shell_word(text_field(started, "dir")),
                              shell_word(text_field(started, "omctl"))),
                  kStopScript);
}

int agent_main(const std::string& action) {
  const auto done = act(action);
  if (!done) print_error_line("{}", done.error().message);
  return done ? 0 : 1;
}

}  // namespace omig::deploy
