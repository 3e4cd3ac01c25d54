// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/client.h"

#include <fmt/format.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>

#include "lib/base/paths.h"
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

void say_no_answer(const Client& client) {
  print_error_line(
      "omctl: homed at {} {} (see its homed.log)", default_state_dir(),
      client.ended() ? "closed the connection without an answer" : "does not answer; it may hang or be stopped");
}

void say_reason(const std::string& reason) { print_error_line("omctl: {}", reason); }

}  // namespace omig
