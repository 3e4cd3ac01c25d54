// SPDX-License-Identifier: Apache-2.0
// The directories in which one guest keeps looking for names, as a compiler does for its headers. Their names
// are delegated to it (docs/internals/delegation.md). Any thread may use this class.
#pragma once

#include "homed/host/files/descriptor_table.h"
#include "homed/host/files/name_client.h"

namespace omig::host {

class SearchPath {
 public:
  SearchPath(NameClient& names, DescriptorTable& descriptors) : names_(names), descriptors_(descriptors) {}

  // The tree lacks a name in this path. The guest had that `knowledge` before the lookup. This does not block.
  void note_absence(const std::string& path, const Walk& walk, u64 knowledge);
  // The same for a path that realpath has found to be canonical.
  void note_real_path(const std::string& path, u64 knowledge);

 private:
  struct Version {
    u64 knowledge = 0, invalidations = 0;

    bool operator==(const Version&) const = default;
  };
  struct Directory {
    std::string prefix;
    bool wants_entries = false;
    std::optional<Version> version;          // The rest holds while neither the guest nor the tree has had news.
    std::shared_ptr<const Listing> listing;  // The filter is made of this.
    Delegation::Directory delegated;
  };

  void note(const std::string& prefix, bool wants_entries, u64 knowledge);
  bool renew(Directory& directory);

  NameClient& names_;
  DescriptorTable& descriptors_;
  std::mutex mutex_;  // Protects the following fields.
  std::vector<Directory> directories_;
  std::set<std::string> searched_once_;
};

}  // namespace omig::host
