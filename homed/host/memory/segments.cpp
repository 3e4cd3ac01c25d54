// SPDX-License-Identifier: Apache-2.0
#include "homed/host/memory/segments.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#include <algorithm>
#include <cstring>
#include <memory>

#include "lib/os/proc.h"

namespace omig::host {
namespace {

constexpr u64 kChunkBytes = 128 * 1024;

bool all_zero(std::span<const u8> bytes) {
  return bytes[0] == 0 && memcmp(bytes.data(), bytes.data() + 1, bytes.size() - 1) == 0;
}

// Of a page; not against those who want them to collide, who only harm themselves.
u64 hash_of(std::span<const u8> page) {
  u64 hash = 0x9e3779b97f4a7c15;
  for (size_t i = 0; i < page.size(); i += sizeof(u64)) {
    u64 word;
    memcpy(&word, page.data() + i, sizeof word);
    hash = (hash ^ word) * 0xff51afd7ed558ccd;
    hash ^= hash >> 32;
  }
  return hash;
}

}  // namespace

SegmentHashes hashes_of(const Segments& segments) {
  SegmentHashes all;
  if (segments.empty()) return all;
  std::vector<u8> buffer(kChunkBytes);
  const u64 of_nothing = hash_of(std::span(buffer).first(kPageSize));
  for (const auto& [number, fd] : segments) {
    struct stat st {};
    if (fstat(fd.get(), &st) != 0) continue;
    std::vector<u64>& hashes = all[number];
    hashes.assign(page_up(static_cast<u64>(st.st_size)) / kPageSize, of_nothing);
    for (off_t at = 0; (at = lseek(fd.get(), at, SEEK_DATA)) >= 0;) {
      const off_t end = lseek(fd.get(), at, SEEK_HOLE);
      while (at < end) {
        const ssize_t got = pread(fd.get(), buffer.data(), kChunkBytes, at);
        if (got <= 0) return {};
        std::fill(buffer.begin() + got, buffer.end(), u8{0});
        for (u64 page = 0; page < static_cast<u64>(got); page += kPageSize)
          hashes[(static_cast<u64>(at) + page) / kPageSize] = hash_of(std::span(buffer).subspan(page, kPageSize));
        at += got;
      }
    }
  }
  return all;
}

SegmentReader read_from_process(pid_t pid) {
  const auto mem = std::make_shared<Fd>(open(proc_file(pid, "mem").c_str(), O_RDONLY | O_CLOEXEC));
  return [mem](const image::Vma& vma, u64 offset, std::span<u8> bytes) {
    const ssize_t got =
        pread(mem->get(), bytes.data(), bytes.size(), static_cast<off_t>(vma.start + offset - vma.offset));
    return got <= 0 ? 0 : static_cast<u64>(got);
  };
}

SegmentReader read_from(const Segments& segments) {
  return [&segments](const image::Vma& vma, u64 offset, std::span<u8> bytes) {
    const auto it = segments.find(vma.file);
    if (it == segments.end()) return u64{0};
    const ssize_t got = pread(it->second.get(), bytes.data(), bytes.size(), static_cast<off_t>(offset));
    return got <= 0 ? 0 : static_cast<u64>(got);
  };
}

bool send_segments(std::span<const image::Vma> home_vmas, std::span<const image::File> files,
                   const SegmentReader& reader, PageTarget& sink, const SegmentHashes* as_came,
                   PageStatistics* statistics) {
  if (std::ranges::none_of(home_vmas, is_writable_view)) return true;
  static_assert(kChunkBytes <= wire::kBatchBytes);
  std::vector<u8> buffer(kPageHeadroom + kChunkBytes);
  const std::span<u8> data(buffer.data() + kPageHeadroom, kChunkBytes);
  for (const image::Vma& v : home_vmas) {
    if (!is_writable_view(v) || static_cast<size_t>(v.file) >= files.size()) continue;
    const u64 end = std::min(v.offset + v.bytes(), page_up(files[static_cast<size_t>(v.file)].size_bytes));
    const auto known = as_came != nullptr ? as_came->find(v.file) : SegmentHashes::const_iterator();
    const std::vector<u64>* const hashes = as_came != nullptr && known != as_came->end() ? &known->second : nullptr;
    for (u64 at = v.offset; at < end;) {
      const u64 want = std::min(end - at, kChunkBytes);
      const u64 got = page_down(reader(v, at, data.first(want)));
      if (got == 0) {
        statistics->unreadable = &files[static_cast<size_t>(v.file)];
        break;
      }
      const auto nothing = [&](u64 page) {
        const std::span<const u8> bytes = data.subspan(page, kPageSize);
        if (as_came == nullptr) return all_zero(bytes);
        const u64 number = (at + page) / kPageSize;
        return hashes != nullptr && number < hashes->size() && (*hashes)[number] == hash_of(bytes);
      };
      for (u64 from = 0; from < got;) {
        u64 to = from;
        while (to < got && !nothing(to)) to += kPageSize;
        statistics->bytes += to - from;
        // The headroom in front of a later run is the page before it, which has been handed on by then.
        if (to > from && !sink.put_run(v.start + at - v.offset + from, data.subspan(from, to - from))) return false;
        from = to + kPageSize;
      }
      at += got;
    }
  }
  return true;
}

bool place_in_segment(const Segments& segments, std::span<const image::Vma> home_vmas, u64 address,
                      std::span<const u8> bytes) {
  while (!bytes.empty()) {
    const auto v = std::upper_bound(home_vmas.begin(), home_vmas.end(), address,
                                    [](u64 a, const image::Vma& vma) { return a < vma.end; });
    if (v == home_vmas.end() || v->start > address || !is_writable_view(*v)) return false;
    const auto it = segments.find(v->file);
    const u64 part = std::min<u64>(bytes.size(), v->end - address);
    if (it == segments.end() ||
        pwrite(it->second.get(), bytes.data(), part, static_cast<off_t>(v->offset + address - v->start)) !=
            static_cast<ssize_t>(part))
      return false;
    address += part;
    bytes = bytes.subspan(part);
  }
  return true;
}

}  // namespace omig::host
