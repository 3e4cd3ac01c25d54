// SPDX-License-Identifier: Apache-2.0
// `ls -l`, `cp -a` and `sed -i` ask each file for its extended attributes, and most files have none. A description says
// so, and IN_ATTRIB ends it when that changes.
#pragma once

#include <sys/stat.h>
#include <sys/xattr.h>

#include <array>
#include <cerrno>
#include <map>
#include <string>

#include "lib/base/types.h"

namespace omig::host {

inline constexpr std::array kCommonXattrs{"security.selinux", "security.capability", "system.posix_acl_access",
                                          "system.posix_acl_default"};

class XattrAbsence {
 public:
  // The file is known to have none at all.
  bool is_list_empty() const { return (bits_ & kEmptyList) != 0; }
  // Asking for the attribute with this index in kCommonXattrs fails with ENODATA.
  bool lacks(size_t index) const { return (bits_ >> index & 1) != 0; }

 private:
  friend class XattrProbe;
  static constexpr u8 kEmptyList = 1 << kCommonXattrs.size();

  u8 bits_ = 0;
};

// An attribute that a mount does not support gives another error, which is found out once for each mount. So this
// object must be replaced when the mounts change. A symbolic link supports fewer attributes than its mount.
class XattrProbe {
 public:
  XattrAbsence absence_of(const std::string& path, const struct statx& status) {
    if (llistxattr(path.c_str(), nullptr, 0) != 0) return {};
    const std::pair kind{status.stx_mnt_id, S_ISLNK(status.stx_mode)};
    if (const auto known = of_mounts_.find(kind); known != of_mounts_.end()) return known->second;
    XattrAbsence found;
    found.bits_ = XattrAbsence::kEmptyList;
    bool holds_for_mount = status.stx_mnt_id != 0;
    for (size_t i = 0; i < kCommonXattrs.size(); ++i) {
      const int error = lgetxattr(path.c_str(), kCommonXattrs.at(i), nullptr, 0) < 0 ? errno : 0;
      if (error == ENODATA) found.bits_ |= 1 << i;
      // Any other result means that this file has just been changed or removed.
      holds_for_mount &= error == ENODATA || error == EOPNOTSUPP;
    }
    if (holds_for_mount) of_mounts_[kind] = found;
    return found;
  }

 private:
  std::map<std::pair<u64, bool>, XattrAbsence> of_mounts_;  // The key is the mount, and whether it is about links.
};

}  // namespace omig::host
