// SPDX-License-Identifier: Apache-2.0
#include "tests/bench/metered_lab.h"

#include <ctime>
#include <sstream>
#include <stdexcept>
#include <thread>

#include "homed/node/node.h"
#include "lib/base/error.h"
#include "lib/client/client.h"

namespace omig::test {

V1Cgroup::V1Cgroup(const std::string& controller) {
  static int count = 0;
  const std::vector<std::string> own = cgroup_folders("", controller);
  if (own.empty()) return;
  const fs::path path = fs::path(own.front()) / fmt::format("omig-bench-{}-{}", getpid(), ++count);
  std::error_code refused;
  if (fs::create_directory(path, refused)) path_ = path;
}

V1Cgroup::~V1Cgroup() {
  if (!exists()) return;
  // The lab's watchdog outlives the lab for a moment.
  const auto deadline = Clock::now() + std::chrono::seconds(10);
  while (rmdir(path_.c_str()) != 0) {
    if (errno != EBUSY || Clock::now() > deadline) {
      std::perror(path_.c_str());
      return;
    }
    std::this_thread::sleep_for(milliseconds(5));
  }
}

void V1Cgroup::enter() const {
  if (exists()) write_text(path_ / "cgroup.procs", "0");
}

void V1Cgroup::leave() const {
  if (exists()) write_text(path_.parent_path() / "cgroup.procs", "0");
}

template <typename Action>
void MeteredLab::inside_cgroups(const Action& action) const {
  const auto leave = [](const V1Cgroup* cgroup) { cgroup->leave(); };
  using Membership = std::unique_ptr<const V1Cgroup, decltype(leave)>;
  const Membership in_cpuacct(&cpuacct_);
  const Membership in_memory(&memory_);
  cpuacct_.enter();
  memory_.enter();
  action();
}

MeteredLab::MeteredLab(int nodes, const std::vector<std::string>& options, const Variables& environment) {
  inside_cgroups([&] { lab_.emplace(nodes, options, fs::path(), environment); });
  if (!lab().has_namespaces()) throw std::runtime_error("the budgets need a lab with namespaces: run them as root");
  own_cgroup_ = Json::parse(lab().lab_command("status", {"--json"}).out).at("cgroup").get<std::string>();
}

std::unique_ptr<Probe> MeteredLab::start(std::vector<std::string> arguments, bool preloaded) const {
  arguments.insert(arguments.begin(), "omig-bench-workload");
  std::unique_ptr<Probe> probe;
  // The lock keeps a balancing lab from moving it.
  inside_cgroups([&] { probe = std::make_unique<Probe>(lab(), 1, arguments, preloaded, "lock"); });
  return probe;
}

Json MeteredLab::answer_to(int node, const Json& request) const {
  auto client = Client::connect(lab().state_dir(node).string());
  const auto answer = client ? client->ask(request, std::chrono::minutes(2)) : std::nullopt;
  if (!answer) throw std::runtime_error(fmt::format("node{} does not answer\n{}", node, lab().logs()));
  return *answer;
}

Json MeteredLab::ask(int node, const Json& request) const {
  Json answer = answer_to(node, request);
  if (!answer.value("ok", true)) throw std::runtime_error(request.dump() + ": " + answer.dump());
  return answer;
}

Json MeteredLab::migrate(pid_t pid, const std::string& to) const {
  const auto deadline = Clock::now() + std::chrono::seconds(30);
  for (;;) {
    Json answer = answer_to(1, {{"op", "migrate"}, {"pid", pid}, {"to", to}});
    if (answer.value("ok", false)) return answer;
    if (error_code_named(answer.value("code", "")) != ErrorCode::busy || Clock::now() > deadline)
      throw std::runtime_error(fmt::format("moving {} to {}: {}\n{}", pid, to, answer.dump(), lab().logs()));
  }
}

void MeteredLab::migrate(const std::vector<pid_t>& pids, const std::string& to) const {
  for (const pid_t pid : pids) migrate(pid, to);
}

double MeteredLab::cpu_seconds() const {
  if (cpuacct_.exists()) return static_cast<double>(number_in(cpuacct_.path() / "cpuacct.usage")) / 1e9;
  std::istringstream fields(read_file(own_cgroup_ / "cpu.stat"));
  std::string name;
  for (double value = 0; fields >> name >> value;)
    if (name == "usage_usec") return value / 1e6;
  throw std::runtime_error("no cgroup counts the lab's CPU time: mount cgroup v2, or v1 with cpuacct");
}

std::optional<double> MeteredLab::memory_bytes() const {
  const fs::path file = memory_.exists() ? memory_.path() / "memory.usage_in_bytes" : own_cgroup_ / "memory.current";
  if (!fs::exists(file)) return std::nullopt;
  return static_cast<double>(number_in(file));
}

double process_cpu_seconds(pid_t pid) {
  clockid_t clock{};
  timespec used{};
  if (clock_getcpuclockid(pid, &clock) != 0 || clock_gettime(clock, &used) != 0) return 0;
  return static_cast<double>(used.tv_sec) + static_cast<double>(used.tv_nsec) / 1e9;
}

}  // namespace omig::test
