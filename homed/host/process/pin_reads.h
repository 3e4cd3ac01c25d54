// SPDX-License-Identifier: Apache-2.0
// Fetches the pages of a paged file from the deputy of any guest that maps them.
#pragma once

#include "homed/host/process/guest.h"
#include "homed/host/store/paged_files.h"

namespace omig::host {

// It is called for each guest before the kernel gets pages that are not known to be of the file's mapped version.
using AfterPinRead = std::function<void(const std::shared_ptr<Guest>& guest, FileId file)>;

// Returns no bytes if none of these guests' deputies can read them.
PagedBytes read_from_pins(std::span<const std::shared_ptr<Guest>> guests, const PagedRead& request,
                          const AfterPinRead& after);

}  // namespace omig::host
