// SPDX-License-Identifier: Apache-2.0
#include "preload/access_log.h"

#include "preload/delegated_calls.h"

namespace omig {
namespace {

using direct::AccessLog;

// Interpreters look at the same directories again and again. A race on `recent` costs at most a repeated record.
constexpr u32 kRecentPaths = 512;
[[gnu::section(".lbss")]] struct {
  volatile u32 recent[kRecentPaths];  // NOLINT(modernize-avoid-c-arrays): There is no C++ library here.
  AccessLog log;
} accesses;

// Most programs use only a few files, and so never touch a page of the log.
bool is_among_first_accesses() {
  constexpr u32 kUnlogged = 32;
  static u32 count;
  return __atomic_load_n(&count, __ATOMIC_RELAXED) < kUnlogged &&
         __atomic_fetch_add(&count, 1, __ATOMIC_RELAXED) < kUnlogged;
}

}  // namespace

// A host reports what its guests use.
void log_access(char kind, const char* path) {
  AccessLog& log = accesses.log;
  if (path == nullptr || *path != '/' || guest_page == nullptr || has_delegation_area() || is_among_first_accesses() ||
      __atomic_load_n(&log.head.used_bytes, __ATOMIC_RELAXED) >= AccessLog::kRecordBytes)
    return;
  u64 bytes = 0;
  while (path[bytes] != 0)
    if (++bytes > AccessLog::kLongestPath) return;
  const u32 hash = static_cast<u32>(fnv_hash(path, bytes)) + kind;
  if (accesses.recent[hash % kRecentPaths] == hash) return;
  accesses.recent[hash % kRecentPaths] = hash;
  const u64 at = __atomic_fetch_add(&log.head.used_bytes, bytes + 2, __ATOMIC_RELAXED);
  if (at + bytes + 2 > AccessLog::kRecordBytes) return;
  for (u64 i = 0; i < bytes; ++i) log.records[at + 1 + i] = path[i];
  __atomic_store_n(&log.records[at], kind, __ATOMIC_RELEASE);
  __atomic_store_n(&log.head.magic, AccessLog::kMagic, __ATOMIC_RELAXED);
  __atomic_store_n(reinterpret_cast<AccessLog**>(direct::kAccessLogPointer), &log, __ATOMIC_RELAXED);
}

}  // namespace omig
