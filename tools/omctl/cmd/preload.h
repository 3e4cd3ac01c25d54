// SPDX-License-Identifier: Apache-2.0
// The environment with which a program is started so that it can move.
#pragma once

#include <string>

namespace omig {

// Why `library` cannot be preloaded; empty: it can. The dynamic loader takes a blank or a colon in LD_PRELOAD for the
// end of a path, and knows no way to write one.
std::string why_not_preloaded(const std::string& library);

// Puts libomig.so in front of what LD_PRELOAD holds, once. Empty: done; else why it cannot be.
std::string preload_libomig();

// Marks the program as one that may run on processors of this level, and has glibc use nothing beyond it. A text that
// names no level has no effect, and neither has any for a program that inherits one.
void start_under_baseline(const std::string& wanted);

}  // namespace omig
