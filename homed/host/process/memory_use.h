// SPDX-License-Identifier: Apache-2.0
// A guest's page faults and peak memory over all its visits. Like CPU time, they go into the ledger at home when a
// visit ends (lib/image/usage.h). Any thread may use this class.
#pragma once

#include <sys/resource.h>

#include <mutex>
#include <string_view>

#include "homed/host/net/deputy.h"
#include "lib/image/extras.h"

namespace omig::host {

class Guest;

class MemoryMeter {
 public:
  explicit MemoryMeter(const Guest& guest) : guest_(guest) {}

  // A guest that was forked here needs no start.
  void start(const image::Extras& extras);
  // The tracer has collected the process, so its files in /proc are gone.
  void on_exit(const rusage& used);

  // Returns what it has used on all nodes but home.
  image::MemoryUse elsewhere();
  // The same less the faults that this kernel has counted. The differences wrap around.
  image::MemoryUse offset();
  image::MemoryUse unrecorded();
  // The same, for a caller that puts it into the ledger.
  image::MemoryUse take_unrecorded();

 private:
  void update();
  void count(const image::MemoryUse& here);

  const Guest& guest_;
  std::mutex mutex_;  // Protects the following fields.
  image::MemoryUse elsewhere_, unrecorded_;
  image::MemoryUse counted_;  // This kernel's figures were these when the two above were last brought up to date.
  bool has_exited_ = false;
};

void add_memory(rusage* usage, const image::MemoryUse& use);

// Makes home's kernel note the peak that the guest has had away, so that it is in VmHWM there and in what any parent
// gets from wait4. Home is about to have `coming_bytes` of the guest's memory.
void raise_peak_at_home(Guest& guest, Deputy& home, u64 coming_bytes);

}  // namespace omig::host
