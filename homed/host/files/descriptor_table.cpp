// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/descriptor_table.h"

#include <sys/syscall.h>

#include "homed/host/files/replaced_file.h"
#include "homed/host/net/counters.h"

namespace omig::host {
namespace {

using Sharing = OpenFile::Sharing;

wire::PostedCall duplication(u32 nr, u64 from, u64 to, bool closes_on_exec) {
  return {nr, {from, to, closes_on_exec ? u64{O_CLOEXEC} : 0}};
}

}  // namespace

DescriptorTable::LocalCall::LocalCall(DescriptorTable& table, bool spares_reads) : table_(table) {
  const std::lock_guard lock(table.mutex_);
  table.empty_channel(false);
  if (!spares_reads || table.is_wholly_delegated_) table.end_delegation();
  ++table.local_calls_;
}

DescriptorTable::Locked DescriptorTable::find(HomeFd fd) {
  Locked found = lock(nullptr);
  if (const auto at = descriptors_.find(fd.value); at != descriptors_.end()) {
    found.file = at->second.file;
  } else if (!is_followed(fd.value) && descriptors_.size() < kMostDescriptors) {
    found.file = descriptors_[fd.value].file = std::make_shared<OpenFile>();
    found->numbers = {fd.value};
  }
  return found;
}

// Another thread may have had a file delegated since this call began, and may have closed it.
DescriptorTable::Descriptor* DescriptorTable::known(HomeFd fd) {
  end_delegation();
  const auto found = descriptors_.find(fd.value);
  return found != descriptors_.end() && found->second.file->type != OpenFile::Type::unknown ? &found->second : nullptr;
}

std::optional<HomeFd> DescriptorTable::lowest_free(i32 at_least) const {
  for (auto at = descriptors_.lower_bound(at_least);
       at != descriptors_.end() && at->first == at_least && at_least < known_below_; ++at)
    ++at_least;
  return at_least >= 0 && at_least < known_below_ ? std::optional(HomeFd{at_least}) : std::nullopt;
}

bool DescriptorTable::await_prompt_changes(bool may_block) {
  constexpr std::chrono::milliseconds kLongestWait{50};  // Signals and freezes wait meanwhile.
  std::unique_lock lock(mutex_);
  const auto is_decided = [&] { return prompt_changes_ == 0 || changes_at_home_ != prompt_changes_; };
  if (may_block && !is_decided()) note_wait(WaitReason::deputy);
  if (may_block) changed_.wait_for(lock, kLongestWait, is_decided);
  return may_block || is_decided();
}

std::optional<HomeFd> DescriptorTable::free_number() const {
  const std::lock_guard lock(mutex_);
  return lowest_free(0);
}

bool DescriptorTable::is_free(HomeFd fd) const {
  const std::lock_guard lock(mutex_);
  return is_followed(fd.value) && changes_at_home_ == 0 && !descriptors_.contains(fd.value);
}

bool DescriptorTable::is_only_descriptor(HomeFd fd) {
  const Locked file = find(fd);
  const auto is_same = [&](const auto& each) { return each.second.file->status.st_ino == file->status.st_ino; };
  return file && file->sharing == Sharing::none && known_below_ > 0 &&
         std::ranges::count_if(descriptors_, is_same) == 1;
}

size_t DescriptorTable::count_of(u64 inode) const {
  const std::lock_guard lock(mutex_);
  return std::ranges::count(descriptors_, inode, [](const auto& each) { return each.second.file->status.st_ino; });
}

// Where a close may block, so may a description.
std::map<i32, DescriptorTable::FilePtr> DescriptorTable::in_use_beside(const FilePtr& file,
                                                                       bool with_standard_descriptors) {
  constexpr i32 kHighest = 256;
  constexpr size_t kMostFiles = 64;
  const std::lock_guard lock(mutex_);
  std::map<i32, FilePtr> others;
  for (const auto& [number, descriptor] : descriptors_) {
    if (number > kHighest || others.size() == kMostFiles) break;
    OpenFile& other = *descriptor.file;
    if (descriptor.file == file || number != std::ranges::min(other.numbers)) continue;
    const bool is_in_use = other.renewals_left > 0 && other.closes_at_once;
    if (is_in_use) --other.renewals_left;
    if (!other.deferred && (is_in_use || (with_standard_descriptors && number <= STDERR_FILENO)))
      others[number] = descriptor.file;
  }
  return others;
}

void DescriptorTable::put(i32 number, Descriptor descriptor) {
  descriptor.file->numbers.push_back(number);
  remove(number);
  descriptors_[number] = std::move(descriptor);
  if (delegation_ && may_be_full()) delegation_->revoke_directories();
}

void DescriptorTable::remove(i32 number) {
  ++version_;
  if (channel_file_ && std::ranges::count(channel_file_->numbers, number) != 0) empty_channel(true);
  if (delegated_ && std::ranges::count(delegated_->numbers, number) != 0) end_delegation();
  const auto removed = descriptors_.extract(number);
  if (!removed) return;
  const FilePtr& file = removed.mapped().file;
  if (!file->may_be_in_tree()) last_event_at_ = next_tick();
  if (file->type == OpenFile::Type::pipe &&
      (file->flags & O_ACCMODE) != O_WRONLY)  // A writer here may lose its reader.
    for (const auto& [other, descriptor] : descriptors_)
      if (descriptor.file->type == OpenFile::Type::pipe) descriptor.file->credit = 0;
  file->numbers.erase(std::ranges::find(file->numbers, number));
  if (!file->numbers.empty()) return;
  if (file->may_free_space()) ++space_changes_;
  unpublished_.erase(file);
  file->mapped.reset();
  file->windows.clear();
  file->offset.reset();
  file->credit = 0;
}

// Home may get another number for a posted open or duplicate first, and closing that would end the locks on the file.
bool DescriptorTable::may_be_locked(const OpenFile& file) const {
  return has_locks_ && (file.type == OpenFile::Type::file || file.type == OpenFile::Type::directory) &&
         std::ranges::any_of(descriptors_, [&](const auto& each) {
           const OpenFile& other = *each.second.file;
           return other.type == OpenFile::Type::unknown || other.status.st_ino == file.status.st_ino;
         });
}

std::optional<HomeFd> DescriptorTable::open(const FilePtr& file, bool closes_on_exec) {
  const std::lock_guard lock(mutex_);
  end_delegation();
  const std::optional<HomeFd> fd = lowest_free(0);
  if (!fd || changes_at_home_ != 0 || may_be_locked(*file)) return std::nullopt;
  put(fd->value, {file, closes_on_exec});
  if (unpublished_.empty()) opened_at_ = std::chrono::steady_clock::now();
  hold_back(file);
  return fd;
}

std::optional<HomeFd> DescriptorTable::duplicate(HomeFd from, i32 at_least, bool closes_on_exec) {
  const std::lock_guard lock(mutex_);
  const Descriptor* const source = known(from);
  const std::optional<HomeFd> to = lowest_free(at_least);
  if (source == nullptr || !to || changes_at_home_ != 0 || may_be_locked(*source->file)) return std::nullopt;
  if (!source->file->is_only_here())
    outbox_.post(duplication(wire::kPostDuplicate, from.value, to->value, closes_on_exec));
  put(to->value, {source->file, closes_on_exec});
  return to;
}

bool DescriptorTable::duplicate_to(HomeFd from, HomeFd to, bool closes_on_exec) {
  const std::lock_guard lock(mutex_);
  const Descriptor* const source = known(from);
  const Descriptor* const target = known(to);
  if (source == nullptr || from == to || to.value >= known_below_ || changes_at_home_ != 0 ||
      (target != nullptr ? !target->file->can_post_close()
                         : lowest_free(to.value) != to || may_be_locked(*source->file)))
    return false;
  empty_channel(true);
  publish_held_back(true);
  outbox_.post(duplication(target != nullptr ? SYS_dup3 : wire::kPostDuplicate, from.value, to.value, closes_on_exec));
  put(to.value, {source->file, closes_on_exec});
  return true;
}

bool DescriptorTable::close(HomeFd fd) {
  const std::lock_guard lock(mutex_);
  const Descriptor* const closed = known(fd);
  if (closed == nullptr || !closed->file->can_post_close()) return false;
  const FilePtr file = closed->file;
  if (file == channel_file_) empty_channel(true);
  // Others can notice the end of a pipe, of a lock or of a writer, and must then find all that came before.
  const bool is_pipe = file->type == OpenFile::Type::pipe;
  const auto starts_here = [&](const FilePtr& each) { return each->deferred && each->deferred->origin.start == fd; };
  if (is_pipe || has_locks_ || file->sharing != Sharing::none || !file->is_read_only() ||
      std::ranges::any_of(unpublished_, starts_here))
    publish_held_back(is_pipe);
  if (!file->is_only_here()) outbox_.post({SYS_close, {static_cast<u64>(fd.value)}});
  if (is_pipe) outbox_.flush(false);
  remove(fd.value);
  return true;
}

std::optional<bool> DescriptorTable::closes_on_exec(HomeFd fd) const {
  const std::lock_guard lock(mutex_);
  const auto found = descriptors_.find(fd.value);
  return found != descriptors_.end() ? found->second.closes_on_exec : std::nullopt;
}

bool DescriptorTable::set_closes_on_exec(HomeFd fd, std::optional<bool> closes) {
  const std::lock_guard lock(mutex_);
  ++version_;
  Descriptor* const descriptor = known(fd);
  if (descriptor == nullptr) return false;
  if (!closes) publish(descriptor->file);
  if (std::exchange(descriptor->closes_on_exec, closes) != closes && closes && !descriptor->file->is_only_here())
    outbox_.post({SYS_fcntl, {static_cast<u64>(fd.value), F_SETFD, *closes ? u64{FD_CLOEXEC} : 0}});
  return true;
}

void DescriptorTable::publish_within(std::chrono::milliseconds delay) {
  outbox_.call_when_due(this, [this] { publish_overdue(); }, delay);
}

void DescriptorTable::hold_back(const FilePtr& file) {
  if (unpublished_.insert(file).second) publish_within(file->delay_of_offset());
}

void DescriptorTable::set_offset(const Locked& file, u64 offset) {
  if (std::exchange(file->offset, offset) == offset || file->numbers.empty()) return;
  ++file->uses;
  file->is_offset_ahead = true;
  hold_back(file.file);
}

bool DescriptorTable::hold_wakeup(const Locked& eventfd) {
  if (eventfd->numbers.empty() || std::exchange(eventfd->wakeup->is_held, true)) return false;
  eventfd->wakeup->held_at = Wakeup::Clock::now();
  unpublished_.insert(eventfd.file);
  publish_within(Outbox::kSoon);
  eventfd->wakeup->changed.notify_all();
  return true;
}

void DescriptorTable::set_nonblocking(const Locked& file, bool is_nonblocking) {
  file->flags = (file->flags & ~O_NONBLOCK) | (is_nonblocking ? O_NONBLOCK : 0);
  if (!file->is_only_here()) outbox_.post({SYS_fcntl, {static_cast<u64>(file->numbers.front()), F_SETFL, file->flags}});
  file->updated_at = next_tick();
}

void DescriptorTable::publish(const FilePtr& file) {
  if (unpublished_.erase(file) == 0) return;
  const u64 first = file->numbers.front();
  const auto closes = [&](i32 number) { return descriptors_.at(number).closes_on_exec == true; };
  if (file->is_only_here()) {
    std::erase_if(unconfirmed_, [&](const FilePtr& other) {
      if (is_confirmed({{}, other})) other->deferred.reset();
      return !other->deferred;
    });
    OpenFile::Deferred& open = *file->deferred;
    const u64 flags = file->flags | (closes(first) ? O_CLOEXEC : 0);
    open.failure = LateError::of("");
    const u64 device = wire::packed_device(major(file->status.st_dev), minor(file->status.st_dev));
    const auto start = static_cast<u64>(open.origin.start.value);
    open.batch = outbox_.post({wire::kPostReopen, {first, flags, file->status.st_ino, open.generation, device, start}},
                              Argument::text(file->path + '\0' + open.origin.path).input, open.failure);
    unconfirmed_.push_back(file);
    for (const i32 number : std::span(file->numbers).subspan(1))
      outbox_.post(duplication(wire::kPostDuplicate, first, number, closes(number)));
  }
  if (file->wakeup && std::exchange(file->wakeup->is_held, false)) {
    outbox_.post({SYS_write, {first}}, bytes_of(u64{1}), {}, {});
    last_event_at_ = next_tick();
    file->wakeup->note_failure(Wakeup::Clock::now() - file->wakeup->held_at);
  }
  if (std::exchange(file->is_offset_ahead, false))
    outbox_.post({file->call_for_offset(), {first, *file->offset, SEEK_SET}}, {}, {}, file->delay_of_offset());
}

void DescriptorTable::publish_held_back(bool with_wakeups) {
  if (is_wholly_delegated_) end_delegation();
  if (has_delegated_shared_offset()) set_offset({{}, delegated_}, delegation_->use().offset);
  for (auto next = unpublished_.begin(); next != unpublished_.end();)
    if (const FilePtr file = *next++; with_wakeups || !file->has_private_wakeup()) publish(file);
}

void DescriptorTable::publish_all() {
  const std::lock_guard lock(mutex_);
  empty_channel(false);
  end_delegation();
  publish_held_back(true);
}

// The longer an open waits, the likelier it is that its name is given to another file meanwhile.
void DescriptorTable::publish_overdue() {
  constexpr u32 kMostIdleTurns = 2;
  const std::lock_guard lock(mutex_);
  empty_channel(++channel_idle_turns_ > kMostIdleTurns);
  if (does_delegation_expire_) end_delegation();
  if (delegation_) delegation_->revoke_names();
  // The open for which this was due has been closed, and home need not hear of the present one yet.
  const auto left =
      std::chrono::floor<std::chrono::milliseconds>(opened_at_ + Outbox::kSoon - std::chrono::steady_clock::now());
  if (left.count() > 0 && !unpublished_.empty()) return publish_within(left);
  publish_held_back();
  if (!unpublished_.empty()) publish_within(Outbox::kSoon);
  if (channel_file_) publish_within(channel_delay_);
}

// A file on a server can be delegated although it is open for writing.
void DescriptorTable::post_change(const Locked& file, wire::PostedCall call, std::span<const u8> bytes) {
  if (delegated_ && delegated_->status.st_ino == file->status.st_ino) end_delegation();
  const bool may_raise_event = file->type != OpenFile::Type::file || !file->is_local;
  publish_held_back(may_raise_event);
  if (file->numbers.empty()) return;  // Another thread has closed it by a direct call.
  call.args[0] = file->numbers.front();
  if (!file->late)
    file->late = LateError::of(file->path.empty() ? "descriptor " + std::to_string(call.args[0]) : file->path);
  file->last_batch = outbox_.post(call, bytes, file->late, file->delay_of_write(bytes.size()));
  file->has_posted_changes = true;
  ++file->uses, ++space_changes_;
  changes_.note(file->status.st_ino);
  if (may_raise_event) last_event_at_ = next_tick();
}

void DescriptorTable::post_write(const Locked& file, wire::PostedCall call, std::span<const u8> bytes) {
  const u64 changed_before = changes_.last_of(file->status.st_ino);
  if (call.nr == SYS_write && file->is_written_sequentially())
    call.args[1] = std::to_underlying(wire::WriteMode::sequential);
  post_change(file, call, bytes);
  file->note_write(call, bytes, changed_before);
  if (file->type == OpenFile::Type::file) take_space(page_up(bytes.size()));
}

// The reserve behind all credit covers what has not been charged yet. A posted write counts twice against its own file,
// which only has that ask sooner.
void DescriptorTable::take_space(u64 bytes) {
  constexpr u64 kChargedTogether = 1 << 20;
  if ((uncharged_bytes_ += bytes) < kChargedTogether) return;
  for (const auto& [number, descriptor] : descriptors_)
    if (OpenFile& file = *descriptor.file; file.type == OpenFile::Type::file && number == file.numbers.front())
      file.spend_credit(uncharged_bytes_);
  uncharged_bytes_ = 0;
}

bool DescriptorTable::may_have_channel(const OpenFile& file) const {
  return file.type == OpenFile::Type::file && file.credit > 2 * u64{WriteChannel::kMostBytes} && file.late &&
         file.late->error == 0 && outbox_.backlog() == 0;
}

bool DescriptorTable::is_channel_due(const Locked& file) const {
  return !channel_file_ && file->small_writes.is_channel_due() && may_have_channel(*file.file);
}

Fd DescriptorTable::open_channel(const Locked& file, HomeFd fd) {
  if (!is_channel_due(file) || std::ranges::count(file->numbers, fd.value) == 0) return {};
  file->small_writes.note_channel();
  Fd guests_end = channel_.open();
  if (guests_end) channel_file_ = file.file;
  channel_idle_turns_ = 0;
  channel_delay_ = Outbox::kSoon;
  publish_within(Outbox::kSoon);
  return guests_end;
}

void DescriptorTable::empty_channel(bool closes) {
  if (!channel_file_) return;
  closes = closes || !may_have_channel(*channel_file_);
  if (const syscalls::Bytes bytes = channel_.take(closes); !bytes.empty()) {
    post_write({{}, channel_file_}, {SYS_write}, bytes);
    channel_file_->small_writes = {};
    channel_delay_ = channel_file_->delay_of_write(bytes.size());
    channel_idle_turns_ = 0;
  }
  if (closes) channel_file_.reset();
}

void DescriptorTable::collect_writes() {
  const std::lock_guard lock(mutex_);
  empty_channel(false);
}

std::shared_ptr<Delegation> DescriptorTable::delegation() const {
  const std::lock_guard lock(mutex_);
  return delegation_;
}

void DescriptorTable::set_delegation(std::shared_ptr<Delegation> delegation) {
  const std::lock_guard lock(mutex_);
  end_delegation();
  if (delegation_) delegation_->revoke_names();
  delegation_ = std::move(delegation);
}

// Nobody can notice the close of a file that home has not heard of. Its open is due soon, which ends the delegation.
// A guest that may seek never runs out of bytes, so its grant has to expire too.
bool DescriptorTable::delegate(const Locked& file, Delegation::Grant grant) {
  end_delegation();
  grant.is_whole &= file->is_only_here() && file->numbers.size() == 1 && !has_locks_;
  grant.may_seek |= grant.is_whole;
  if (!delegation_ || !file->has_offset(grant.knowledge) || file->calls_at_home != 0 || local_calls_ > 1 ||
      std::ranges::count(file->numbers, grant.fd.value) == 0 || has_posting_writer(file->status.st_ino) ||
      !delegation_->grant(grant, *file->offset))
    return false;
  if (!grant.pieces.empty()) file->delegated_up_to = grant.pieces_at;
  for (const std::string_view piece : grant.pieces) file->delegated_up_to += piece.size();
  delegated_ = file.file;
  is_wholly_delegated_ = grant.is_whole;
  does_delegation_expire_ = has_delegated_shared_offset() || (grant.may_seek && !grant.is_whole);
  if (does_delegation_expire_) publish_within(Outbox::kSoon);
  return true;
}

void DescriptorTable::delegate_name(std::string_view path, const struct stat& status, u64 knowledge) {
  const std::lock_guard lock(mutex_);
  if (delegation_ && delegation_->grant_name(path, status, knowledge)) publish_within(Outbox::kSoon);
}

void DescriptorTable::delegate_directories(std::span<const Delegation::Directory* const> directories, u64 knowledge) {
  const std::lock_guard lock(mutex_);
  if (delegation_ && !may_be_full() && delegation_->grant_directories(directories, knowledge))
    publish_within(Outbox::kSoon);
}

bool DescriptorTable::has_delegated_shared_offset() const { return delegated_ && delegated_->sharing != Sharing::none; }

void DescriptorTable::end_delegation() {
  const FilePtr file = std::exchange(delegated_, nullptr);
  if (!file) return;
  is_wholly_delegated_ = does_delegation_expire_ = false;
  const Delegation::Use use = delegation_->take_back();
  if (use.is_closed) return remove(file->numbers.front());
  if (use.is_used) set_offset({{}, file}, use.offset);
}

void DescriptorTable::take_back() {
  const std::lock_guard lock(mutex_);
  end_delegation();
}

bool DescriptorTable::is_changed_since(const Locked& file, const Observation& seen) const {
  return changes_.last_of(file->status.st_ino) > seen.asked_at;
}

bool DescriptorTable::has_posted_to(u64 inode) const {
  const std::lock_guard lock(mutex_);
  return has_posting_writer(inode);
}

// A descriptor leaves the table when its close is sent, and only the reply to that is news.
bool DescriptorTable::has_posting_writer(u64 inode) const {
  const auto is_writer = [&](const auto& each) {
    return each.second.file->status.st_ino == inode && each.second.file->has_posted_changes;
  };
  return changes_.last_of(inode) != 0 &&
         (closing_inodes_.contains(inode) || std::ranges::any_of(descriptors_, is_writer));
}

void DescriptorTable::post_use(const Locked& file, const wire::PostedCall& call) {
  end_delegation();
  publish(file.file);
  if (file->deferred && call.nr == SYS_mmap) file->deferred->mmaps.push_back(call);
  outbox_.post(call);
}

bool DescriptorTable::is_confirmed(const Locked& file) const {
  const std::optional<OpenFile::Deferred>& open = file->deferred;
  return !open || (file->numbers.empty() && open->mmaps.empty()) ||
         (open->batch != 0 && outbox_.is_done(open->batch) && open->failure->error == 0);
}

// Its descriptor stands for an empty memfd by now. Another thread may close that at any time, and the number may then
// be another file's, so the bytes take the same way as a close.
bool DescriptorTable::post_copy(const FilePtr& file, const OpenFile::Deferred& open) {
  for (u64 at = 0; at < open.size; at += kBlockBytes, outbox_.await(outbox_.backlog())) {
    const Block block = block_of(open, at);
    const std::lock_guard lock(mutex_);
    if (file->numbers.empty()) return false;
    if (block)
      outbox_.post({SYS_pwrite64, {static_cast<u64>(file->numbers.front()), 0, 0, at}},
                   Argument::text(*block).input.first(block->size()));
  }
  std::unique_lock lock(mutex_);
  if (file->numbers.empty()) return false;
  const u64 batch = complete_copy(outbox_, *file);
  lock.unlock();
  outbox_.await(batch);
  return true;
}

void DescriptorTable::confirm(Deputy& home) {
  std::unique_lock lock(mutex_);
  empty_channel(true);
  publish_held_back();
  for (const FilePtr& file : std::vector(unconfirmed_)) {
    if (is_confirmed({{}, file})) continue;
    const OpenFile::Deferred open = *file->deferred;
    lock.unlock();
    outbox_.await(open.batch);
    if (open.failure->error != 0) {
      HomeCall call(*this);  // The copy for mappings takes a number for a moment.
      call.changes_numbers();
      on_stale_open_(std::exchange(this->lock(file)->path, ""));
      if (open.failure->error == ESTALE && !post_copy(file, open) && !open.mmaps.empty()) map_copy(home, open);
      call.is_entered();
    }
    lock.lock();
    file->deferred.reset();
  }
}

void DescriptorTable::share_all() {
  const std::lock_guard lock(mutex_);
  ++shares_;
  end_delegation();
  for (const auto& [number, descriptor] : descriptors_) {
    publish(descriptor.file);
    descriptor.file->sharing = Sharing::active;
    descriptor.file->offset.reset();
  }
}

void DescriptorTable::revoke_credit() {
  const std::lock_guard lock(mutex_);
  empty_channel(true);
  for (const auto& [number, descriptor] : descriptors_) {
    descriptor.file->credit = 0;
    descriptor.file->updated_at = next_tick();
  }
}

void DescriptorTable::note_limit(u32 limit) {
  const std::lock_guard lock(mutex_);
  known_below_ = std::min<i64>(known_below_, limit);
  if (delegation_ && may_be_full()) delegation_->revoke_directories();
}

void DescriptorTable::note_locks() {
  const std::lock_guard lock(mutex_);
  end_delegation();
  has_locks_ = true;
}

u64 DescriptorTable::version() const {
  const std::lock_guard lock(mutex_);
  return changes_at_home_ == 0 ? version_ + shares_ : 0;
}

bool DescriptorTable::is_complete() const {
  const std::lock_guard lock(mutex_);
  return known_below_ > 0;
}

bool DescriptorTable::may_hide_lock() const {
  const std::lock_guard lock(mutex_);
  return has_locks_ && std::ranges::any_of(descriptors_, [](const auto& each) {
           return each.second.file->type == OpenFile::Type::unknown;
         });
}

void DescriptorTable::adopt(u64 version, const Membership& membership, const NameMessage& items) {
  const std::lock_guard lock(mutex_);
  end_delegation();
  if (version != version_ + shares_ || items.size() > kMostDescriptors) return;
  known_below_ = std::clamp<i32>(membership.known_below, 0, kMostDescriptors);
  unreported_ = membership.unreported;
  if (membership.has_locks != 0) has_locks_ = true;
  std::set<i32> open;
  for (const NameItem& item : items) {
    const auto found = item.kind == NameItem::Kind::descriptor ? item.as<HomeDescriptor>() : std::nullopt;
    if (!found || found->number < 0) continue;
    const auto before = descriptors_.find(found->number);
    FilePtr file = before != descriptors_.end() ? before->second.file : std::make_shared<OpenFile>();
    if (open.contains(found->first_number)) {
      const FilePtr& first = descriptors_.at(found->first_number).file;
      if (first != file && file->calls_at_home != 0) first->sharing = Sharing::active;
      file->status = first->status;
      file = first;
    } else if (file->sharing != Sharing::none) {
      file->take_report(*found, item.path);
      if (found->is_sole_user != 0 && !has_sent_descriptors_) file->sharing = Sharing::idle;
    }
    put(found->number, {file, (found->flags & O_CLOEXEC) != 0});
    open.insert(found->number);
  }
  for (auto next = descriptors_.begin(); next != descriptors_.end() && next->first < known_below_;)
    if (const i32 number = (next++)->first; !open.contains(number)) remove(number);
}

void DescriptorTable::inherit(u64 version, DescriptorTable& parent) {
  const std::lock_guard lock(parent.mutex_);
  parent.empty_channel(true);  // The child has its socket too.
  has_sent_descriptors_ = parent.has_sent_descriptors_.load();
  if (version != parent.version_ + parent.shares_) return;
  known_below_ = parent.known_below_;
  unreported_ = parent.unreported_;
  changes_ = parent.changes_;
  std::map<FilePtr, FilePtr> copies;
  for (const auto& [number, descriptor] : parent.descriptors_) {
    FilePtr& copy = copies[descriptor.file];
    if (!copy) copy = std::make_shared<OpenFile>(OpenFile{FileFacts(*descriptor.file)});
    put(number, {copy, descriptor.closes_on_exec});
  }
}

}  // namespace omig::host
