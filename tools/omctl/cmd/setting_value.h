// SPDX-License-Identifier: Apache-2.0
// The values of settings, between the text that people type and the JSON of the control socket.
#pragma once

#include <string>

#include "lib/base/error.h"
#include "lib/client/client.h"

namespace omig {

// `present` is the setting's value on this node, which shows its type. An error names that type and its unit. Ranges
// are for homed to check.
Expected<Json> parse_setting(const std::string& name, const Json& present, const std::string& typed);

// Returns a text that parse_setting() takes.
std::string setting_text(const std::string& name, const Json& value);

}  // namespace omig
