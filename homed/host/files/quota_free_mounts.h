// SPDX-License-Identifier: Apache-2.0
// The file systems at home that its administrator has declared free of quotas, because the kernel cannot show that.
// Any thread may use this class.
#pragma once

#include <sys/statfs.h>

#include <map>
#include <mutex>
#include <set>
#include <vector>

#include "homed/host/files/open_file.h"

namespace omig::host {

class QuotaFreeMounts {
 public:
  QuotaFreeMounts(std::vector<u64> devices, u32 user) : devices_(std::move(devices)), user_(user) {}

  // Returns true if the file is on one of them, and its free space has to be asked for again.
  bool needs_space(const OpenFile& file) const;
  void note_space(const OpenFile& file, const struct statfs& found);
  // Fills in the free space of a file on one of them, which the deputy leaves out.
  wire::Description complete(wire::Description description);

 private:
  // An fstatfs is a request to the server, so one answer serves several files. Each gets a share of what is left.
  struct Space {
    u64 capacity = 0, measured = 0, left = 0;
    std::chrono::steady_clock::time_point expires_at;

    bool holds() const { return left >= measured / 2 && std::chrono::steady_clock::now() < expires_at; }
  };

  bool covers(const struct stat& status, u64 flags) const;
  bool knows_space(u64 device) const { return measured_.contains(device) && spaces_.at(device).holds(); }

  const std::vector<u64> devices_;
  const u32 user_;
  // All guests of a host have one home, so they share what is known of its space.
  inline static std::mutex mutex_;  // No other lock is taken while it is held.
  inline static std::map<u64, Space> spaces_;
  // A new mount may have the device number of an old one, so each guest asks once itself.
  std::set<u64> measured_;
};

}  // namespace omig::host
