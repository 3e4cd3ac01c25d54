// SPDX-License-Identifier: Apache-2.0
#include "homed/host/sandbox/privileges.h"

#include <fmt/format.h>
#include <grp.h>
#include <sys/resource.h>
#include <unistd.h>

#include <csignal>
#include <cstring>
#include <filesystem>

#include "lib/os/error_text.h"
#include "lib/os/nobody.h"

namespace omig::host {
namespace {

constexpr uid_t kFirstHostUid = 1'900'000'000;  // A host adds its pid, so no two have the same.

// Earlier hosts of this user have made what is in it. Their filter lets them make no links, and none is followed.
void give_store_to(uid_t id) {
  std::error_code ignored;
  for (std::filesystem::recursive_directory_iterator at(".", ignored), end; at != end; at.increment(ignored))
    if (lchown(at->path().c_str(), id, id) != 0) break;
}

bool become(uid_t id) {
  if (setresgid(id, id, id) != 0) return false;
  if (chown(".", id, id) == 0) give_store_to(id);  // Without the store it only has to fetch and hash files again.
  return setresuid(id, id, id) == 0;
}

}  // namespace

uid_t uid_of_host() { return kFirstHostUid + static_cast<uid_t>(getpid()); }

Expected<> drop_root_into(const std::string& store) {
  if (chdir(store.c_str()) != 0)
    return failure(ErrorCode::not_now, fmt::format("cannot enter {}: {}", store, error_text()));
  for (const auto resource : {RLIMIT_NOFILE, RLIMIT_FSIZE, RLIMIT_CPU}) {
    rlimit limit{};
    getrlimit(resource, &limit);
    limit.rlim_cur = limit.rlim_max;
    setrlimit(resource, &limit);
  }
  std::signal(SIGXFSZ, SIG_IGN);  // A copy that is too large must not end the host, and with it all its guests.
  if (geteuid() != 0) return {};
  const rlimit ordinary{20, 20};  // A guest that is reniced at home may go back to nice 0 and no further.
  setrlimit(RLIMIT_NICE, &ordinary);
  // Where few uids are mapped, as in a container, all hosts are nobody.
  if (setgroups(0, nullptr) == 0 && (become(uid_of_host()) || (errno == EINVAL && become(kNobody)))) return {};
  return failure(ErrorCode::unfit, fmt::format("cannot drop root: {}", std::strerror(errno)));
}

}  // namespace omig::host
