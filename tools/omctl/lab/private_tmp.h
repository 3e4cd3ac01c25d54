// SPDX-License-Identifier: Apache-2.0
// `lab up --private-tmp`: each node sees DIR/nodeN/tmp as /tmp.
#pragma once

#include <filesystem>

#include "lib/base/error.h"

namespace omig::lab {

// Mounts `own_tmp` on /tmp in the caller's mount namespace. No node can work without the lab's directory and omig's
// binaries, so the entries of the machine's /tmp that contain them stay visible.
Expected<> mount_private_tmp(const std::filesystem::path& own_tmp, const std::filesystem::path& lab_dir);

// Undoes that if the caller sees `own_tmp` as /tmp. The mount points in it cannot be removed from inside otherwise.
void unmount_private_tmp(const std::filesystem::path& own_tmp);

}  // namespace omig::lab
