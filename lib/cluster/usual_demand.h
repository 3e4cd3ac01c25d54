// SPDX-License-Identifier: Apache-2.0
// The demand by which a run enters its program's history.
#pragma once

#include "lib/cluster/placement.h"

namespace omig::cluster {

class UsualDemand {
 public:
  // Returns the result so far. A run that has mostly computed counts by its mean, because it may wait at its very end,
  // as a compiler does for its linker. Any other counts by its latest state, because every program is busy at first.
  double sample(double demand) {
    mean_ += (demand - mean_) / ++samples_;
    return mean_ >= kMinDemand ? mean_ : demand;
  }

 private:
  double mean_ = 0, samples_ = 0;
};

}  // namespace omig::cluster
