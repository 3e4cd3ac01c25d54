// SPDX-License-Identifier: Apache-2.0
// What the page may ask. Each call becomes requests on homed's control socket, so homed decides what is permitted, by
// the credentials of this process. The calls block, and may run on several threads at once.
#pragma once

#include <string_view>

#include "lib/client/client.h"

namespace omig::web {

struct ApiCall {
  std::string_view name;
  bool is_action;  // It changes something, and may take as long as a move.
  // The answer has the key "ok". Any JSON object is a valid argument.
  Json (*run)(const Json& arguments);
};

inline Json refusal(const std::string& reason, const char* code) {
  return {{"ok", false}, {"reason", reason}, {"code", code}};
}

// Returns nullptr if there is no such call.
const ApiCall* find_api_call(std::string_view name);

}  // namespace omig::web
