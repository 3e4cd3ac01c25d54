// SPDX-License-Identifier: Apache-2.0
// The answer to the request `jobs` (docs/reference/json.md).
#pragma once

#include <set>

#include "homed/api/operation_table.h"
#include "lib/monitor/job_table.h"

namespace omig::monitor {

// Returns the job that the request names by its `id` or by the `pid` of its first process. With `every`, these are all
// the jobs that this process has begun. The set is empty if the request names no job.
Expected<std::set<u64>> wanted_jobs(const JobTable& table, const Json& request);

// Lists the running and recent jobs if `only` is empty.
Json list_jobs(const JobTable& table, const std::set<u64>& only, const api::Request& request);

}  // namespace omig::monitor
