// SPDX-License-Identifier: Apache-2.0
// The file that a guest with one thread has just created. Its first write, a change of its times or mode, and its close
// can hardly fail, so they are posted on the deputy's own link, where no later call can overtake them. Any thread may
// use this class.
#pragma once

#include <atomic>
#include <mutex>

#include "homed/host/files/description.h"
#include "homed/host/net/deputy.h"

namespace omig::host {

class NewFile {
 public:
  struct Facts {
    Described description;
    bool is_own = false;  // It was created with O_EXCL, so the guest is its owner.
    bool is_written = false;
  };

  void note_created(HomeFd fd, const Described& description, bool is_own);
  // Returns nothing for any other descriptor, and once the description is too old to promise free space.
  std::optional<Facts> facts_of(HomeFd fd) const;
  void note_written();
  void forget(HomeFd fd);
  void forget();

  // `home` has been sent a checked call. It is unconfirmed until that deputy next answers.
  void note_posted(std::weak_ptr<Deputy> home);
  bool is_confirmed() const { return is_confirmed_; }
  // Waits for such an answer. The caller must be free to use that deputy's link.
  void confirm();
  // Returns true if the reply has confirmed anything.
  bool take_reply(const wire::Reply& reply);
  // Returns the errno of a checked call that has failed all the same, once, or 0. While the file is open only its own
  // descriptor gets it. Afterwards any does, because the loss must not go unnoticed.
  int take_error(HomeFd fd);

 private:
  using Clock = std::chrono::steady_clock;

  std::atomic<bool> is_confirmed_ = true;
  std::atomic<int> error_ = 0;

  mutable std::mutex mutex_;  // Protects the following fields.
  std::optional<HomeFd> fd_;
  Facts facts_;
  Clock::time_point created_at_;
  std::weak_ptr<Deputy> home_;
};

}  // namespace omig::host
