// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/client.h"

#include <fmt/format.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "lib/base/paths.h"
#include "lib/client/facts.h"
#include "tools/omctl/progress.h"

namespace omig {

std::optional<Json> ask_homed(const Json& request, milliseconds timeout) {
  int error = 0;
  auto client = Client::connect(&error);
  if (!client) {
    say_no_homed(error);
    return std::nullopt;
  }
  auto answer = client->ask(request, timeout);
  if (!answer) say_no_answer(*client);
  return answer;
}

std::optional<Json> ask_for_work(Json request, const char* what) {
  int error = 0;
  auto client = Client::connect(&error);
  if (!client) {
    say_no_homed(error);
    return std::nullopt;
  }
  request["progress"] = true;
  auto answer = client->send(request) ? receive_with_progress(*client, request, what) : std::nullopt;
  if (!answer) say_no_answer(*client);
  return answer;
}

ucred homed_process(const Client& client) {
  ucred peer{0, static_cast<uid_t>(-1), static_cast<gid_t>(-1)};
  socklen_t length = sizeof peer;
  getsockopt(client.fd(), SOL_SOCKET, SO_PEERCRED, &peer, &length);
  return peer;
}

std::vector<Json> expected_nodes(const Json& answer) {
  const Json forgotten = answer.value("forgotten", Json::array());
  std::vector<Json> nodes;
  for (const Json& node : answer.value("nodes", Json::array()))
    if (std::find(forgotten.begin(), forgotten.end(), text_field(node, "name")) == forgotten.end())
      nodes.push_back(node);
  for (const Json& lost : answer.value("lost", Json::array()))
    if (node_named(answer, text_field(lost, "name")) == nullptr) nodes.emplace_back(lost)["state"] = "down";
  for (const Json& problem : answer.value("problems", Json::array()))
    if (field(problem, "refuses", false))
      for (Json& node : nodes)
        if (text_field(node, "endpoint") == text_field(problem, "endpoint"))
          node["refusal"] = text_field(problem, "problem");
  return nodes;
}

int refused(const Json& answer) {
  say_reason(answer.value("reason", "refused without a reason"));
  return 1;
}

void say_no_homed(int error) {
  if (error != ENOTCONN)
    return say_reason(
        fmt::format("cannot connect to homed at {}/homed.sock: {}", default_state_dir(), strerror(error)));
  print_error_line("omctl: no homed at {}/homed.sock (start it with: homed --id N, or omctl lab up)",
                   default_state_dir());
}

std::string why_no_homed(int error) {
  if (error == ENOTCONN) return "no homed is running";
  return error == ETIMEDOUT ? "homed does not answer" : fmt::format("homed cannot be reached ({})", strerror(error));
}

void say_no_answer(const Client& client) {
  print_error_line(
      "omctl: homed at {} {} (see its homed.log)", default_state_dir(),
      client.ended() ? "closed the connection without an answer" : "does not answer; it may hang or be stopped");
}

void say_reason(const std::string& reason) { print_error_line("omctl: {}", reason); }

}  // namespace omig
