// SPDX-License-Identifier: Apache-2.0
#include "lib/base/cgroup.h"

#include <unistd.h>

#include <algorithm>

#include "lib/os/file.h"

namespace omig {

namespace {

bool has_word(const std::string& file, const std::string& word) {
  std::string words = " " + read_file(file) + " ";
  std::ranges::replace(words, '\n', ' ');
  return words.find(" " + word + " ") != std::string::npos;
}

// The kernel does give cpu and pids to the children of such a cgroup, but they can then hold no process ("domain
// invalid": cgroup-v2.rst, Threads). Only the root has no type.
bool has_internal_processes(const std::string& folder) {
  return access((folder + "/cgroup.type").c_str(), F_OK) == 0 && read_file(folder + "/cgroup.procs", 1).size() == 1;
}

}  // namespace

bool grants_to_children(const std::string& folder, const std::string& controller) {
  if (has_internal_processes(folder)) return false;
  const std::string control = folder + "/cgroup.subtree_control";
  if (has_word(control, controller)) return true;
  if (!has_word(folder + "/cgroup.controllers", controller)) return false;
  return write_file_in_place(control, "+" + controller);
}

}  // namespace omig
