// SPDX-License-Identifier: Apache-2.0
// The answer to the request `jobs` (docs/reference/json.md).
#pragma once

#include "homed/api/operation_table.h"
#include "lib/monitor/job_table.h"

namespace omig::monitor {

// Returns the job that the request names by its `id` or by the `pid` of its first process, or 0 if it names none.
Expected<u64> wanted_job(const JobTable& table, const Json& request);

// Lists only one job, unless `only` is 0.
Json list_jobs(const JobTable& table, u64 only, const api::Request& request);

}  // namespace omig::monitor
