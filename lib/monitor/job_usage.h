// SPDX-License-Identifier: Apache-2.0
// What a job, or a part of one, has used and what has held it back (docs/internals/jobs.md).
#pragma once

#include <map>
#include <nlohmann/json_fwd.hpp>
#include <string>
#include <utility>

#include "lib/base/types.h"

namespace omig::monitor {

// `omctl run` sets this variable, by which homed finds the job of an orphan.
inline constexpr const char* kJobIdVariable = "OMIG_JOB_ID";
// Hosts report to the file in usage/ that has this name, followed by the user's number.
inline constexpr const char* kReportsPrefix = "visits.";
inline constexpr size_t kLongestJobCommand = 200;

struct JobUsage {
  // Programs and other nodes choose the keys below. Beyond these numbers, the smallest entry makes room.
  static constexpr size_t kMostNodes = 256, kMostCauses = 16;

  struct Waits {
    u64 us = 0, count = 0;

    Waits& operator+=(const Waits& more) { return *this = {us + more.us, count + more.count}; }
    bool operator<(const Waits& other) const { return us < other.us; }
  };

  std::map<std::string, u64> cpu_us;   // The key is a node.
  std::map<std::string, Waits> waits;  // These are waits for home, and the key is a system call.
  u64 moves = 0;
  // This is CPU time at home, by a program's name and the reason why it stayed. An empty name stands for any program.
  std::map<std::pair<std::string, std::string>, u64> stayed_us;
  u64 uncrowded_us = 0;  // This much was used at home while no program waited for a CPU there.

  void add(const JobUsage& more);
  u64 total_cpu_us() const;

  // A report is what a host knows: CPU time, waits and moves. Any JSON can be read as one.
  nlohmann::json to_report() const;
  static JobUsage from_report(const nlohmann::json& report);

  // These return keys of docs/reference/json.md.
  nlohmann::json describe_cpu() const;
  nlohmann::json describe_obstacles() const;
};

}  // namespace omig::monitor
