// SPDX-License-Identifier: Apache-2.0
#pragma once

#include <sys/stat.h>

#include <string>

// Returns the name of a JVM's performance counters: the one named file that a process may map shared and still move.
inline std::string counters_of(pid_t pid) {
  mkdir("hsperfdata_test", 0700);
  return "hsperfdata_test/" + std::to_string(pid);
}
