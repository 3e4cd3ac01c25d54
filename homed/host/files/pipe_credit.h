// SPDX-License-Identifier: Apache-2.0
// Decides which writes to one pipe may be posted. After news the reader may be known to be gone, so only a writer that
// goes on without hearing anything gets credit. One that takes turns with its reader is never asked to wait for it.
#pragma once

#include "homed/host/files/news.h"
#include "lib/wire/pipes.h"

namespace omig::host {

class PipeCredit {
 public:
  // A write has been executed at home, or the pipe has been described. Its reply is the news with this count.
  void note_reply(u64 news_count, u64 room = 0) {
    news_count_ = news_count;
    left_ = room;
    granted_at_ = used_at_ = News::Clock::now();
    if (to_skip_ > 0) --to_skip_;
  }
  // A pipe that is short of room has a slow reader, and asking again at once would only cost time.
  void back_off() {
    constexpr u32 kSkipped = 16;
    left_ = 0;
    to_skip_ = kSkipped;
  }

  // Returns false if the write should be executed at home without asking for room.
  bool is_worth_asking(u64 news_count, u64 bytes) const {
    return news_count == news_count_ && to_skip_ == 0 && bytes <= wire::kMostPieceBytes &&
           News::Clock::now() - used_at_ < kLife;
  }
  bool covers(u64 news_count, u64 bytes) const {
    return news_count == news_count_ && bytes <= left_ && News::Clock::now() - granted_at_ < kLife;
  }
  void spend(u64 bytes) {
    left_ -= bytes;
    used_at_ = News::Clock::now();
  }

 private:
  static constexpr std::chrono::milliseconds kLife{10};  // A reader's end that nobody tells of shows after this.

  u64 news_count_ = 0;
  u64 left_ = 0;
  u32 to_skip_ = 0;
  News::Clock::time_point granted_at_, used_at_;
};

}  // namespace omig::host
