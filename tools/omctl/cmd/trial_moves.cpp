// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/cmd/trial_moves.h"

#include <fmt/format.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include <array>
#include <csignal>

#include "lib/base/error.h"
#include "lib/base/printable.h"
#include "lib/base/shell_word.h"
#include "lib/client/facts.h"
#include "lib/link/peer.h"
#include "tools/omctl/client.h"
#include "tools/omctl/cmd/launch.h"

namespace omig {
namespace {

// A `cat` that was started as by `omctl run`, and that only doctor moves.
class EchoProgram {
 public:
  EchoProgram() {
    std::array<int, 2> ends{};
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends.data()) != 0) return;
    socket_ = Fd(ends[0]);
    const Fd theirs(ends[1]);
    pid_ = fork();
    if (pid_ != 0) return;
    dup2(theirs.get(), STDIN_FILENO);
    dup2(theirs.get(), STDOUT_FILENO);
    Launch locked;
    locked.job.locked = true;
    _exit(launch(locked, {"cat"}));
  }
  ~EchoProgram() {
    if (pid_ <= 0) return;
    kill(pid_, SIGKILL);
    waitpid(pid_, nullptr, 0);
  }
  EchoProgram(const EchoProgram&) = delete;
  EchoProgram& operator=(const EchoProgram&) = delete;

  pid_t pid() const { return pid_; }
  bool answers() const {
    char byte = '?';
    return pid_ > 0 && write_all(socket_.get(), &byte, 1) && read_exactly(socket_.get(), &byte, 1) && byte == '?';
  }

 private:
  pid_t pid_ = -1;
  Fd socket_;
};

Expected<> move_and_check(Client& homed, const EchoProgram& program, const std::string& to) {
  constexpr milliseconds kLongestMove{90'000};
  const auto answer = homed.ask({{"op", "migrate"}, {"pid", program.pid()}, {"to", to}}, kLongestMove);
  if (!answer) return failure("homed does not answer");
  if (!field(*answer, "ok", false)) return failure(text_field(*answer, "reason"));
  if (!program.answers()) return failure("the program does not answer after its move");
  return {};
}

// A program joins the cache after its first few reads.
std::string why_cache_is_off(Client& homed, const EchoProgram& program) {
  if (!program.answers() || !program.answers()) return "";
  return text_field(homed.ask({{"op", "why"}, {"pid", program.pid()}}, kTellTimeout).value_or(Json::object()),
                    "cache_off");
}

Expected<> try_node(Client& homed, const NodeFacts& node, std::string* cache_off) {
  if ((node.status & kStatusVersion) != 0) return failure("it runs a release of omig that this one does not serve");
  if (!node.up()) return failure("it is down or cannot be reached");
  const EchoProgram program;
  if (!program.answers()) return failure("cat cannot be started here");
  return move_and_check(homed, program, std::to_string(node.id)).and_then([&] {
    *cache_off = why_cache_is_off(homed, program);
    return move_and_check(homed, program, "home");
  });
}

// The other node may be a PC without logins, so a cure is given from this side wherever there is one.
std::string cure_for_node(const Json& entry, bool is_administrator) {
  const NodeFacts node = facts_of(entry);
  const std::string who = is_administrator ? "" : "for the cluster's administrator: ";
  if ((node.status & kStatusVersion) != 0) return who + "install the same release on both nodes";
  if (const std::string refusal = text_field(entry, "refusal"); !refusal.empty())
    return who + "it runs, but refuses this node: " + printable(refusal);
  if (!node.up())
    return who +
           fmt::format("switch it on and open {} to this node; if it is gone for good, run: omctl nodes --forget {}",
                       node.endpoint, shell_word(node.name));
  if (field(entry, "owner_busy", false)) return "none is needed; it takes guests again when its own load has fallen";
  const bool takes_orders = field(entry, "remote_admin", false);
  const std::string set = fmt::format("omctl set --node {}", shell_word(node.name));
  if ((node.status & kStatusBlock) != 0)
    return who + (takes_orders ? "run: " + set + " block off" : "run omctl resume on that node");
  return who + "look the reason up in omctl help troubleshooting" +
         (takes_orders ? "; " + set + " changes its settings from here" : "");
}

}  // namespace

std::vector<Probe> probe_moves(Client& homed, bool is_administrator) {
  std::vector<Probe> probes;
  const Json answer = homed.ask({{"op", "nodes"}}, kTellTimeout).value_or(Json::object());
  for (const Json& entry : expected_nodes(answer)) {
    const NodeFacts node = facts_of(entry);
    if (node.self) continue;
    const std::string name = printable(node.name);
    std::string cache_off;
    const Expected<> moved = try_node(homed, node, &cache_off);
    Probe& probe =
        probes.emplace_back(Probe{fmt::format("a move to {} and back", name), false, moved.has_value(), "", ""});
    if (!cache_off.empty()) probe.detail = "the program had no file cache there, because " + printable(cache_off);
    if (moved) continue;
    probe.detail = printable(moved.error().message);
    probe.cure = cure_for_node(entry, is_administrator);
  }
  return probes;
}

}  // namespace omig
