// SPDX-License-Identifier: Apache-2.0
// How much memory and swap this process can still get. The limits of its cgroup include those of that one's ancestors.
#pragma once

namespace omig::engine {

enum class Within : bool { machine, cgroups };

long free_memory_kib(Within within);  // See wire::kFreeMemoryCall.

}  // namespace omig::engine
