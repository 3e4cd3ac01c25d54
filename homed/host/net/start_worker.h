// SPDX-License-Identifier: Apache-2.0
#pragma once

#include <functional>

namespace omig::host {

// Starts a function on a worker, and keeps the guest alive until it has returned. Returns false if there is no thread.
using StartWorker = std::function<bool(std::function<void()>)>;

}  // namespace omig::host
