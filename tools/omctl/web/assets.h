// SPDX-License-Identifier: Apache-2.0
// The files of the page, which the build copies from assets/ into the program.
#pragma once

#include <span>
#include <string_view>

namespace omig::web {

struct Asset {
  std::string_view name, content_type, content;
};

std::span<const Asset> assets();

}  // namespace omig::web
