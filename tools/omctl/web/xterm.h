// SPDX-License-Identifier: Apache-2.0
// xterm.js, which draws the page's terminal. It is read from the system's package, and so gets that package's updates.
#pragma once

#include <string>

#include "lib/base/error.h"

namespace omig::web {

struct Xterm {
  std::string script;  // It defines `window.Terminal`.
  std::string style;

  // Looks for the Node.js package "xterm" in the folders of NODE_PATH, and then in Debian's.
  static Expected<Xterm> load();
};

}  // namespace omig::web
