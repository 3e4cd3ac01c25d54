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
    XattrAbsence found;
    if (llistxattr(path.c_str(), nullptr, 0) != 0) return found;
    found.bits_ = XattrAbsence::kEmptyList;
    if (status.stx_mnt_id == 0 || S_ISLNK(status.stx_mode)) return with_each_probed(path, found);
    const auto [known, is_new] = of_mounts_.try_emplace(status.stx_mnt_id);
    if (is_new) known->second = with_each_probed(path, found);
    return known->second;
  }

 private:
  static XattrAbsence with_each_probed(const std::string& path, XattrAbsence found) {
    for (size_t i = 0; i < kCommonXattrs.size(); ++i)
      if (lgetxattr(path.c_str(), kCommonXattrs.at(i), nullptr, 0) < 0 && errno == ENODATA) found.bits_ |= 1 << i;
    return found;
  }

  std::map<u64, XattrAbsence> of_mounts_;
};

}  // namespace omig::host
