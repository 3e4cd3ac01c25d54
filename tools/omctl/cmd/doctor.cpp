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
    probe.cure = "start it with homed --id N --listen ADDRESS, or a whole cluster with omctl cluster up HOST...";
    if (error != ENOTCONN)
      probe.cure = "run this as the user of that homed, and restart it if it still does not answer";
  }
  return probe;
}

Probe probe_fuse(uid_t homeds_user) {
  Probe probe{"/dev/fuse", false, access("/dev/fuse", homeds_user == geteuid() ? R_OK | W_OK : F_OK) == 0, "", ""};
  if (!probe.ok) {
    probe.detail = fmt::format("{}: files that guests map here are fetched whole", std::strerror(errno));
    probe.cure = "modprobe fuse, and let homed's user read and write /dev/fuse";
  }
  return probe;
}

Probe probe_root(uid_t homeds_user) {
  Probe probe{"root", false, homeds_user == 0, "", ""};
  if (!probe.ok) {
    probe.detail = "an ordinary user's homed moves only that user's programs";
    probe.cure = "none is needed for one user; to serve all users, root starts homed";
  }
  return probe;
}

struct Diagnosis {
  bool works;
  std::string text;
};

Diagnosis diagnose(const std::vector<Probe>& local, const std::vector<Probe>& moves, bool has_homed,
                   bool homed_answers) {
  for (const Probe& probe : local)
    if (probe.needed && !probe.ok) return {false, "omig does not work here; fix what is marked MISSING"};
  if (!has_homed) return {true, "this machine can run omig, but no homed is running"};
  if (!homed_answers) return {false, "omig does not work here: homed does not answer this user"};
  if (moves.empty()) return {true, "this machine can run omig, but there is no other node to move to"};
  const auto good = static_cast<size_t>(std::ranges::count_if(moves, &Probe::ok));
  if (good == 0) return {false, "omig does not work here: every move to another node has failed"};
  if (good < moves.size()) return {true, fmt::format("omig works with only {} of {} other nodes", good, moves.size())};
  return {true, "omig works here: a program has moved to every other node and back"};
}

void print_probe(const Probe& p, const char* mark) {
  print_line("{:<8} {}{}", mark, p.name, p.detail.empty() ? "" : " (" + p.detail + ")");
  if (!p.ok) print_line("         cure: {}", p.cure);
}

void print_probes_worst_first(const std::vector<Probe>& local, const std::vector<Probe>& moves) {
  for (const Probe& p : local)
    if (!p.ok && p.needed) print_probe(p, "MISSING");
  for (const Probe& p : moves)
    if (!p.ok) print_probe(p, "FAILED");
  for (const Probe& p : local)
    if (!p.ok && !p.needed) print_probe(p, "absent");
  for (const auto* probes : {&moves, &local})
    for (const Probe& p : *probes)
      if (p.ok) print_probe(p, "ok");
}

Json json_of_probe(const Probe& p) {
  Json item{{"name", p.name}, {"needed", p.needed}, {"ok", p.ok}};
  if (!p.detail.empty()) item["detail"] = p.detail;
  if (!p.cure.empty()) item["cure"] = p.cure;
  return item;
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
  const uid_t homeds_user = client ? homed_process(*client).uid : geteuid();
  probes.push_back(probe_fuse(homeds_user));
  for (Probe& p : probes)
    if (!p.ok && geteuid() != 0 && (p.name != "io_uring" || homeds_user == 0))
      p.cure = "for this machine's administrator: " + p.cure;
  for (const char* name : {"homed", "omig-host", "omig-stub", "omig-engine"}) probes.push_back(probe_binary(name));
  probes.push_back(probe_library());
  probes.push_back(probe_homed(pong, client ? 0 : error));
  probes.push_back(probe_root(homeds_user));
  const std::vector<Probe> moves =
      pong ? probe_moves(*client, geteuid() == 0 || geteuid() == homeds_user) : std::vector<Probe>();
  const Diagnosis diagnosis = diagnose(probes, moves, client || error != ENOTCONN, pong.has_value());
  if (json) {
    Json list = Json::array();
    for (const Probe& p : probes) list.push_back(json_of_probe(p));
    for (const Probe& p : moves) list.push_back(json_of_probe(p));
    print_json({{"ok", diagnosis.works}, {"verdict", diagnosis.text}, {"probes", list}});
  } else {
    print_line("{}", diagnosis.text);
    print_probes_worst_first(probes, moves);
  }
  return diagnosis.works ? 0 : 1;
}

}  // namespace omig
