// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/revalidation.h"

#include <sys/syscall.h>

#include <cstring>

#include "homed/host/memory/page_digests.h"

namespace omig::host::cached {
namespace {

PageDigests& window_digests() {
  thread_local PageDigests digests;
  return digests;
}

}  // namespace

DeputyCall describing_call(HomeFd fd, wire::Description* description) {
  return {SYS_fcntl, {fd, F_GETFL, 0, 0, 0, Argument::describe(description)}};
}

// The question itself may have read the file, and so have moved its access time.
bool Revalidation::Status::is_unchanged() const {
  auto before = std::bit_cast<struct stat>(description.status);
  before.st_atim = again.st_atim;
  return !may_be_regular || !S_ISREG(before.st_mode) || std::memcmp(&before, &again, sizeof again) == 0;
}

bool Revalidation::Windows::is_unchanged(const ReadWindow& window) const {
  if (window.length % ReadWindow::kBlockBytes != 0) return false;
  const std::span<const u64> offsets = std::span(compared.offsets).first(compared.blocks);
  for (u64 at = window.start; window.covers(at); at += ReadWindow::kBlockBytes) {
    const auto offset = std::ranges::find(offsets, at);
    const std::string_view block = window.part(at, ReadWindow::kBlockBytes);
    if (offset == offsets.end() || found.at(offset - offsets.begin()) !=
                                       window_digests().of({reinterpret_cast<const u8*>(block.data()), block.size()}))
      return false;
  }
  return true;
}

Revalidation::Revalidation(Request& request, u64 most_hashed_bytes)
    : request_(request),
      hashable_bytes_(request.guest().deputy.can(wire::kAbleToDigestFiles) ? most_hashed_bytes : 0) {}

// Returns false if the number is another file's, or is about to be.
bool Revalidation::lock_number(HomeFd fd, const FilePtr& file) {
  const auto number = static_cast<u32>(fd.value);
  return numbers_.emplace_back(request_.guest().cache.number_locks.acquire({number, number}, false)) &&
         table_of(request_).find(fd).file == file;
}

// A window is in use if it was read last, or if the guest has come back to it.
void Revalidation::add_windows(HomeFd fd, const FilePtr& file) {
  wire::FileDigestRequest compared{.fd = static_cast<u32>(fd.value)};
  const auto locked = table_of(request_).lock(file);
  for (const ReadWindow& window : file->windows) {
    if ((!window.is_reused && &window != &file->windows.front()) || window.length % ReadWindow::kBlockBytes != 0 ||
        window.length > hashable_bytes_ ||
        compared.blocks + window.length / ReadWindow::kBlockBytes > ReadWindow::kMostBlocks)
      continue;
    hashable_bytes_ -= window.length;
    for (u64 at = window.start; window.covers(at); at += ReadWindow::kBlockBytes)
      compared.offsets[compared.blocks++] = at;
  }
  if (compared.blocks == 0) return;
  std::ranges::copy(window_digests().key(), compared.key);
  windows_.push_back({file, compared});
}

// A file on a server would cost that a request for each of its blocks.
void Revalidation::add(HomeFd fd, const FilePtr& file) {
  if (!lock_number(fd, file)) return;
  auto locked = table_of(request_).lock(file);
  statuses_.push_back({fd, file, file->type == FileType::file || file->type == FileType::unknown});
  if (!file->is_local) return;
  locked.lock.unlock();
  add_windows(fd, file);
}

std::vector<DeputyCall> Revalidation::calls_before() {
  std::vector<DeputyCall> calls;
  for (Status& each : statuses_)
    if (each.may_be_regular) calls.push_back(describing_call(each.fd, &each.description));
  return calls;
}

// A pipe is described last, because the answer may tell that its reader is gone.
void Revalidation::append_calls_behind(std::vector<DeputyCall>* calls) {
  for (Status& each : statuses_)
    calls->push_back(each.may_be_regular
                         ? DeputyCall{SYS_fstat, {each.fd, Argument::out(writable_bytes_of(&each.again))}}
                         : describing_call(each.fd, &each.description));
  for (Windows& each : windows_)
    calls->push_back({wire::kDigestFileCall,
                      {Argument::in(bytes_of(each.compared)), Argument::out(writable_bytes_of(&each.found)),
                       Argument::room(ReadWindow::kBlockBytes)}});
}

void Revalidation::finish(const Observation& seen) const {
  DescriptorTable& table = table_of(request_);
  for (const Status& each : statuses_) {
    const auto file = table.find(each.fd);
    if (file.file == each.file &&
        file->update(request_.guest().cache.quota_free.complete(each.description), seen.asked_at) &&
        each.is_unchanged())
      file->note_described(seen);
  }
  for (const Windows& each : windows_) {
    const auto file = table.find(home_fd(each.compared.fd));
    if (file.file != each.file) continue;
    for (ReadWindow& window : file->windows)
      if (each.is_unchanged(window)) window.seen = seen;
  }
}

}  // namespace omig::host::cached
