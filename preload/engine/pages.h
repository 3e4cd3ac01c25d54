// SPDX-License-Identifier: Apache-2.0
#pragma once

#include "lib/wire/pages.h"
#include "preload/engine/state.h"

namespace omig::engine {

long serve_write_pages(SlotBlock& b, const wire::Frame& frame);
long serve_digest_pages(SlotBlock& b, const wire::Frame& frame);

}  // namespace omig::engine
