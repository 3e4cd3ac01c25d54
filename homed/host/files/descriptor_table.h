// SPDX-License-Identifier: Apache-2.0
// The descriptors of one guest that the host reads for it. Before home does anything else with one of them, it is
// released: home gets its offset, and the host forgets it. Any thread may use this class.
#pragma once

#include <map>

#include "homed/host/files/open_file.h"

namespace omig::host {

class DescriptorTable {
 public:
  // This changes whenever all are released, after which a descriptor that was being opened may be shared too.
  u64 generation() const { return generation_; }
  bool has_room() const;
  void add(HomeFd fd, std::shared_ptr<OpenFile> file, u64 generation_at_open);
  std::shared_ptr<OpenFile> find(HomeFd fd) const;
  // A flag is known until its descriptor leaves the table.
  std::optional<bool> closes_on_exec(HomeFd fd) const;
  void note_closes_on_exec(HomeFd fd, std::optional<bool> closes);
  bool has_inode(const struct stat& status) const;
  // It is about to be closed, so its offset does not matter. Returns false if it is none of these.
  bool forget(HomeFd fd);

  // Without `home` these do nothing and return false, unless there is nothing to wait for.
  bool release(HomeFd fd, Deputy* home);
  bool release_all(Deputy* home);

 private:
  std::atomic<u64> generation_ = 0;
  mutable std::mutex mutex_;  // Protects the following fields.
  std::map<i32, std::shared_ptr<OpenFile>> files_;
  std::map<i32, std::optional<bool>> closes_on_exec_;
};

}  // namespace omig::host
