// SPDX-License-Identifier: Apache-2.0
// Which guest may read or write which pages: each has one writer, or any number of readers, or is used at home. The
// directory may list pages that a guest no longer has, but never lacks one.
#pragma once

#include <sys/types.h>

#include <boost/icl/interval_set.hpp>
#include <map>
#include <optional>
#include <vector>

#include "lib/link/lending.h"

namespace omig::lending {

class Directory {
 public:
  // Positions are the same for all guests, wherever they have mapped the memory.
  using Positions = boost::icl::right_open_interval<u64>;

  // Returns the pages around this one that are used at home, if it is.
  std::optional<Positions> at_home(u64 position) const;
  // Returns those who must give up some of the pages before `pid` can have them so. Readers need not for a reader.
  std::vector<pid_t> in_the_way(pid_t pid, Mode mode, Positions pages) const;
  // Returns as much of `wanted` around this position as is not used at home, and with `only_free` as nobody is in the
  // way of. The position itself must be so.
  Positions around(pid_t pid, Mode mode, u64 position, Positions wanted, bool only_free) const;

  // Those who were in the way have given the pages up.
  void grant(pid_t pid, Mode mode, Positions pages);

 private:
  using Set = boost::icl::interval_set<u64, std::less, Positions>;
  struct Holdings {
    Set readable, writable;  // The former contains the latter.

    const Set& against(Mode mode) const { return mode == Mode::read ? writable : readable; }
  };

  std::map<pid_t, Holdings> holdings_;
  Set at_home_;
};

}  // namespace omig::lending
