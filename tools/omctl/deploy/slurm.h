// SPDX-License-Identifier: Apache-2.0
// omctl slurm: a private cluster of the nodes of a Slurm allocation, for the duration of one command.
#pragma once

#include "lib/cli/command_line.h"

namespace omig::deploy {

int slurm_main(const cli::Words& words);

}  // namespace omig::deploy
