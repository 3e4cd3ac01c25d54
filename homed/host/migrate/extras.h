// SPDX-License-Identifier: Apache-2.0
// Reading an image's extras from a process at home, and their form on the wire.
#pragma once

#include <ctime>
#include <functional>
#include <nlohmann/json_fwd.hpp>
#include <optional>
#include <span>

#include "lib/base/error.h"
#include "lib/image/image.h"

namespace omig::host {

nlohmann::json extras_to_json(const image::Extras& extras);
// Returns nothing if it is malformed.
std::optional<image::Extras> extras_from_json(const nlohmann::json& json);

// Returns the timers of a frozen process that its host must run. `ask` gets the setting of the timer with this id.
Expected<std::vector<image::Timer>> read_timers(pid_t pid, std::span<const pid_t> tids,
                                                const std::function<std::optional<itimerspec>(i32)>& ask);
// A timer that has expired since it was read has its signal among the pending ones, and must not send another.
void drop_expired_timers(image::Image* image);

image::MemoryUse memory_elsewhere(std::span<const image::UsageRecord> ledger, i32 pid);

}  // namespace omig::host
