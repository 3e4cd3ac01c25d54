// SPDX-License-Identifier: Apache-2.0
// Becoming a process of a node, and `lab exec`, which then becomes the command: by exec, not as its parent, so that
// the exit status, signals, stops and the terminal need no passing through.
#include <fcntl.h>
#include <fmt/format.h>
#include <sched.h>
#include <sys/mount.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>

#include "lib/base/paths.h"
#include "lib/base/shell_word.h"
#include "lib/os/file.h"
#include "tools/omctl/cmd/preload.h"
#include "tools/omctl/lab/delay_switch.h"
#include "tools/omctl/lab/lab_state.h"
#include "tools/omctl/lab/private_tmp.h"

namespace omig::lab {

namespace {

// The namespaces live as long as anything in them: the holder is only the usual one to ask.
Fd open_namespaces(const Lab& lab, const Node& node) {
  for (pid_t pid : {node.holder, living_homed(lab, node)})
    if (Fd pidfd = open_member(pid, lab.dir)) return pidfd;
  throw LabError(
      fmt::format("{} is gone (neither its namespace holder {} nor its homed runs); run omctl lab down --dir {} and "
                  "start the lab again",
                  node.name(), node.holder, shell_word(lab.dir.string())));
}

void prepend_to_path(const std::string& directory) {
  const char* old = getenv("PATH");
  const std::string text = old ? old : "";
  if (text == directory || text.rfind(directory + ":", 0) == 0) return;  // one exec inside the other
  setenv("PATH", (text.empty() ? directory : directory + ":" + text).c_str(), 1);
}

Expected<DelaySwitch> make_delay_switch(const Lab& lab, double round_trip_ms) {
  std::vector<std::string> ports;
  for (const Node& node : lab.nodes) ports.push_back(node.port());
  const std::chrono::duration<double, std::milli> one_way(round_trip_ms / 2);
  return DelaySwitch::create(std::chrono::ceil<std::chrono::nanoseconds>(one_way), ports);
}

}  // namespace

void enter_node(const Lab& lab, const Node& node) {
  if (!node.cgroup.empty()) {
    if (int error = join_cgroup(node.cgroup, getpid()); error < 0)
      throw LabError(fmt::format("cannot join {}: {}{}", node.cgroup.string(), std::strerror(-error),
                                 error == -EACCES ? " (the lab belongs to another user)" : ""));
  }
  cpu_set_t cores{};
  for (const int core : node.cores) CPU_SET(core, &cores);
  if (!node.cores.empty() && sched_setaffinity(0, sizeof cores, &cores) != 0)
    throw LabError(fmt::format("cannot run on the cores of {}: {}", node.name(), std::strerror(errno)));
  setenv("OMIG_DIR", node.state_dir.c_str(), 1);
  if (lab.mode == Mode::loopback) return;
  setenv("OMIG_LAB_PRIVATE", lab.common_private().c_str(), 1);  // for programs that want to know where they are
  // setns puts us at the new namespace's root: the way back is by name, from the same tree.
  std::error_code lost;
  fs::path here = fs::current_path(lost);
  Fd namespaces = open_namespaces(lab, node);
  if (setns(namespaces.get(), CLONE_NEWNS | CLONE_NEWNET | CLONE_NEWUTS) != 0)
    throw LabError(fmt::format("cannot enter {}'s namespaces: {}", node.name(), std::strerror(errno)));
  if (lost || chdir(here.c_str()) != 0)
    throw LabError(fmt::format("the working directory {} is not there on {}", here.string(), node.name()));
}

int exec(const Options& options, const std::string& node_text, const std::vector<std::string>& command) {
  Lab lab = load(options.dir);
  const Node& node = lab.node(node_text);
  if (const std::string wrong = preload_libomig(); !wrong.empty()) throw LabError(wrong);
  enter_node(lab, node);
  prepend_to_path(own_directory());
  std::vector<char*> argv;
  for (const std::string& word : command) argv.push_back(const_cast<char*>(word.c_str()));
  argv.push_back(nullptr);
  execvp(argv[0], argv.data());
  int error = errno;
  fmt::print(stderr, "omctl lab exec: cannot run {}: {}\n", command[0], std::strerror(error));
  return error == ENOENT ? 127 : 126;  // as a shell says it
}

// A node's namespaces, kept. Started by `up` with stdout as a pipe to it: "ready", or what went wrong, is said there.
int hold(const fs::path& dir, int id) {
  close_range(3, ~0U, 0);
  std::string name = id == kBridgeId ? "bridge" : "node" + std::to_string(id);
  auto say = [](const std::string& text) {
    if (write(1, text.data(), text.size()) < 0) _exit(1);
  };
  auto fail = [&](const char* what) {
    say(fmt::format("{}: {}: {}", name, what, std::strerror(errno)));
    return 1;
  };
  auto report = [&](const Error& error) {
    say(fmt::format("{}: {}", name, error.message));
    return 1;
  };
  const Lab lab = load(dir);
  int flags = id == kBridgeId ? CLONE_NEWNET : CLONE_NEWNET | CLONE_NEWNS | CLONE_NEWUTS;
  if (unshare(flags) != 0) return fail("cannot make namespaces");
  if (id != kBridgeId) {
    fs::path own = dir / name / "private";
    // What is mounted and unmounted on the machine is so here as well, as with `ip netns exec`: else the node would
    // keep file systems in use. Its own mounts stay inside.
    if (mount(nullptr, "/", nullptr, MS_REC | MS_SLAVE, nullptr) != 0) return fail("cannot keep its mounts inside");
    if (lab.private_tmp)
      if (const auto mounted = mount_private_tmp(lab.node(name).own_tmp(), dir); !mounted)
        return report(mounted.error());
    if (mount(own.c_str(), (dir / "private").c_str(), nullptr, MS_BIND, nullptr) != 0)
      return fail("cannot bind its private directory");
    if (sethostname(name.data(), name.size()) != 0) return fail("cannot set its host name");
    // systemd sets this on a machine, but a new network namespace has the kernel's 10. homed works with either.
    write_file_in_place("/proc/sys/net/unix/max_dgram_qlen", "512");
  }
  std::optional<DelaySwitch> delay_switch;
  if (id == kBridgeId && lab.delay_ms) {
    auto made = make_delay_switch(lab, *lab.delay_ms);
    if (!made) return report(made.error());
    delay_switch = std::move(*made);
  }
  if (chdir("/") != 0) return fail("cannot go to /");
  int null = open("/dev/null", O_RDWR);
  if (null < 0) return fail("cannot open /dev/null");
  say("ready");
  for (int fd : {0, 1, 2}) dup2(null, fd);
  close(null);
  if (delay_switch) delay_switch->run();
  for (;;) pause();
}

}  // namespace omig::lab
