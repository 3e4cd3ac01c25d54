// SPDX-License-Identifier: Apache-2.0
// The first task leads, and any others end at once. The leader starts a job step with one worker on each node, and
// talks to the workers through srun's stdin and stdout, so the token needs no shared file system:
//
//   each worker: {"leader": ADDRESS}   the address at which Slurm has told it to reach the leader's srun
//   leader:      {"token": TOKEN, "node": NAME}
//   each worker: {"joined": BOOLEAN}   the one on the leader's node only answers
//   leader:      end of file           the workers leave and clean up, also if the leader was killed
#include "tools/omctl/deploy/slurm.h"

#include <fcntl.h>
#include <poll.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <unistd.h>

#include <array>
#include <csignal>
#include <cstdlib>

#include "lib/base/fields.h"
#include "lib/os/error_text.h"
#include "lib/os/pidfd.h"
#include "lib/os/proc.h"
#include "tools/omctl/client.h"
#include "tools/omctl/cmd/launch.h"
#include "tools/omctl/deploy/child.h"
#include "tools/omctl/deploy/temporary_node.h"

namespace omig::deploy {

namespace {

constexpr const char* kWorkerOption = "--worker-1";

std::string slurm_variable(const char* name) {
  const char* const value = std::getenv(name);
  return value == nullptr ? "" : value;
}

// A batch script and the shell of salloc run in steps that Slurm makes on one node, under reserved numbers. There all
// nodes of the job take part.
bool is_in_users_step() {
  constexpr i64 kFirstReserved = 0xfffffff0;
  const auto step = leading_integer<i64>(slurm_variable("SLURM_STEP_ID"));
  return !slurm_variable("SLURM_STEP_NODELIST").empty() && step >= 0 && step < kFirstReserved;
}

// The signals that would end this process before it has cleaned up. They are blocked, and read from a descriptor.
class EndSignals {
 public:
  EndSignals() {
    sigset_t set;
    sigemptyset(&set);
    for (const int signal : {SIGTERM, SIGINT, SIGHUP, SIGQUIT}) sigaddset(&set, signal);
    fd_.reset(signalfd(-1, &set, SFD_CLOEXEC));
    // Slurm sends its users' signals to every process of a step, so the command gets them without our help.
    for (const int signal : {SIGPIPE, SIGUSR1, SIGUSR2}) sigaddset(&set, signal);
    sigprocmask(SIG_BLOCK, &set, nullptr);
  }

  // Returns the next line as JSON. Returns null at the end of the input, or if a signal has come.
  Json read_message(int input) const {
    std::string line;
    for (char byte = 0; byte != '\n'; line += byte) {
      std::array<pollfd, 2> ready{{{fd_.get(), POLLIN, 0}, {input, POLLIN, 0}}};
      while (poll(ready.data(), ready.size(), -1) < 0 && errno == EINTR) {
      }
      if (ready[0].revents != 0 || read(input, &byte, 1) != 1) return nullptr;
    }
    Json message = json_from(line);
    return message.is_object() ? message : read_message(input);  // A site's prolog may print lines of its own.
  }

  // Returns the child's exit status. The terminal and Slurm signal it themselves, but `kill` and `timeout` may not.
  int pass_on_until_end_of(pid_t child) const {
    const Fd end = pidfd_of(child);
    for (std::array<pollfd, 2> ready{{{fd_.get(), POLLIN, 0}, {end.get(), POLLIN, 0}}}; end && ready[1].revents == 0;) {
      signalfd_siginfo signal{};
      if (poll(ready.data(), ready.size(), -1) <= 0 || ready[0].revents == 0) continue;
      if (read(fd_.get(), &signal, sizeof signal) != sizeof signal || signal.ssi_code == SI_KERNEL) continue;
      if (const auto sender = read_stat(static_cast<pid_t>(signal.ssi_pid)); !sender || sender->name != "slurmstepd")
        kill(child, static_cast<int>(signal.ssi_signo));
    }
    return wait_for_child(child);
  }

 private:
  Fd fd_;
};

NodeOptions node_of_this_task() {
  return {.id = leading_integer<u32>(slurm_variable("SLURM_NODEID")) + 1, .name = slurm_variable("SLURMD_NODENAME")};
}

void tell_leader(const Json& message) {
  // Unlike print_json, this does not throw if srun has gone, which would skip the cleaning up.
  const std::string line = json_line(message);
  [[maybe_unused]] const ssize_t written = write(STDOUT_FILENO, line.data(), line.size());
}

void warn_if_failed(const Expected<>& done) {
  if (!done) say_reason(slurm_variable("SLURMD_NODENAME") + ": " + done.error().message);
}

int work() {
  const EndSignals signals;
  tell_leader({{"leader", slurm_variable("SLURM_LAUNCH_NODE_IPADDR")}});
  const Json order = signals.read_message(STDIN_FILENO);
  if (order.is_null()) return 0;
  const NodeOptions options = node_of_this_task();
  if (text_field(order, "node") == options.name) {
    tell_leader({{"joined", true}});
    return 0;
  }
  const auto dir = make_node_dir();
  const auto joined = dir.and_then([&](const std::string& path) {
    return start_and_join(path, options, text_field(order, "token")).transform([](const std::string&) {});
  });
  warn_if_failed(joined);
  tell_leader({{"joined", joined.has_value()}});
  if (joined) {
    signals.read_message(STDIN_FILENO);
    warn_if_failed(drain_node(*dir));
  }
  if (dir) warn_if_failed(remove_node(*dir));
  return 0;
}

// The job step of the workers. It ends when this object does.
class Workers {
 public:
  Workers() = default;
  Workers(const Workers&) = delete;
  Workers& operator=(const Workers&) = delete;
  ~Workers() {
    if (srun_ == 0) return;
    shutdown(socket_.get(), SHUT_WR);
    wait_for_child(srun_);
  }

  Expected<> start() {
    const bool in_step = is_in_users_step();
    count_ = leading_integer<u32>(slurm_variable(in_step ? "SLURM_STEP_NUM_NODES" : "SLURM_JOB_NUM_NODES"));
    // srun would take these settings of the present step for the new one.
    Command command{"env"};
    for (char** each = environ; *each != nullptr; ++each)
      for (const char* prefix : {"SLURM_CPU_BIND", "SLURM_CPUS_PER_TASK", "SRUN_CPUS_PER_TASK", "SLURM_TRES_PER_TASK",
                                 "SLURM_DISTRIBUTION", "SLURM_LABELIO", "LD_PRELOAD"})
        if (const std::string_view text = *each; text.starts_with(prefix))
          command.insert(command.end(), {"-u", std::string(text.substr(0, text.find('=')))});
    command.insert(command.end(),
                   {"srun", "--job-name=omig", "--overlap", "--whole", "--mpi=none", "--input=all", "--export=ALL",
                    "--kill-on-bad-exit=0", "--wait=0", "--ntasks-per-node=1", fmt::format("--nodes={}", count_),
                    fmt::format("--ntasks={}", count_),
                    "--nodelist=" + slurm_variable(in_step ? "SLURM_STEP_NODELIST" : "SLURM_JOB_NODELIST"),
                    canonical_path("/proc/self/exe"), "slurm", kWorkerOption});
    std::array<int, 2> ends{};
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends.data()) != 0)
      return failure("cannot create a socket: " + error_text());
    socket_.reset(ends[0]);
    const Fd theirs(ends[1]);
    return start_child(command, {theirs.get(), theirs.get()}, ProcessGroup::its_own).transform([&](pid_t pid) {
      srun_ = pid;
    });
  }

  // Returns one message of each worker.
  Expected<std::vector<Json>> hear_all(const EndSignals& signals) const {
    std::vector<Json> messages;
    while (messages.size() < count_) {
      messages.push_back(signals.read_message(socket_.get()));
      if (messages.back().is_null()) return failure("srun has ended before all nodes were up; see its message above");
    }
    return messages;
  }

  void tell_all(const Json& message) const {
    const std::string line = json_line(message);
    write_all(socket_.get(), line.data(), line.size());
  }

  u32 count() const { return count_; }

 private:
  Fd socket_;
  pid_t srun_ = 0;
  u32 count_ = 0;
};

Expected<> form_cluster(const std::string& dir, const std::string& listen, Workers& workers,
                        const EndSignals& signals) {
  const auto greetings = workers.start().and_then([&] { return workers.hear_all(signals); });
  if (!greetings) return failure(greetings.error());
  NodeOptions options = node_of_this_task();
  options.address = listen;
  // The worker on this node may have been given a loopback address.
  for (const Json& greeting : *greetings)
    if (listen.empty() && (options.address.empty() || options.address.starts_with("127.")))
      options.address = text_field(greeting, "leader");
  const auto invited = start_node(dir, options).and_then([&] {
    return ask_node(dir, {{"op", "invite"}, {"uses", std::max(workers.count(), 2U) - 1}});
  });
  if (!invited) return failure(invited.error());
  workers.tell_all({{"token", text_field(*invited, "token")}, {"node", options.name}});
  const auto answers = workers.hear_all(signals);
  if (!answers) return failure(answers.error());
  for (const Json& answer : *answers)
    if (!field(answer, "joined", false)) return failure("a node could not join; see its message above");
  return {};
}

Expected<int> run_in_cluster(const std::string& dir, const std::string& listen, const cli::Words& words,
                             const EndSignals& signals) {
  Workers workers;
  if (const auto formed = form_cluster(dir, listen, workers, signals); !formed) return failure(formed.error());
  setenv("OMIG_DIR", dir.c_str(), 1);
  Command command{canonical_path("/proc/self/exe"), "run", "--"};
  command.insert(command.end(), words.begin(), words.end());
  return start_child(command, {}).transform([&](pid_t child) { return signals.pass_on_until_end_of(child); });
}

int lead(const std::string& listen, const cli::Words& command) {
  const EndSignals signals;
  const auto dir = make_node_dir();
  const auto status =
      dir.and_then([&](const std::string& path) { return run_in_cluster(path, listen, command, signals); });
  if (!status) say_reason(status.error().message + "; the command was not started");
  if (dir) warn_if_failed(remove_node(*dir));
  return status.value_or(kNotLaunched);
}

}  // namespace

int slurm_main(const cli::Words& words) {
  if (words == cli::Words{kWorkerOption}) return work();
  CLI::App app{"run a command on a private cluster of a Slurm allocation's nodes", "omctl slurm"};
  std::string listen;
  app.add_option("--listen", listen, "the first node's address (default: the one that Slurm uses)")
      ->type_name("ADDRESS");
  cli::carries_command(app);
  cli::example(app, "  srun -N 4 --exclusive omctl slurm -- make -j 64");
  cli::Words own = words;
  const cli::Words command = cli::cut_command(app, own);
  if (const auto end = cli::parse(app, own)) return *end;
  if (slurm_variable("SLURMD_NODENAME").empty()) {
    say_reason("this is not a task of a Slurm job; start it with srun, or in a batch script");
    return 1;
  }
  return leading_integer<u32>(slurm_variable("SLURM_PROCID")) == 0 ? lead(listen, command) : 0;
}

}  // namespace omig::deploy
