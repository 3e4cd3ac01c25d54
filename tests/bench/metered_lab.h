// SPDX-License-Identifier: Apache-2.0
// A lab whose CPU time and memory are counted by cgroups, so that it does not matter which processes do the work or
// whether they have ended. The bench itself stays outside, and speaks to the control socket without omctl.
#pragma once

#include <memory>
#include <nlohmann/json.hpp>
#include <optional>
#include <string>
#include <vector>

#include "tests/bench/running_probe.h"
#include "tests/system/lab.h"

namespace omig::test {

// A new cgroup below the caller's in one v1 hierarchy. It does nothing where that hierarchy is not mounted.
class V1Cgroup {
 public:
  explicit V1Cgroup(const std::string& controller);
  ~V1Cgroup();
  V1Cgroup(const V1Cgroup&) = delete;
  V1Cgroup& operator=(const V1Cgroup&) = delete;

  bool exists() const { return !path_.empty(); }
  const fs::path& path() const { return path_; }
  // Children that the caller starts between these two calls stay in the cgroup.
  void enter() const;
  void leave() const;

 private:
  fs::path path_;
};

class MeteredLab {
 public:
  // `environment` is added to that of the homeds. Throws if the lab has no namespaces.
  explicit MeteredLab(int nodes, const std::vector<std::string>& options = {}, const Variables& environment = {});

  const Lab& lab() const { return *lab_; }

  // Starts omig-bench-workload on node 1.
  std::unique_ptr<Probe> start(std::vector<std::string> arguments, bool preloaded = true) const;
  // These throw if the node refuses. A move is tried again while the process is busy.
  nlohmann::json ask(int node, const nlohmann::json& request) const;
  nlohmann::json migrate(pid_t pid, const std::string& to) const;
  void migrate(const std::vector<pid_t>& pids, const std::string& to) const;

  // The CPU time of all nodes so far.
  double cpu_seconds() const;
  // The memory that is charged to all nodes, with page cache and kernel memory. Empty without a memory controller.
  std::optional<double> memory_bytes() const;

 private:
  template <typename Action>
  void inside_cgroups(const Action& action) const;
  nlohmann::json answer_to(int node, const nlohmann::json& request) const;

  V1Cgroup cpuacct_{"cpuacct"};
  V1Cgroup memory_{"memory"};
  fs::path own_cgroup_;  // The lab's own cgroup has the counters where the machine uses cgroup v2.
  std::optional<Lab> lab_;
};

// The CPU time of a process so far, without its children. Zero if it has ended.
double process_cpu_seconds(pid_t pid);

inline double seconds_since(Clock::time_point start) {
  return std::chrono::duration<double>(Clock::now() - start).count();
}

}  // namespace omig::test
