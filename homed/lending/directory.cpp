// SPDX-License-Identifier: Apache-2.0
#include "homed/lending/directory.h"

namespace omig::lending {

std::optional<Directory::Positions> Directory::at_home(u64 position) const {
  const auto found = at_home_.find(position);
  return found == at_home_.end() ? std::nullopt : std::optional(*found);
}

std::vector<pid_t> Directory::in_the_way(pid_t pid, Mode mode, Positions pages) const {
  std::vector<pid_t> holders;
  for (const auto& [holder, holdings] : holdings_)
    if ((holder != pid || mode == Mode::at_home) && intersects(holdings.against(mode), pages))
      holders.push_back(holder);
  return holders;
}

Directory::Positions Directory::around(pid_t pid, Mode mode, u64 position, Positions wanted, bool only_free) const {
  Set left(wanted);
  const auto leave_out = [&](const Set& set) {
    for (auto [at, end] = set.equal_range(wanted); at != end; ++at) left -= *at;
  };
  leave_out(at_home_);
  for (const auto& [holder, holdings] : holdings_)
    if (only_free && holder != pid) leave_out(holdings.against(mode));
  const auto found = left.find(position);
  return found == left.end() ? Positions() : *found;
}

void Directory::grant(pid_t pid, Mode mode, Positions pages) {
  for (const pid_t holder : in_the_way(pid, mode, pages)) {
    holdings_[holder].writable -= pages;
    if (mode != Mode::read) holdings_[holder].readable -= pages;
  }
  (mode == Mode::at_home ? at_home_ : holdings_[pid].readable) += pages;
  if (mode == Mode::write) holdings_[pid].writable += pages;
}

}  // namespace omig::lending
