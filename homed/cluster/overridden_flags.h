// SPDX-License-Identifier: Apache-2.0
// The membership that homed has stored counts more than its command line. This tells the user where the two differ.
#pragma once

#include <string>

#include "lib/cluster/membership.h"

namespace omig {

// Returns a line that names the ignored flags and says how to make them count, or an empty string if there are none.
// `asked` is what the command line says, and `file` holds `stored`.
std::string overridden_flags(const cluster::Membership& asked, bool listen_given, const cluster::Membership& stored,
                             const std::string& file);

}  // namespace omig
