// SPDX-License-Identifier: Apache-2.0
// The steps by which the file layer answers calls, and stays true through those that go home. What a call has to do
// with it is on its row (syscalls::Cached).
#pragma once

#include "homed/host/syscall/buffers.h"

namespace omig::host::cached {

using FilePtr = DescriptorTable::FilePtr;
using FileType = OpenFile::Type;
using Sharing = OpenFile::Sharing;

inline constexpr u64 kLargestOffset = 1ULL << 32;  // Some file systems refuse to go far beyond this.
inline constexpr u64 kMostReadOnLoop = 1 << 20;
inline constexpr u64 kMostPostedToPipe = 3 * kPageSize;  // Two such writes fit into its credit.

inline constexpr u32 kTcgets2 = 0x802c542a;  // glibc 2.42 asks this in isatty().

inline DescriptorTable& table_of(const Request& request) { return request.guest().cache.descriptors; }

inline bool still_holds(const Request& request, const DescriptorTable::Locked& file, const Observation& seen) {
  return request.guest().cache.news().holds(seen) && !table_of(request).is_changed_since(file, seen);
}

// Verdict::forward() means that the call takes its usual way.
Verdict before_call(Request& request);
// The call has been at home. Returns its result.
i64 after_call(Request& request, i64 result);
// Returns true if the call's result is a second descriptor for its first argument.
bool duplicates(const Request& request);

// name_calls.cpp
// Finds an open file in the tree.
Walk walk_to(Request& request, const FilePtr& file, Need need);
// Cleaners remove the files that nobody has read for days. So home makes a read of its own if the access time of this
// stable file is a day old, which is when the kernel renews it.
bool is_access_time_due(const Request& request, const Walk& walk);
void renew_access_time(Request& request, const FilePtr& file, const Walk& walk);
Verdict unless_found(const Walk& walk);
Verdict stat(Request& request);
Verdict stat_file_system(Request& request);
Verdict access(Request& request);
Verdict get_xattr(Request& request);
Verdict list_xattrs(Request& request);
Verdict read_link(Request& request);
Verdict get_cwd(Request& request);
Verdict change_cwd(Request& request);
Verdict open(Request& request);
void after_open(Request& request, HomeFd fd);
Verdict make_directory(Request& request);
Verdict connect(Request& request);
Verdict exec(Request& request);

// descriptor_calls.cpp
// Has the deputy execute these together, and takes their results as news unless `are_known` says otherwise. `seen`
// tells how long they hold.
std::vector<long> observe(Request& request, const std::vector<DeputyCall>& calls, Observation* seen,
                          const std::function<bool(std::span<const long>)>& are_known = {});
// Asks for an argument's status, offset and credit. With `is_shown` the guest learns of them. Returns nothing if it is
// not open.
std::optional<struct stat> describe(Request& request, const FilePtr& file, bool is_shown, size_t argument = 0);
Verdict control(Request& request);
Verdict duplicate(Request& request);
Verdict close(Request& request);

// poll_calls.cpp
Verdict poll_file(Request& request);

// probe_calls.cpp
Verdict repeat_probe(Request& request);
void after_probe(Request& request, i64 result);

// alarm_calls.cpp
Verdict alarm(Request& request);

// wakeup_calls.cpp
Verdict await_events(Request& request);
// Returns true for a `read` or `write` that belongs to one of the next two.
bool uses_wakeup(const Request& request, const DescriptorTable::Locked& file);
Verdict raise_wakeup(Request& request, DescriptorTable::Locked eventfd);
Verdict take_wakeup(Request& request, DescriptorTable::Locked eventfd);
void after_read_at_home(Request& request, i64 result);

// read_calls.cpp
Verdict read(Request& request);
Verdict seek(Request& request);
Verdict list(Request& request);
Verdict advise(Request& request);

// unwatched_reads.cpp
// Returns the range's bytes up to the file's end, or nothing if a round trip is needed and is not allowed or has
// failed.
std::optional<std::string> read_from_windows(Request& request, DescriptorTable::Locked file,
                                             const Contents::Range& range, bool may_fetch);
// Returns where the file ends, or nothing if that takes a worker or has failed.
std::optional<u64> find_end(Request& request, DescriptorTable::Locked& file);

// setting_calls.cpp
// The path is one that KernelSettings covers.
Walk look_up_setting(Request& request, const std::string& path);
Verdict read_setting(Request& request, DescriptorTable::Locked file, Transfer& transfer);

// write_calls.cpp
Verdict write(Request& request);
Verdict set_attribute(Request& request);

// copy_calls.cpp
Verdict copy(Request& request);
Verdict refuse_reflink(Request& request);

// constant_calls.cpp
Verdict constant(Request& request);
// Gives home's last answer for this key while that holds.
Verdict repeat_answer(Request& request, const AnswerKey& key);
void after_constant(Request& request, i64 result);
void set_name_at_home(Request& request, const std::string& name);
Verdict umask(Request& request);

}  // namespace omig::host::cached
