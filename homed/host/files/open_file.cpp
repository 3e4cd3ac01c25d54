// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/open_file.h"

#include <sys/syscall.h>

#include "homed/host/files/content_store.h"
#include "homed/host/net/counters.h"

namespace omig::host {

OpenFile::OpenFile(HomeFd fd, const Described& description, std::shared_ptr<News> news, u64 news_count,
                   std::string store)
    : fd(fd), description(description), news_(std::move(news)), store_(std::move(store)), news_count_(news_count) {}

bool OpenFile::is_current() const {
  constexpr std::chrono::milliseconds kTrustedFor{10};  // A change that nobody has told of shows after this.
  return news_count_ == news_->count() && News::Clock::now() - checked_at_ < kTrustedFor;
}

bool OpenFile::has_bytes(u64 at, u64 bytes) {
  const u64 end = std::min(at + bytes, size());
  if (at >= end) return true;
  if (!std::exchange(has_looked_in_store_, true) && description.is_settled()) {
    if (Fd stored = open_stored_content(store_, description)) content_ = std::make_shared<const Fd>(std::move(stored));
    ++(content_ ? host_counters.cache_hits : host_counters.cache_misses);
  }
  return content_ || (at >= window_start_ && end <= window_start_ + window_.size());
}

bool OpenFile::can_read(u64 at, u64 bytes) { return is_current() && has_bytes(at, bytes); }

// The file is described after it has been read, so the bytes are of that version.
bool OpenFile::ask_home(Deputy& home, u64 at, std::span<u8> bytes) {
  const u64 news_before = news_->count();
  Described now;
  const long got =
      home.call(SYS_pread64, {fd, Argument::out_up_to(bytes), bytes.size(), at, 0, Argument::describe(&now)});
  const bool is_same = got == std::ssize(bytes) && now.is_same_version(description);
  // The bytes of a file that is not settled may have changed unseen, and tell of other changes.
  const bool is_news = !is_same || (!bytes.empty() && !description.is_settled());
  if (is_news) news_->note();
  news_count_ = news_before + (is_news ? 1 : 0);
  checked_at_ = is_same ? News::Clock::now() : News::Clock::time_point();
  return is_same;
}

// The window grows while all of it is used, and shrinks where it is thrown away early.
bool OpenFile::fill_window(Deputy& home, u64 at, u64 bytes) {
  constexpr u64 kFirstWindow = 64 << 10;
  const bool is_sequential = at >= window_start_ && at <= window_start_ + window_.size();
  const u64 ahead = !is_sequential ? 0 : window_.empty() ? kFirstWindow : std::min(2 * window_used_, kMostAtOnce);
  window_start_ = at;
  window_used_ = 0;
  window_.resize(std::min(std::max(bytes, ahead), size() - std::min(at, size())));
  if (ask_home(home, at, window_)) return true;
  window_.clear();
  return false;
}

void OpenFile::store(Deputy& home) {
  Fd stored = store_content(store_, description, [&](u64 at) {
    fill_window(home, at, kMostAtOnce);
    return std::span<const u8>(window_);
  });
  if (stored) content_ = std::make_shared<const Fd>(std::move(stored));
}

bool OpenFile::fetch(Deputy& home, u64 at, u64 bytes) {
  if (!description.is_settled()) return fill_window(home, at, bytes);
  if (has_bytes(at, bytes)) return is_current() || ask_home(home, 0, {});
  if (size() <= NameContent::kMostSmall) store(home);
  return content_ ? true : fill_window(home, at, bytes);
}

std::optional<std::span<const u8>> OpenFile::read(u64 at, u64 bytes) {
  const u64 count = std::min(bytes, size() - std::min(at, size()));
  if (count == 0) return std::span<const u8>();
  if (content_) {
    window_start_ = at;
    window_.resize(count);
    if (pread(content_->get(), window_.data(), count, static_cast<off_t>(at)) != std::ssize(window_))
      return std::nullopt;
  }
  window_used_ += count;
  bytes_read_ += count;
  return std::span<const u8>(window_).subspan(at - window_start_, count);
}

std::shared_ptr<const Fd> OpenFile::stored_content(Deputy& home) {
  if (!description.is_settled() || size() == 0 || size() > NameContent::kMostBytes) return nullptr;
  has_bytes(0, size());
  if (!content_)
    store(home);
  else if (!is_current() && !ask_home(home, 0, {}))
    return nullptr;
  return content_;
}

}  // namespace omig::host
