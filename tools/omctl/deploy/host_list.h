// SPDX-License-Identifier: Apache-2.0
// Lists of hosts as people write them for pdsh, Slurm and MPI.
#pragma once

#include <string>
#include <vector>

#include "lib/base/error.h"

namespace omig::deploy {

// Expands words like `pc1,pc2` and `pc[01-20,25]`, and adds the hosts of the file unless its name is empty. The result
// keeps their order and has no text twice. Words or a file that name no host are an error.
Expected<std::vector<std::string>> read_hosts(const std::vector<std::string>& words, const std::string& file);

}  // namespace omig::deploy
