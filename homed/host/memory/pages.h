// SPDX-License-Identifier: Apache-2.0
// A process' pages, read from outside and handed on: of a frozen one, and ahead of that of one that still runs.
//
// Pre-copy: the kernel notes which pages are written (userfaultfd's asynchronous write protection and PAGEMAP_SCAN,
// which marks and lists pages in one step). A page is marked before it is read, so a page that still bears the mark is
// as it was sent, whatever happened around it: memory that was mapped anew, moved here or taken away and touched again
// bears none. What bears no mark when the process is frozen is sent again, what is gone by then is taken back.
#pragma once

#include <boost/icl/interval_set.hpp>
#include <functional>
#include <nlohmann/json.hpp>
#include <optional>
#include <span>
#include <vector>

#include "homed/host/memory/page_map.h"
#include "homed/host/memory/page_target.h"
#include "homed/host/ptrace/proc.h"
#include "lib/image/image.h"
#include "lib/link/peer.h"

namespace omig::host {

using Ranges = boost::icl::interval_set<u64, std::less, Range>;

inline constexpr u64 kHugePage = 2 << 20;

// Large writable anonymous mappings: the target makes them, fills the part in use with huge pages (kernel.md 6: that
// makes the stream ten times as fast) and takes pages for them, all before the freeze.
struct Preparation {
  u64 start = 0, end = 0;            // the mapping
  u64 used_start = 0, used_end = 0;  // where its pages are close together; may be empty
};
std::vector<Preparation> preparations(pid_t pid, std::span<const image::Vma> vmas);
nlohmann::json preparations_to_json(std::span<const Preparation> list);
std::vector<Preparation> preparations_from_json(const nlohmann::json& json);
// Their mappings.
Ranges areas_of(std::span<const Preparation> prepared);
// Where noting writes is worth while: private memory that is not just a few pages.
Ranges notable(std::span<const image::Vma> vmas);
// What of it outlasts the freeze, when the layout is final. Both ends work it out for themselves.
Ranges kept(std::span<const Preparation> prepared, std::span<const image::Vma> vmas);

// MAP_NORESERVE for what the kernel's heuristics might refuse to promise. For nothing else: mappings that differ in it
// stay two mappings, and mremap does not take two as one.
u64 reservation_of(u64 bytes);
u64 unreserved_bytes();  // from which size on it says so

struct PageStatistics {
  u64 bytes = 0;
  u64 zero_bytes = 0;
  u64 saved_bytes = 0;  // Of `bytes`, by compression.
  // A page within this file could not be read, for a bad block or a full tmpfs. It and those behind it were not sent.
  const image::File* unreadable = nullptr;
};

bool is_zero_page(const u8* page);

// What the receiver has already: in these areas exactly these pages, as they were when they were marked.
struct SentPages {
  Ranges areas, pages;
  // If this is set, marks do not count. These pages are as the frozen process has them, and the others may not be.
  std::optional<Ranges> verified;

  void forget(const Range& range) {
    areas -= range;
    pages -= range;
  }
};

struct PageRequest {
  std::span<const image::Vma> vmas;
  const std::vector<bool>& files_there;  // [i]: the receiver has files[i] mapped; only pages that differ are sent
  Range keep_zeros{0, 0};                // elsewhere pages of zeros are left out
  const SentPages* ahead = nullptr;      // what a PreCopy has sent and the receiver has kept
  // Where the bytes of a file go that the receiver does not have. Null: into the mapping, with the program's own.
  PageTarget* file_sink = nullptr;
  std::span<const MapsLine> maps;  // Its /proc/PID/maps since the freeze. If this is empty, it is read.
  std::span<const image::File> files;  // Without them, any page that cannot be read passes for its file's end.
};

// Sends what the receiver of a frozen process cannot know. `guards`: where a touch is to fail (MADV_GUARD_INSTALL);
// with a kernel that can install but not name them they are lost. `gone`, with `ahead`: what is not there any more of
// it. False: the sink said so, or the process was killed; what was sent is then not all of it.
bool send_pages(pid_t pid, const PageRequest& request, PageTarget& sink, PageStatistics* statistics, Ranges* guards,
                Ranges* gone = nullptr);

// The other end: takes image::PageRuns apart, up to their end mark. False: the sender is gone or sent nonsense, as are
// runs for a list that is nullptr; or `place` said so.
using ReadSome = std::function<size_t(void* to, size_t most)>;  // at least one byte; 0: there are no more
// `kind`: 0 for the program's own memory, else kRunSegment or kRunFile.
using PlaceRun = std::function<bool(u64 kind, u64 address, std::span<const u8> bytes)>;
bool receive_runs(const ReadSome& read_some, const PlaceRun& place, Ranges* gone, Ranges* guards,
                  size_t buffer_bytes = 256 << 10);

struct WriteTracker {
  Fd userfaultfd;  // opened in the process, held by us; its end ends the marks
  Ranges areas;
  // The process does not run meanwhile. Whole mappings are registered, with all their anonymous neighbours, because
  // one that is registered merges with none that is not. Again: for the mappings that it has now.
  void start(pid_t pid, const Ranges& wanted);
  // Marks all that is there in the areas, and tells where that is. False: not all of it may be marked.
  bool mark(pid_t pid, Ranges* there) const;
};

}  // namespace omig::host
