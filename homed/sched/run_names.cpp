// SPDX-License-Identifier: Apache-2.0
#include "homed/sched/run_names.h"

#include <fmt/format.h>

#include "homed/process/streams.h"

namespace omig {
namespace {

constexpr std::string_view kOnStream = " (on a stream)";

}  // namespace

// Each script is a program of its own, and so are the children of each.
std::string name_of_run(std::string executable, pid_t pid, const Process* process) {
  std::string name = std::move(executable);
  if (process != nullptr && !name.contains('/' + process->name)) name += ' ' + process->name;
  if (process != nullptr && process->is_fork) return name + " (fork)";
  if ((reads_from_stream(pid) && has_inherited_input(pid)) ||
      (process != nullptr && has_own_output_pipe(pid, process->parent_pid)))
    name += kOnStream;
  return name;
}

// The history is stored, and a command line may hold a secret. So only 16 bits of its hash are kept.
std::string name_of_variant(const std::string& name, std::string command) {
  command.resize(std::min(command.size(), command.find(' ', command.find('.', command.find(' ')))));
  std::erase_if(command, [](char c) { return c >= '0' && c <= '9'; });
  return fmt::format("#{:04x} {}", static_cast<u16>(std::hash<std::string>()(command)), name);
}

bool is_on_stream(const std::string& name) { return name.ends_with(kOnStream); }

// At home, the calls on a pipe look like those on a file. So only a visit shows that such runs seldom wait away.
cluster::StartWish wish_of(const cluster::Programs& programs, const std::string& name) {
  const cluster::Program* const known = programs.find(name);
  const cluster::StartWish wish = cluster::start_wish(known);
  const bool is_untried = wish == cluster::StartWish::at_once && is_on_stream(name) && !known->was_away;
  return is_untried ? cluster::StartWish::after_a_while : wish;
}

bool is_ever_placed_at_once(const cluster::Programs& programs, std::string name) {
  if (name.starts_with('#')) name.erase(0, name.find(' ') + 1);
  if (is_on_stream(name)) name.resize(name.size() - kOnStream.size());
  return wish_of(programs, name) == cluster::StartWish::at_once ||
         wish_of(programs, name.append(kOnStream)) == cluster::StartWish::at_once;
}

}  // namespace omig
