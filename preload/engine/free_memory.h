// SPDX-License-Identifier: Apache-2.0
// How much memory and swap this process can still get, within the limits of its cgroup and that one's ancestors.
#pragma once

namespace omig::engine {

long free_memory_kib();  // See wire::kFreeMemoryCall.

}  // namespace omig::engine
