// SPDX-License-Identifier: Apache-2.0
// The descriptors and open file descriptions of one process, as home has them once the outbox is empty. Opens and
// offsets are *published* there only when somebody could notice them, so home never hears of most. Any thread may use
// this class. Nobody waits or touches the guest's memory while it is locked.
#pragma once

#include <condition_variable>

#include "homed/host/files/open_file.h"
#include "homed/host/files/posted_changes.h"
#include "homed/host/files/write_channel.h"
#include "homed/host/net/deputy.h"

namespace omig::host {

class DescriptorTable {
 public:
  using FilePtr = std::shared_ptr<OpenFile>;
  struct Locked {
    std::unique_lock<std::mutex> lock;
    FilePtr file;

    explicit operator bool() const { return file != nullptr; }
    OpenFile* operator->() const { return file.get(); }
  };

  // A call that home executes, from before it is sent until its effects are entered here.
  class HomeCall {
   public:
    explicit HomeCall(DescriptorTable& table) : table_(table) {}
    HomeCall(const HomeCall&) = delete;
    HomeCall& operator=(const HomeCall&) = delete;
    ~HomeCall();

    void moves_offset(HomeFd fd);
    // No number is given out here meanwhile. Unless is_entered() is called, the free ones are unknown afterwards.
    // A `prompt` call is one that does not block.
    void changes_numbers(bool prompt = false);
    // It duplicates or closes a descriptor. Home may execute two such calls in either order.
    void reuses_numbers();
    void closes(i32 first, i32 last);
    void marks(i32 first, i32 last);  // They may get FD_CLOEXEC.
    void has_opened(HomeFd fd, const FilePtr& file, std::optional<bool> closes_on_exec = {});
    void has_duplicated(HomeFd fd, const FilePtr& source);
    void is_entered() { is_entered_ = true; }

   private:
    DescriptorTable& table_;
    std::vector<FilePtr> files_;
    std::vector<u64> written_inodes_;
    std::optional<u64> shares_before_;
    std::optional<u64> alone_at_;  // No other call has crossed it while the table's count of reuses is this.
    bool is_entered_ = false, is_prompt_ = false;
  };

  // A call that the host tries to answer. It finds the table up to date with the guest's direct calls, and no other
  // thread has a file delegated meanwhile. With `spares_reads`, a grant that is not whole goes on.
  class LocalCall {
   public:
    LocalCall(DescriptorTable& table, bool spares_reads);
    LocalCall(const LocalCall&) = delete;
    LocalCall& operator=(const LocalCall&) = delete;
    ~LocalCall() { --table_.local_calls_; }

   private:
    DescriptorTable& table_;
  };

  // It is told the path of each open that home has not been able to repeat.
  using OnStaleOpen = std::function<void(const std::string&)>;

  explicit DescriptorTable(
      Outbox& outbox, OnStaleOpen on_stale_open = [](const std::string&) {})
      : outbox_(outbox), on_stale_open_(std::move(on_stale_open)) {}

  bool has_local_calls() const { return local_calls_ != 0; }
  // Counts the posted changes and the closes, either of which may take or free space at home.
  u64 space_changes() const { return space_changes_; }

  // A number that may be open has a file of unknown type.
  Locked find(HomeFd fd);
  Locked lock(FilePtr file) { return {std::unique_lock(mutex_), std::move(file)}; }
  std::optional<HomeFd> free_number() const;
  bool is_free(HomeFd fd) const;
  // Returns true if the process has opened it here, has given it to nobody, and has no other for that file.
  bool is_only_descriptor(HomeFd fd);
  size_t count_of(u64 inode) const;
  // Returns true if the process has created this local file, and still has that descriptor for writing.
  bool is_being_created(const Locked& file) const {
    return std::ranges::any_of(descriptors_, [&](const auto& each) {
      const OpenFile& other = *each.second.file;
      return other.is_created && other.is_local && other.is_writable() && other.status.st_ino == file->status.st_ino &&
             other.status.st_dev == file->status.st_dev;
    });
  }
  // Returns true if no descriptor is missing from the table, and all pass this test. The lock is held.
  bool are_all(const auto& test) const {
    return known_below_ > 0 && changes_at_home_ == 0 &&
           std::ranges::all_of(descriptors_, [&](const auto& each) { return test(*each.second.file); });
  }
  // FUSE and NFS keep a removed file under a hidden name, whose end at the last close raises no event. So the closes
  // of what is open on a server go home from now on, and are news.
  void note_removal() {
    const std::lock_guard lock(mutex_);
    for (const auto& [number, descriptor] : descriptors_)
      if (OpenFile& file = *descriptor.file; file.type == OpenFile::Type::file && !file.is_local && !file.setting)
        file.closes_at_once = false;
  }
  // Threads that open files by turns would keep each other going home, so they wait until the numbers can be given out
  // here again. It returns false if it would have to block.
  bool await_prompt_changes(bool may_block);
  // Returns the other files whose observations are in use, each under one number, and counts a renewal for them.
  std::map<i32, FilePtr> in_use_beside(const FilePtr& file, bool with_standard_descriptors);

  // These are the system calls. They return false or nothing if home has to execute them.
  std::optional<HomeFd> open(const FilePtr& file, bool closes_on_exec);
  std::optional<HomeFd> duplicate(HomeFd from, i32 at_least, bool closes_on_exec);
  bool duplicate_to(HomeFd from, HomeFd to, bool closes_on_exec);
  bool close(HomeFd fd);
  std::optional<bool> closes_on_exec(HomeFd fd) const;
  // Without a value the flag is only forgotten.
  bool set_closes_on_exec(HomeFd fd, std::optional<bool> closes);

  void set_offset(const Locked& file, u64 offset);
  void set_nonblocking(const Locked& file, bool is_nonblocking);
  // Posts a call that changes the file. Its first argument is filled in.
  void post_change(const Locked& file, wire::PostedCall call, std::span<const u8> bytes = {});
  // The same for a write, which uses up credit and may move the offset.
  void post_write(const Locked& file, wire::PostedCall call, std::span<const u8> bytes);
  // So much has been written or allocated, which leaves less room for all files of the process. The lock is held.
  void take_space(u64 bytes);
  // One file at a time has a write channel, because the order between two would be lost.
  bool is_channel_due(const Locked& file) const;
  // Returns the guest's end, or none if no channel is due.
  Fd open_channel(const Locked& file, HomeFd fd);
  // Posts what the guest has written into the channel.
  void collect_writes();
  // This is null while the guest has no delegation area.
  std::shared_ptr<Delegation> delegation() const;
  void set_delegation(std::shared_ptr<Delegation> delegation);
  // The file's offset, and whether it is open, are then out of date until take_back(). Returns false if it is too late.
  bool delegate(const Locked& file, Delegation::Grant grant);
  void delegate_name(std::string_view path, const struct stat& status, u64 knowledge);
  void delegate_directories(std::span<const Delegation::Directory* const> directories, u64 knowledge);
  void take_back();
  // Posts a call that needs home's descriptor, but does not change the file.
  void post_use(const Locked& file, const wire::PostedCall& call);
  bool is_changed_since(const Locked& file, const Observation& seen) const;
  // Returns true if changes have been posted through a descriptor of that inode which may still be open.
  bool has_posted_to(u64 inode) const;
  // Holds back a write of 1 to an eventfd. Returns false if home has to execute it.
  bool hold_wakeup(const Locked& eventfd);
  // Returns true if a call that was posted since may have made a descriptor ready. The lock is held.
  bool may_have_raised_event(const Observation& seen) const { return last_event_at_ > seen.asked_at; }
  void publish_all();
  // Returns true if home has this descriptor for the very file that the guest has opened.
  bool is_confirmed(const Locked& file) const;
  // Waits until that holds for all. Where a name has been given to another file meanwhile, home gets a copy.
  void confirm(Deputy& home);

  // Another process may get any of the descriptors.
  void share_all();
  // Nobody can see a descriptor that is still in a socket, so none counts as the process' own again.
  void note_sending() { has_sent_descriptors_ = true; }
  void revoke_credit();
  void note_limit(u32 limit);
  // Closing any descriptor of a file ends the process' record locks on it, so home must hear of each from now on.
  void note_locks();
  bool has_locks() const { return has_locks_; }

  // This changes with the numbers. It is 0 while home may be changing them.
  u64 version() const;
  bool is_complete() const;
  // Returns true if a descriptor of an unknown file sends all opens home.
  bool may_hide_lock() const;
  // These do nothing unless the table, or the parent's, still has that version.
  void adopt(u64 version, const Membership& membership, const NameMessage& items);
  void inherit(u64 version, DescriptorTable& parent);

 private:
  static constexpr size_t kMostDescriptors = 16'384;

  struct Descriptor {
    FilePtr file;
    std::optional<bool> closes_on_exec;
  };

  Descriptor* known(HomeFd fd);
  bool is_followed(i32 number) const {
    return number < known_below_ || (known_below_ > 0 && !unreported_.may_include(number));
  }
  std::optional<HomeFd> lowest_free(i32 at_least) const;
  // An open fails with EMFILE before it looks at its path, so the library must not answer any then.
  bool may_be_full() const { return std::ssize(descriptors_) >= known_below_; }
  void put(i32 number, Descriptor descriptor);
  void remove(i32 number);
  void hold_back(const FilePtr& file);
  void publish(const FilePtr& file);
  // A private wake-up has to go only before a call that may raise an event, because epoll shows their order.
  void publish_held_back(bool with_wakeups = false);
  bool may_be_locked(const OpenFile& file) const;
  // Returns false if the file has been closed. The lock is not held.
  bool post_copy(const FilePtr& file, const OpenFile::Deferred& open);
  void publish_within(std::chrono::milliseconds delay);
  void publish_overdue();
  bool may_have_channel(const OpenFile& file) const;
  void empty_channel(bool closes);
  bool has_posting_writer(u64 inode) const;
  bool has_delegated_shared_offset() const;
  void end_delegation();

  Outbox& outbox_;
  const OnStaleOpen on_stale_open_;
  std::atomic<u32> local_calls_ = 0;
  std::atomic<u64> space_changes_ = 0;
  std::atomic<bool> has_sent_descriptors_ = false;
  std::atomic<bool> has_locks_ = false;  // It changes with the mutex held.
  mutable std::mutex mutex_;             // Protects the following fields, and all open files.
  std::map<i32, Descriptor> descriptors_;
  i32 known_below_ = 0;           // A number below this that is not in the table is free, and can be given out.
  UnreportedNumbers unreported_;  // A higher one outside these is free too, unless known_below_ is 0.
  u32 changes_at_home_ = 0, prompt_changes_ = 0, reuses_at_home_ = 0;
  u64 reuses_ = 0;
  std::condition_variable changed_;
  u64 version_ = 1, shares_ = 0;
  u64 uncharged_bytes_ = 0;
  std::set<FilePtr> unpublished_;
  std::vector<FilePtr> unconfirmed_;
  std::shared_ptr<Delegation> delegation_;
  FilePtr delegated_;
  bool is_wholly_delegated_ = false, does_delegation_expire_ = false;
  std::chrono::steady_clock::time_point opened_at_;  // Nothing that is held back is older than this.
  WriteChannel channel_;
  FilePtr channel_file_;
  u32 channel_idle_turns_ = 0;
  std::chrono::milliseconds channel_delay_{};  // The next writes are expected to be like the last.
  PostedChanges changes_;
  u64 last_event_at_ = 0;              // This is a tick.
  std::multiset<u64> closing_inodes_;  // Changes to these were posted through a descriptor whose close is at home.
};

}  // namespace omig::host
