// SPDX-License-Identifier: Apache-2.0
// A file or directory that a guest has opened for reading, and whose open file description nobody else has. The host
// keeps its offset and answers reads. Whoever uses one holds its mutex.
#pragma once

#include <mutex>

#include "homed/host/files/description.h"
#include "homed/host/files/name_tree.h"
#include "homed/host/files/news.h"
#include "homed/host/net/deputy.h"
#include "lib/syscalls/marshal.h"

namespace omig::host {

class OpenFile {
 public:
  static constexpr u64 kMostAtOnce = 1 << 20;

  // `description` was true when `news` had counted to `news_count`.
  OpenFile(HomeFd fd, const Described& description, std::shared_ptr<News> news, u64 news_count, std::string store);

  std::mutex mutex;
  HomeFd fd;  // Duplicates share this object, so whoever takes the mutex sets the number that it came by.
  const Described description;
  // These two are empty unless the name cache knew the file when it was opened. They do not change afterwards.
  NameRef name;
  std::string path;

  bool is_released = false;  // Home has its offset again.
  bool is_sought = false;    // Its bytes have been looked for on this node.
  bool is_paged = false;     // It has been mapped without the store, and threads must agree on that.
  u64 offset = 0;
  std::shared_ptr<const Listing> listing;  // A directory is read from this, from byte `listed` on.
  size_t listed = 0;

  bool is_directory() const { return S_ISDIR(description.stat().st_mode); }
  u64 size() const { return static_cast<u64>(description.stat().st_size); }

  u64 bytes_read() const { return bytes_read_; }
  // Returns true if the description may still be taken for true.
  bool is_current() const;
  // The description was true when the news had counted so far.
  void note_current(u64 news_count) {
    news_count_ = news_count;
    checked_at_ = News::Clock::now();
  }
  // Returns true if read() can answer without home.
  bool can_read(u64 at, u64 bytes);
  // Asks home for what can_read() lacks. Returns false if the file has changed, and is better read at home from now on.
  bool fetch(Deputy& home, u64 at, u64 bytes);
  // Returns nothing if the store cannot be read. The bytes are valid until the next call.
  std::optional<std::span<const u8>> read(u64 at, u64 bytes);
  // Returns this node's copy of the whole file, if it has one.
  std::shared_ptr<const Fd> content_at_hand() { return has_bytes(0, size()) ? content_ : nullptr; }
  void look_in_store_again() { has_looked_in_store_ = false; }
  // Returns this node's copy of the whole file, which is fetched if need be, or null if it cannot be stored.
  std::shared_ptr<const Fd> stored_content(Deputy& home);

 private:
  bool has_bytes(u64 at, u64 bytes);
  bool fill_window(Deputy& home, u64 at, u64 bytes);
  bool ask_home(Deputy& home, u64 at, std::span<u8> bytes);
  void store(Deputy& home);

  const std::shared_ptr<News> news_;
  const std::string store_;
  u64 news_count_;
  News::Clock::time_point checked_at_ = News::Clock::now();
  bool has_looked_in_store_ = false;
  std::shared_ptr<const Fd> content_;
  syscalls::Bytes window_;  // These were read ahead, or are the last that were read from content_.
  u64 window_start_ = 0;
  u64 window_used_ = 0;
  u64 bytes_read_ = 0;
};

}  // namespace omig::host
