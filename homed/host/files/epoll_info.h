// SPDX-License-Identifier: Apache-2.0
// Reads what /proc/PID/fdinfo says about an epoll descriptor.
#pragma once

#include <algorithm>
#include <optional>

#include "lib/base/types.h"
#include "lib/os/proc.h"

namespace omig::host {

// Returns the data with which an eventfd is reported, if it is level-triggered and only for input. Timers, signalfds,
// inotify and other epoll descriptors have the same inode. They may become ready by what the guest does without home,
// so none of them may be in the list.
inline std::optional<u64> data_of_sole_eventfd(std::string_view info, HomeFd eventfd) {
  constexpr std::string_view kLevelTriggeredInput = "19";  // The kernel adds EPOLLERR and EPOLLHUP to EPOLLIN.
  struct Target {
    std::string_view number, events, data, inode, device;
  };
  std::vector<Target> targets;
  for (const std::string_view line : split_at(info, '\n')) {
    if (!line.starts_with("tfd:")) continue;
    std::vector<std::string_view> words = split_at(line, ' ');
    std::erase(words, "");
    if (words.size() != 9) return std::nullopt;
    targets.push_back({words[1], words[3], words[5], words[7], words[8]});
  }
  const std::string number = std::to_string(eventfd.value);
  const auto found = std::ranges::find(targets, number, &Target::number);
  if (found == targets.end() || found->events != kLevelTriggeredInput) return std::nullopt;
  const auto is_alike = [&](const Target& each) {
    return each.number == number || (each.inode == found->inode && each.device == found->device);
  };
  return std::ranges::count_if(targets, is_alike) == 1 ? std::optional(leading_integer<u64>(found->data, 16))
                                                       : std::nullopt;
}

}  // namespace omig::host
