// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/deploy/child.h"

#include <fmt/format.h>
#include <spawn.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cerrno>
#include <csignal>
#include <cstdint>

#include "lib/os/error_text.h"
#include "lib/os/file.h"

namespace omig::deploy {

Expected<pid_t> start_child(const Command& command, const Streams& streams, ProcessGroup group) {
  std::vector<char*> argv;
  for (const std::string& word : command) argv.push_back(const_cast<char*>(word.c_str()));
  argv.push_back(nullptr);
  posix_spawn_file_actions_t actions;
  posix_spawn_file_actions_init(&actions);
  int target = 0;
  for (const int fd : {streams.input, streams.output, streams.errors}) {
    if (fd >= 0) posix_spawn_file_actions_adddup2(&actions, fd, target);
    ++target;
  }
  posix_spawnattr_t attributes;
  posix_spawnattr_init(&attributes);
  sigset_t none;
  sigemptyset(&none);
  posix_spawnattr_setsigmask(&attributes, &none);
  posix_spawnattr_setflags(&attributes,
                           POSIX_SPAWN_SETSIGMASK | (group == ProcessGroup::its_own ? POSIX_SPAWN_SETPGROUP : 0));
  pid_t pid = 0;
  const int code = posix_spawnp(&pid, argv[0], &actions, &attributes, argv.data(), environ);
  posix_spawnattr_destroy(&attributes);
  posix_spawn_file_actions_destroy(&actions);
  if (code != 0) return failure(fmt::format("cannot run {}: {}", command[0], error_text(code)));
  return pid;
}

int wait_for_child(pid_t pid) {
  int status = 0;
  while (waitpid(pid, &status, 0) < 0)
    if (errno != EINTR) return 1;
  return WIFSIGNALED(status) ? 128 + WTERMSIG(status) : WEXITSTATUS(status);
}

Fd memory_file(const std::string& text) {
  Fd file(memfd_create("omctl", MFD_CLOEXEC));
  if (file && pwrite(file.get(), text.data(), text.size(), 0) != static_cast<ssize_t>(text.size())) file.reset();
  return file;
}

CapturedChild::CapturedChild(const Command& command, Fd input) {
  if (!input) input = memory_file();
  if (input && output_ && errors_)
    pid_ = start_child(command, {input.get(), output_.get(), errors_.get()});
  else
    pid_ = failure(fmt::format("cannot run {}: {}", command[0], error_text()));
}

CapturedChild::Result CapturedChild::finish() {
  if (!pid_) return {127, "", pid_.error().message};
  const int status = wait_for_child(*pid_);
  const auto contents = [](const Fd& file) {
    lseek(file.get(), 0, SEEK_SET);
    return read_to_end(file.get(), SIZE_MAX).value_or("");
  };
  return {status, contents(output_), contents(errors_)};
}

std::string CapturedChild::Result::complaint() const {
  const std::string line = last_line(errors);
  return line.empty() ? fmt::format("it ended with status {} and gave no reason", status) : line;
}

std::string last_line(const std::string& text) {
  const std::string trimmed = text.substr(0, text.find_last_not_of("\r\n") + 1);
  return trimmed.substr(trimmed.rfind('\n') + 1);
}

}  // namespace omig::deploy
