// SPDX-License-Identifier: Apache-2.0
// Writes of one guest to regular files and pipes that have returned before home has executed them. A worker sends them
// in order, with neighbours joined. Whatever else the guest has home do waits for them first. Any thread may use this
// class.
#pragma once

#include <condition_variable>
#include <deque>
#include <functional>
#include <map>
#include <mutex>

#include "homed/host/files/description.h"
#include "homed/host/files/pipe_credit.h"
#include "homed/host/net/deputy.h"
#include "homed/host/net/start_worker.h"
#include "lib/syscalls/marshal.h"

namespace omig::host {

class PostedWrites {
 public:
  static constexpr u64 kMostAtOnce = 256 << 10;

  enum class Readiness : u8 {
    at_home,  // The write must be executed at home before it returns.
    unknown,  // grant() must be given a description first.
    full,     // drain() makes room.
    ready,
  };

  // Has home do what must come before a write, and returns a lock under which the worker may use the deputy's link.
  using Prepare = std::function<std::unique_lock<std::mutex>()>;

  PostedWrites(StartWorker start, std::shared_ptr<News> news, Prepare prepare = {})
      : start_(std::move(start)), news_(std::move(news)), prepare_(std::move(prepare)) {}

  // The first write to a descriptor is never posted, so that it fails if writing is not possible at all. Both here
  // and in grant(), `news_count` is from before home was asked.
  void note_written(HomeFd fd, u64 news_count);
  // `inode` gets the device and inode of a file that is ready.
  Readiness readiness(HomeFd fd, u64 bytes, struct stat* inode) const;
  void grant(HomeFd fd, const Described& file, u64 news_count);
  // `home` is the deputy of the thread that writes. Returns false if the write must be executed at home after all.
  bool post(const std::shared_ptr<Deputy>& home, HomeFd fd, std::span<const u8> bytes);

  bool is_drained() const { return done_ == posted_; }
  // Waits until home has executed all that has been posted so far.
  void drain();
  // Returns true if the size and times of this file may be changing.
  bool is_writing_to(u64 device, u64 inode) const;
  // Returns the errno of a posted write that has failed, once, or 0.
  int take_error(HomeFd fd);
  // The descriptor may come to stand for something else, or get other flags.
  void forget(HomeFd fd);
  void forget_all();

 private:
  struct Target {
    bool is_refused = false;
    u64 credit = 0;
    u64 device = 0, inode = 0;
    std::optional<PipeCredit> pipe;  // A pipe has this in place of `credit`.
  };
  struct Write {
    std::shared_ptr<Deputy> home;
    HomeFd fd;
    syscalls::Bytes bytes;
    bool is_for_pipe = false;  // Then `bytes` are pieces (lib/wire/pipes.h).
    u64 number = 0;            // The last of the posts that it holds has this number.
  };

  bool covers(const Target& target, u64 bytes) const;
  void send_all();

  const StartWorker start_;
  const std::shared_ptr<News> news_;
  const Prepare prepare_;
  std::atomic<u64> posted_ = 0, done_ = 0;  // They change with the mutex held.

  mutable std::mutex mutex_;  // Protects the following fields.
  std::condition_variable changed_;
  std::map<i32, Target> targets_;
  std::map<i32, int> errors_;
  std::deque<Write> queue_;
  u64 queued_bytes_ = 0;
  u64 awaited_ = 0;  // Somebody waits for the post with this number.
  bool is_sending_ = false;
};

}  // namespace omig::host
