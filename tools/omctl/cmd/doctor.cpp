// SPDX-License-Identifier: Apache-2.0
#include <fmt/format.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "homed/node/io_uring_use.h"
#include "lib/base/paths.h"
#include "tools/omctl/client.h"
#include "tools/omctl/cmd/commands.h"
#include "tools/omctl/cmd/preload.h"
#include "tools/omctl/cmd/probes.h"
#include "tools/omctl/cmd/trial_moves.h"

namespace omig {

namespace {

Probe probe_binary(const char* name) {
  const std::string path = find_binary(name);
  Probe probe{name, true, !path.empty(), path, ""};
  if (path.empty()) {
    probe.detail = "not found";
    probe.cure = "build or install it, or set OMIG_LIBEXEC to its directory";
  }
  return probe;
}

Probe probe_library() {
  Probe probe = probe_binary("libomig.so");
  if (!probe.ok) return probe;
  probe.cure = why_not_preloaded(probe.detail);
  probe.ok = probe.cure.empty();
  return probe;
}

// A running homed's answer counts, because its environment and limits may differ from this command's.
Probe probe_io_uring(const std::optional<Json>& pong) {
  Probe probe{"io_uring", false, false, "", ""};
  if (pong && !pong->contains("io_uring")) {
    probe.detail = "homed uses plain calls: it is of a release without io_uring";
    probe.cure = "restart homed";
    return probe;
  }
  const Json use = pong ? pong->at("io_uring") : io_uring_use();
  const char* const who = pong ? "homed uses" : "a homed started from here would use";
  probe.ok = use.value("in_use", false);
  probe.detail = probe.ok ? fmt::format("{} it", who) : fmt::format("{} plain calls: {}", who, use.value("reason", ""));
  if (!probe.ok)
    probe.cure = "start homed without OMIG_IO_URING=0, on Linux 6.1 or later with sysctl kernel.io_uring_disabled=0";
  return probe;
}

// `error` is that of Client::connect.
Probe probe_homed(const std::optional<Json>& answer, int error) {
  Probe probe{"homed running", false, answer.has_value(), default_state_dir(), ""};
  if (answer) {
    probe.detail = fmt::format("{} at {}", answer->value("node", ""), default_state_dir());
  } else {
    if (error != 0 && error != ENOTCONN) probe.detail += fmt::format(": {}", std::strerror(error));
    probe.cure = "start it with: homed --id N, or omctl lab up";
  }
  return probe;
}

Probe probe_fuse() {
  Probe probe{"/dev/fuse", false, access("/dev/fuse", R_OK | W_OK) == 0, "", ""};
  if (!probe.ok) {
    probe.detail = fmt::format("{}: files that guests map here are fetched whole", std::strerror(errno));
    probe.cure = "modprobe fuse, and let homed's user read and write /dev/fuse";
  }
  return probe;
}

Probe probe_root() {
  Probe probe{"root", false, geteuid() == 0, "", ""};
  if (!probe.ok) {
    probe.detail =
        "ordinary user: only your own programs move, and lab nodes are loopback addresses without CPU shares";
    probe.cure = "run homed as root to serve all users";
  }
  return probe;
}

}  // namespace

int doctor_main(const cli::Words& words) {
  CLI::App app{"what this machine allows, and what to do about the rest", "omctl doctor"};
  bool json = false;
  cli::json_flag(app, json);
  cli::example(app, "  omctl doctor");
  if (const auto end = cli::parse(app, words)) return *end;
  std::vector<Probe> probes = probe_kernel();
  int error = 0;
  auto client = Client::connect(&error);
  const auto pong = client ? client->ask({{"op", "ping"}}, kTellTimeout) : std::nullopt;
  probes.push_back(probe_io_uring(pong));
  probes.push_back(probe_fuse());
  for (const char* name : {"homed", "omig-host", "omig-stub", "omig-engine"}) probes.push_back(probe_binary(name));
  probes.push_back(probe_library());
  probes.push_back(probe_homed(pong, client ? 0 : error));
  probes.push_back(probe_root());
  if (pong) std::ranges::move(probe_moves(*client), std::back_inserter(probes));
  bool all = true;
  Json list = Json::array();
  for (const Probe& p : probes) {
    all = all && (p.ok || !p.needed);
    Json item{{"name", p.name}, {"needed", p.needed}, {"ok", p.ok}};
    if (!p.detail.empty()) item["detail"] = p.detail;
    if (!p.cure.empty()) item["cure"] = p.cure;
    list.push_back(std::move(item));
    if (json) continue;
    fmt::print("{:<8} {}{}\n",
               p.ok       ? "ok"
               : p.needed ? "MISSING"
                          : "absent",
               p.name, p.detail.empty() ? "" : " (" + p.detail + ")");
    if (!p.ok) fmt::print("         cure: {}\n", p.cure);
  }
  if (json) {
    fmt::print("{}\n", Json{{"ok", all}, {"probes", list}}.dump());
  } else {
    fmt::print("{}\n", all ? "omig works here" : "omig does not work here; fix what is marked MISSING");
  }
  return all ? 0 : 1;
}

}  // namespace omig
