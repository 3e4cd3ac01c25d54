// SPDX-License-Identifier: Apache-2.0
#include "homed/host/memory/pages.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/sysinfo.h>
#include <sys/uio.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <cstring>
#include <memory>
#include <optional>
#include <ranges>

#include "homed/host/ptrace/proc.h"
#include "lib/abi/userfaultfd.h"
#include "lib/image/anchor.h"
#include "lib/image/layout.h"

namespace omig::host {
namespace {

constexpr size_t kChunkBytes = 128 * 1024;  // fastest block here for reading another process (kernel.md 6)
constexpr u64 kThere = abi::kPageIsPresent | abi::kPageIsSwapped;

Fd open_of(pid_t pid, const char* name) {
  return Fd(open(fmt::format("/proc/{}/{}", pid, name).c_str(), O_RDONLY | O_CLOEXEC));
}

class PageSender {
 public:
  PageSender(pid_t pid, PageTarget& sink, PageStatistics* statistics)
      : pid_(pid),
        sink_(sink),
        statistics_(statistics),
        buffer_(std::make_unique_for_overwrite<u8[]>(kPageHeadroom + kChunkBytes)),
        mem_(open_of(pid, "mem")),
        pagemap_(open_of(pid, "pagemap")) {}

  // Of the same process, to another sink.
  PageSender(const PageSender& other, PageTarget& sink) : PageSender(other.pid_, sink, other.statistics_) {
    expect_file(other.file_, other.file_start_);
  }

  // The next ranges of a file are of this one, whose first byte would be at that address.
  void expect_file(const image::File* file, u64 start) { std::tie(file_, file_start_) = std::tie(file, start); }

  // Without its descriptors it would take pages for missing.
  bool is_open() const { return mem_ && pagemap_; }
  const Fd& pagemap() const { return pagemap_; }

  bool send_range(Range range, bool readable, bool keep_zeros) {
    for (u64 from = range.lower(); from < range.upper();) {
      const u64 got = read_pages(from, std::min<u64>(range.upper() - from, kChunkBytes), readable);
      if (got == 0) {
        from += kPageSize;
        continue;
      }
      if (!send_nonzero(from, got, keep_zeros)) return false;
      from += got;
    }
    return true;
  }

  // What the program has not written to goes to `file_sink`, where it is the file's: the program may give its pages
  // back (MADV_DONTNEED) and will see the file again. Its own pages stay its own, also those that it has filled with
  // zeros.
  bool send_apart(Range range, bool readable, PageTarget& file_sink) {
    Ranges own;
    abi::PmScanArg scan{};
    scan.category_anyof_mask = kThere;
    scan.return_mask = abi::kPageIsFile;
    const bool walked = walk(pagemap_, range, scan, [&](Range pages, u64 categories) {
      if ((categories & abi::kPageIsFile) == 0) own += pages;
      return true;
    });
    if (!walked) return send_file_range(range, readable, true);
    Ranges of_file;
    of_file += range;
    of_file -= own;
    PageSender to_file(*this, file_sink);
    return to_file.is_open() &&
           std::ranges::all_of(of_file, [&](Range r) { return to_file.send_file_range(r, readable, false); }) &&
           std::ranges::all_of(own, [&](Range r) { return send_range(r, readable, true); });
  }

  // Up to the end of the file: natively there is a SIGBUS behind it, there an empty page. Mappings may be much longer.
  bool send_file_range(Range range, bool readable, bool keep_zeros) {
    u64 got = 0;
    for (u64 from = range.lower(); from < range.upper(); from += got) {
      got = read_pages(from, std::min<u64>(range.upper() - from, kChunkBytes), readable);
      if (got == 0 && file_ != nullptr && from - file_start_ < file_->size_bytes) statistics_->unreadable = file_;
      if (got == 0) return true;
      if (!send_nonzero(from, got, keep_zeros)) return false;
    }
    return true;
  }

 private:
  u64 read_pages(u64 from, u64 bytes, bool readable) {
    ssize_t got = -1;
    if (readable) {
      iovec local{data(), bytes}, remote{reinterpret_cast<void*>(from), bytes};
      got = process_vm_readv(pid_, &local, 1, &remote, 1, 0);
    }
    // Whatever its protection says; it may have changed in a process that runs.
    if (got <= 0) got = pread(mem_.get(), data(), bytes, static_cast<off_t>(from));
    return got <= 0 ? 0 : page_down(static_cast<u64>(got));
  }

  bool send_nonzero(u64 address, u64 bytes, bool keep_zeros) {
    u64 run = 0;  // start of the current run of pages to send
    bool open = false;
    for (u64 at = 0; at < bytes; at += kPageSize) {
      const bool zero = !keep_zeros && is_zero_page(data() + at);
      if (zero) statistics_->zero_bytes += kPageSize;
      if (zero && open) {
        if (!emit(address, run, at)) return false;
        open = false;
      } else if (!zero && !open) {
        run = at;
        open = true;
      }
    }
    return !open || emit(address, run, bytes);
  }

  bool emit(u64 address, u64 from, u64 to) {
    statistics_->bytes += to - from;
    return sink_.put_run(address + from, std::span<u8>(data() + from, to - from));
  }

  u8* data() { return buffer_.get() + kPageHeadroom; }

  pid_t pid_;
  PageTarget& sink_;
  PageStatistics* statistics_;
  std::unique_ptr<u8[]> buffer_;
  Fd mem_, pagemap_;
  const image::File* file_ = nullptr;
  u64 file_start_ = 0;
};

// The same pages as `range`, those the receiver already has something of apart from the others.
template <typename Each>
bool split(const Ranges& ahead, Range range, const Each& each) {
  Ranges theirs, rest;
  boost::icl::add_intersection(theirs, ahead, range);
  rest += range;
  rest -= theirs;
  return std::all_of(theirs.begin(), theirs.end(), [&](Range r) { return each(r, true); }) &&
         std::all_of(rest.begin(), rest.end(), [&](Range r) { return each(r, false); });
}

// Returns the pages of a mapping that were sent and still bear their marks. Asking only for the others takes the kernel
// a tenth of the time of listing all. If those are many, nothing is returned, for a scan of each would take longer.
Ranges unchanged_in(const Fd& pagemap, Range mapping, const Ranges& ahead) {
  Ranges unchanged;
  boost::icl::add_intersection(unchanged, ahead, mapping);
  if (unchanged.empty()) return unchanged;
  const u64 most_runs = boost::icl::length(unchanged) / (256 * kPageSize);
  abi::PmScanArg scan{};
  scan.category_inverted = abi::kPageIsPresent | abi::kPageIsWpAllowed;
  scan.category_anyof_mask = scan.category_inverted | abi::kPageIsWritten;
  scan.return_mask = abi::kPageIsWritten;
  const bool walked = walk(pagemap, mapping, scan, [&](Range range, u64) {
    unchanged -= range;
    return unchanged.iterative_size() <= most_runs + 64;
  });
  return walked ? unchanged : Ranges();
}

// Which mappings can be made ready before the program's layout is final, and can keep what was put there.
constexpr u64 kLeastPreparedBytes = 4 << 20;

bool plain(const image::Vma& v) {
  return v.kind == image::VmaKind::anonymous && (v.flags & ~image::kOfPlainMemory) == 0 &&
         v.prot == (PROT_READ | PROT_WRITE);
}

// Does the kernel tell of guard regions? Asked of that process: our own page map is closed to us (walls.h).
bool tells_guards(const Fd& pagemap, u64 address) {
  static std::atomic<bool> known = false;
  abi::PmScanArg scan{};
  scan.category_anyof_mask = scan.return_mask = abi::kPageIsGuard;
  if (!known) known = walk(pagemap, {address, address + kPageSize}, scan, [](Range, u64) { return true; });
  return known;
}

}  // namespace

bool is_zero_page(const u8* page) {
  static constexpr u8 kZeros[kPageSize] = {};
  return memcmp(page, kZeros, kPageSize) == 0;
}

u64 unreserved_bytes() {
  static const u64 small = [] {
    struct sysinfo info {};
    return sysinfo(&info) == 0 ? info.totalram * info.mem_unit / 4 : 0;
  }();
  return small;
}

u64 reservation_of(u64 bytes) { return bytes < unreserved_bytes() ? 0 : MAP_NORESERVE; }

// Once there are rounds, smaller mappings take part as well, because together they may make most of the pause.
static void add_small_ones(std::span<const image::Vma> vmas, size_t most, std::vector<Preparation>* list) {
  constexpr u64 kLargeBytes = 16 << 20, kLeastBytes = 128 << 10;
  const Ranges large = areas_of(*list);
  if (boost::icl::length(large) < kLargeBytes) return;
  for (const image::Vma& v : vmas)
    if (plain(v) && v.bytes() >= kLeastBytes && list->size() < most && !boost::icl::contains(large, v.start))
      list->push_back({v.start, v.end, v.start, v.start});
  std::ranges::sort(*list, {}, &Preparation::start);
}

// Returns nothing if too little of the area is in use.
static std::optional<Preparation> preparation_of(const Fd& pagemap, Range area) {
  if (length(area) < kLeastPreparedBytes) return std::nullopt;
  u64 there = 0;
  std::optional<Range> first_run;  // of used pages: a heap that fills up
  abi::PmScanArg scan{};
  scan.category_anyof_mask = kThere;
  scan.return_mask = kThere | abi::kPageIsPfnzero;
  walk(pagemap, area, scan, [&](Range range, u64 categories) {
    if ((categories & abi::kPageIsPfnzero) != 0) return true;  // only read so far
    there += range.upper() - range.lower();
    if (!first_run) {
      first_run = range;
    } else if (range.lower() - first_run->upper() < kHugePage) {
      first_run = Range(first_run->lower(), range.upper());
    }
    return true;
  });
  if (there < kLeastPreparedBytes) return std::nullopt;
  // Huge pages are for a mapping of which most is in use, and so would be most of each huge page. All of that is then
  // there. Older targets give them to the whole mapping.
  const bool dense = 2 * std::min(there, length(*first_run)) >= length(area);
  return Preparation{area.lower(), area.upper(), first_run->lower(), dense ? first_run->upper() : first_run->lower()};
}

std::vector<Preparation> preparations(pid_t pid, std::span<const image::Vma> vmas) {
  constexpr size_t kMost = 256;
  const auto is_large = [](const image::Vma& v) { return plain(v) && v.bytes() >= kLeastPreparedBytes; };
  std::vector<Preparation> list;
  Fd pagemap;
  for (const auto parts : vmas | std::views::chunk_by(image::may_be_parts_of_one)) {
    if (list.size() >= kMost || std::ranges::none_of(parts, is_large)) continue;
    if (!pagemap) pagemap = open_of(pid, "pagemap");
    // An older target joins parts only if they are prepared as one. A mostly unused reserve is not worth its room.
    const std::optional<Preparation> whole = preparation_of(pagemap, {parts.front().start, parts.back().end});
    if (!whole) continue;
    if (parts.size() == 1 || whole->used_start < whole->used_end) {
      list.push_back(*whole);
      continue;
    }
    for (const image::Vma& v : parts)
      if (const auto part = plain(v) && list.size() < kMost ? preparation_of(pagemap, {v.start, v.end}) : std::nullopt)
        list.push_back(*part);
  }
  add_small_ones(vmas, kMost, &list);
  return list;
}

nlohmann::json preparations_to_json(std::span<const Preparation> list) {
  nlohmann::json json = nlohmann::json::array();
  for (const Preparation& p : list) json.push_back({p.start, p.end, p.used_start, p.used_end});
  return json;
}

std::vector<Preparation> preparations_from_json(const nlohmann::json& json) {
  std::vector<Preparation> list;
  for (const auto& item : json) {
    const auto is_number = [](const nlohmann::json& n) { return n.is_number_unsigned(); };
    if (!item.is_array() || item.size() != 4 || !std::ranges::all_of(item, is_number)) return {};
    const Preparation p{item[0].get<u64>(), item[1].get<u64>(), item[2].get<u64>(), item[3].get<u64>()};
    const bool sane = (p.start | p.end | p.used_start | p.used_end) % kPageSize == 0 && p.start < p.end &&
                      p.end <= (1ull << 47) && p.start <= p.used_start && p.used_start <= p.used_end &&
                      p.used_end <= p.end && !(p.start < kEngineEnd && p.end > kEngineBase);
    if (sane) list.push_back(p);
  }
  return list;
}

Ranges areas_of(std::span<const Preparation> prepared) {
  Ranges areas;
  for (const Preparation& p : prepared) areas += Range(p.start, p.end);
  return areas;
}

Ranges notable(std::span<const image::Vma> vmas) {
  constexpr u64 kWorthwhileBytes = 256 << 10;
  Ranges result;
  for (const image::Vma& v : vmas) {
    if ((plain(v) || (v.flags & image::kOnDisk) != 0) && v.bytes() >= kWorthwhileBytes)
      result += Range(v.start, v.end);
  }
  return result;
}

Ranges kept(std::span<const Preparation> prepared, std::span<const image::Vma> vmas) {
  const Ranges areas = areas_of(prepared);
  Ranges result;
  for (const image::Vma& v : vmas) {
    if (plain(v)) boost::icl::add_intersection(result, areas, Range(v.start, v.end));
  }
  return result;
}

bool send_pages(pid_t pid, const PageRequest& request, PageTarget& sink, PageStatistics* statistics, Ranges* guards,
                Ranges* gone) {
  static const SentPages kNothing;
  const SentPages& sent_ahead = request.ahead != nullptr ? *request.ahead : kNothing;
  const Ranges& ahead = sent_ahead.pages;
  const std::optional<Ranges>& verified = sent_ahead.verified;
  Ranges there;
  PageSender sender(pid, sink, statistics);
  const std::vector<MapsLine> own_lines = request.maps.empty() ? read_maps(pid) : std::vector<MapsLine>();
  const std::span<const MapsLine> lines = request.maps.empty() ? own_lines : request.maps;
  if (!sender.is_open() || lines.empty()) return false;
  for (const image::Vma& vma : request.vmas) {
    if (vma.kind != image::VmaKind::anonymous && vma.kind != image::VmaKind::file) continue;
    if ((vma.flags & image::kSegment) != 0) continue;  // segments.h
    const bool readable = (vma.prot & PROT_READ) != 0;
    const bool file_there = vma.file >= 0 && static_cast<size_t>(vma.file) < request.files_there.size() &&
                            request.files_there[static_cast<size_t>(vma.file)];
    // Where a page is left out the receiver has the file's.
    const bool keep = file_there || (vma.start < request.keep_zeros.upper() && vma.end > request.keep_zeros.lower());
    const auto line = std::upper_bound(lines.begin(), lines.end(), vma.start,
                                       [](u64 address, const MapsLine& l) { return address < l.end; });
    const bool from_file = line != lines.end() && line->start <= vma.start && line->inode != 0;
    // A file the receiver does not have, or that only this node can name: its untouched pages are not in the page
    // table, but they are the program's.
    const bool is_file = vma.kind == image::VmaKind::file;
    if (is_file ? !file_there : vma.file == -1 && from_file) {
      const bool apart = is_file && request.file_sink && (vma.flags & image::kSharedReadOnly) == 0;
      const Range all(vma.start, vma.end);
      const auto index = static_cast<size_t>(vma.file);
      sender.expect_file(index < request.files.size() ? &request.files[index] : nullptr, vma.start - vma.offset);
      // It may have taken the place of memory that was sent ahead, which is then overwritten, with zeros too.
      const bool zeros = keep || boost::icl::intersects(ahead, all);
      boost::icl::add_intersection(there, ahead, all);
      if (!(apart ? sender.send_apart(all, readable, *request.file_sink)
                  : sender.send_file_range(all, readable, zeros)))
        return false;
      continue;
    }
    abi::PmScanArg scan{};
    scan.category_anyof_mask = kThere;
    scan.return_mask = kThere | (is_file ? abi::kPageIsFile : 0) | abi::kPageIsPfnzero;
    if (tells_guards(sender.pagemap(), vma.start)) scan.return_mask |= abi::kPageIsGuard;
    if (!ahead.empty() && !verified) scan.return_mask |= abi::kPageIsWpAllowed | abi::kPageIsWritten;
    const PageVisit send = [&](Range range, u64 categories) {
      if ((categories & abi::kPageIsGuard) != 0) {
        *guards += range;
        return true;
      }
      if (is_file && (categories & abi::kPageIsFile) != 0) return true;
      const bool unwritten = (categories & (abi::kPageIsWpAllowed | abi::kPageIsWritten)) == abi::kPageIsWpAllowed;
      return split(ahead, range, [&](Range part, bool theirs) {
        if (theirs) there += part;
        if (theirs && (verified ? boost::icl::contains(*verified, part) : unwritten)) return true;
        if (!theirs && !keep && (categories & abi::kPageIsPfnzero) != 0) return true;
        return sender.send_range(part, readable, keep || theirs);  // zeros, too, where they have something else
      });
    };
    Ranges rest(Range(vma.start, vma.end));
    if (!ahead.empty() && !verified) {
      const Ranges unchanged = unchanged_in(sender.pagemap(), {vma.start, vma.end}, ahead);
      there += unchanged;
      rest -= unchanged;
    }
    if (!std::ranges::all_of(rest, [&](Range part) { return walk(sender.pagemap(), part, scan, send); })) return false;
  }
  if (gone != nullptr) *gone = ahead - there;
  return is_still_frozen(pid);  // pages of one that was killed meanwhile look as if it had never had them
}

// One warm buffer, filled with whatever has come, headers and pages alike (kernel.md 6).
bool receive_runs(const ReadSome& read_some, const PlaceRun& place, Ranges* gone, Ranges* guards, size_t buffer_bytes) {
  const auto storage = std::make_unique_for_overwrite<u8[]>(buffer_bytes);  // A small image touches little of it.
  const std::span<u8> buffer(storage.get(), buffer_bytes);
  image::PageRun run;  // what of it has not come yet
  u64 kind = 0;
  for (size_t have = 0;;) {
    const size_t got = read_some(buffer.data() + have, buffer.size() - have);
    if (got == 0) return false;
    have += got;
    size_t at = 0;
    for (;;) {
      if (run.bytes > 0) {
        const size_t part = std::min<size_t>(run.bytes, have - at);
        if (part == 0) break;
        if (!place(kind, run.address, {buffer.data() + at, part})) return false;
        run.address += part;
        run.bytes -= part;
        at += part;
        continue;
      }
      if (have - at < sizeof run) break;
      memcpy(&run, buffer.data() + at, sizeof run);
      at += sizeof run;
      if (run.bytes == 0) return at == have;
      const u64 address = run.address & ~(image::kRunGone | image::kRunSegment | image::kRunGuard | image::kRunFile);
      if ((address | run.bytes) % kPageSize != 0 || run.bytes > (1ull << 47) || address > (1ull << 47)) return false;
      kind = run.address & (image::kRunSegment | image::kRunFile);
      Ranges* const list = (run.address & image::kRunGone) != 0 ? gone : guards;
      const bool has_bytes = (run.address & (image::kRunGone | image::kRunGuard)) == 0;
      run.address = address;
      if (has_bytes) continue;
      if (list == nullptr) return false;
      *list += Range(address, address + run.bytes);
      run.bytes = 0;
    }
    memmove(buffer.data(), buffer.data() + at, have - at);
    have -= at;
  }
}

void WriteTracker::start(pid_t pid, const Ranges& wanted) {
  abi::UffdApi api{abi::kUffdApi, abi::kUffdWpAsync, 0};
  areas.clear();
  if (!userfaultfd || getenv("OMIG_NO_WRITE_TRACKING") != nullptr) return;
  // This fails if it has been done before. If the kernel lacks the feature, so does each registration.
  ioctl(userfaultfd.get(), abi::kUffdioApi, &api);
  std::vector<MapsLine> lines = read_maps(pid);
  std::erase_if(lines, [](const MapsLine& line) { return line.inode != 0; });
  const auto touch = [](const MapsLine& lower, const MapsLine& upper) { return lower.end == upper.start; };
  for (const auto neighbours : lines | std::views::chunk_by(touch)) {
    if (!boost::icl::intersects(wanted, Range(neighbours.front().start, neighbours.back().end))) continue;
    for (const MapsLine& line : neighbours) {
      abi::UffdRegister whole{line.start, line.end - line.start, abi::kUffdRegisterWriteProtect, 0};
      if (ioctl(userfaultfd.get(), abi::kUffdioRegister, &whole) == 0)
        boost::icl::add_intersection(areas, wanted, Range(line.start, line.end));
    }
  }
}

bool WriteTracker::mark(pid_t pid, Ranges* there) const {
  const Fd pagemap = open_of(pid, "pagemap");
  abi::PmScanArg scan{};
  scan.flags = abi::kPmScanWpMatching;
  scan.category_anyof_mask = scan.return_mask = kThere;
  const auto note = [&](Range range, u64) {
    *there += range;
    return true;
  };
  return std::ranges::all_of(areas, [&](const Range& area) { return walk(pagemap, area, scan, note); });
}

}  // namespace omig::host
