// SPDX-License-Identifier: Apache-2.0
// Other clients of a shared file system change it without an event at home. So a guest uses such a name only if the
// file server has confirmed it since the guest's latest news. This class makes the batches in which one guest asks for
// that. The cache's lock protects it.
#pragma once

#include "homed/host/files/name_tree.h"

namespace omig::host {

class Confirmations {
 public:
  // Takes the shared nodes that a lookup has passed. Returns true if all have been confirmed since that tick.
  bool cover(const std::vector<NodePtr>& passed, u64 since);
  // Asks for those that have not, and for others that are likely to be used next.
  NameItem question(const std::vector<NodePtr>& passed, u64 since);

 private:
  size_t extra_names_ = 256;
  size_t uses_ = 0;  // So many lookups have been covered since the last question, without immediate repetitions.
  NameRef last_used_;
};

}  // namespace omig::host
