// SPDX-License-Identifier: Apache-2.0
#include "homed/host/fileserver/confinement.h"

#include <fcntl.h>

#include "homed/host/ptrace/trace.h"
#include "lib/os/proc.h"

namespace omig::host {

// The process may replace a descriptor at any time, so its file and its flags are both taken from a copy.
bool has_open_for_reading(pid_t pid, const NameAttributes& file) {
  const auto is_it = [&](int start, const std::string& path) {
    struct statx status{};
    return statx(start, path.c_str(), AT_EMPTY_PATH | AT_STATX_DONT_SYNC, STATX_INO, &status) == 0 &&
           status.stx_ino == file.status.stx_ino && device_of(status) == device_of(file.status);
  };
  return std::ranges::any_of(list_numbers(proc_file(pid, "fd")), [&](i32 number) {
    if (!is_it(AT_FDCWD, proc_file(pid, "fd/" + std::to_string(number)))) return false;
    const Fd copy = fd_of(pid, static_cast<u64>(number));
    const int access = fcntl(copy.get(), F_GETFL) & (O_ACCMODE | O_PATH);
    return (access == O_RDONLY || access == O_RDWR) && is_it(copy.get(), "");
  });
}

void withhold_listings(NameMessage* answer) {
  std::erase_if(*answer, [](const NameItem& item) { return item.kind == NameItem::Kind::listing; });
}

}  // namespace omig::host
