// SPDX-License-Identifier: Apache-2.0
// The file server's part that tells a host where it can read a shared file without home (docs/internals/mfs.md). Any
// thread may call this function.
#pragma once

#include "homed/host/fileserver/name_protocol.h"

namespace omig::host {

// The question has the host's "node", and as keys of "servers" those to which the guest is connected. The answer has a
// "reason", or else a "server" and the "proof" and "fingerprint" with which the item's path is opened there. For a new
// server it also has the "ticket" and "endpoint" that the homed of `state_dir` has got for this process' user.
NameItem locate_source(const NameItem& question, const NameAttributes& attributes, const std::string& path_in_mfs,
                       const std::string& state_dir);

}  // namespace omig::host
