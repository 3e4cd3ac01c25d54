// SPDX-License-Identifier: Apache-2.0
#include "homed/host/memory/source.h"

#include <elf.h>
#include <errno.h>
#include <fcntl.h>
#include <fmt/format.h>
#include <openssl/sha.h>
#include <sys/auxv.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/uio.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cstring>

#include "homed/host/ptrace/trace.h"
#include "homed/process/movable.h"
#include "homed/process/named_files.h"
#include "lib/base/utf8.h"
#include "lib/abi/pagemap_scan.h"
#include "lib/image/anchor.h"
#include "lib/os/proc.h"

namespace omig::host {
namespace {

constexpr u32 kMaxVmas = kMostMappings;
constexpr u32 kMaxPending = 100000;

bool in_engine(const MapsLine& line) { return line.start >= kEngineBase && line.start < kEngineEnd; }

// The engine's range is large, and programs may map memory anywhere: what of it the engine has taken.
u64 end_of_engines(pid_t pid) {
  Anchor anchor;
  const bool left_once = read_memory(pid, kAnchorAddress, &anchor, sizeof anchor) && anchor.magic == kAnchorMagic;
  const u64 slots = std::max<u64>(left_once ? anchor.slots_used : 0, read_tasks(pid).size());
  return kSlotsAddress + slot_at(static_cast<u32>(std::min<u64>(slots, kMaxThreads))) * kSlotWindow;
}

// How much of a file's mapping can be read: what lies beyond the file's end cannot.
u64 readable_bytes(int mem, const MapsLine& line) {
  const auto readable = [&](u64 page) {
    u8 byte;
    return pread(mem, &byte, 1, static_cast<off_t>(line.start + page * kPageSize)) == 1;
  };
  u64 good = 0, bad = (line.end - line.start) / kPageSize;
  if (readable(bad - 1)) return line.end - line.start;
  while (good < bad) {
    const u64 middle = (good + bad) / 2;
    if (readable(middle)) {
      good = middle + 1;
    } else {
      bad = middle;
    }
  }
  return good * kPageSize;
}

u32 flags_of(const AdvisedRange& a) {
  return (a.dont_fork ? image::kDontFork : 0) | (a.wipe_on_fork ? image::kWipeOnFork : 0) |
         (a.dont_dump ? image::kDontDump : 0) | (a.grows_down ? image::kGrowsDown : 0);
}

bool is_locked(const MapsLine& line, const MemoryFacts& facts) {
  const auto is_it = [&](const SharedMapping& m) { return m.start == line.start && m.path == kLockedPath; };
  return line.path.empty() && line.end - line.start <= kMostLockedBytes && std::ranges::any_of(facts.shared, is_it);
}

// Each view of named memory gets an empty file of its own away, because replicas cannot share their pages. Pages that
// are lent must be shared, and a process with many views gets no replicas.
u64 number_of_view(const SharedMapping& view, std::span<const SharedMapping> shared) {
  if (!may_be_replicated(view.path) || shared.size() > kMostReplicatedViews) return 0;
  return std::ranges::count_if(shared, [&](const SharedMapping& other) {
    return other.device == view.device && other.inode == view.inode && other.start < view.start;
  });
}

// Whether the line is a view of a segment, and which.
bool segment_view(pid_t pid, const MapsLine& line, int mem, FileCatalogue* files, std::span<const SharedMapping> shared,
                  image::Vma* vma) {
  const image::File* known = files->find({line.device, line.inode});
  const auto at_home = std::ranges::find(shared, line.start, &SharedMapping::start);
  vma->flags |= image::kSegment;
  vma->kind = image::VmaKind::file;
  vma->offset = line.offset;
  if (at_home != shared.end()) {
    if (at_home->remote) {
      vma->file = files->remote(line, number_of_view(*at_home, shared));
      vma->flags |= image::kRemote;
      return true;
    }
    const auto segment = segment_of(pid, *at_home);
    if (!segment) return false;
    vma->file = files->segment(line, line.offset + readable_bytes(mem, line), *segment);
    if (!at_home->writable) vma->flags |= image::kSharedReadOnly;
    return true;
  }
  if (known != nullptr && known->segment != image::File::Segment::no) {
    if (known->segment == image::File::Segment::remote) vma->flags |= image::kRemote;
    vma->file = files->nameless(line, 0);
    return true;
  }
  vma->flags &= ~image::kSegment;
  vma->kind = image::VmaKind::anonymous;
  vma->offset = 0;
  return false;
}

}  // namespace

Mappings read_mappings(pid_t pid, FileCatalogue* files, const MemoryFacts& facts) {
  return mappings_from(pid, read_maps(pid), files, facts);
}

Mappings mappings_from(pid_t pid, std::vector<MapsLine> lines, FileCatalogue* files, const MemoryFacts& facts) {
  Mappings result;
  result.lines = std::move(lines);
  Fd mem;
  const u64 engines_end = end_of_engines(pid), ear_at = kSlotsAddress + kMaxSlots * kSlotWindow;
  auto advised = facts.advised.begin();
  for (const MapsLine& line : result.lines) {
    const bool among_pins = line.start >= kPinsAddress && line.start < kPinsAddress + kPinsBytes;
    if (in_engine(line) &&
        (among_pins || (line.start >= engines_end && line.start / kSlotWindow != ear_at / kSlotWindow))) {
      result.refusal = {ErrorCode::failed,
                        fmt::format("it has mapped memory where the engine works, at {:x}", line.start)};
      return result;
    }
    if (in_engine(line) || line.path == "[vsyscall]") continue;
    image::Vma vma;
    vma.start = line.start;
    vma.end = line.end;
    vma.prot = line.prot;
    while (advised != facts.advised.end() && advised->end <= line.start) ++advised;
    if (advised != facts.advised.end() && advised->start <= line.start) vma.flags |= flags_of(*advised);
    if (line.path == "[vdso]") {
      vma.kind = image::VmaKind::vdso;
    } else if (line.path == "[vvar]") {
      vma.kind = image::VmaKind::vvar;
    } else if (line.path == "[vvar_vclock]") {
      vma.kind = image::VmaKind::vvar_vclock;
    } else if (line.path == "[stack]") {
      vma.flags |= image::kGrowsDown;
    } else if (line.is_of_checkpoint) {
      vma.flags = image::kFileAtHome | image::kOnDisk;
      if (!result.vmas.empty() && result.vmas.back().flags == vma.flags && result.vmas.back().end == vma.start) {
        result.vmas.back().end = vma.end;  // It has grown between two checkpoints.
        continue;
      }
    } else if (is_locked(line, facts)) {
      vma.kind = image::VmaKind::file;
      vma.file = files->remote({.path = kLockedPath});
      vma.flags |= image::kSegment | image::kRemote;
    } else if (line.inode != 0 || line.shared) {
      if (line.shared) {
        if (!mem) mem = Fd(open(proc_file(pid, "mem").c_str(), O_RDONLY | O_CLOEXEC));
        if (segment_view(pid, line, mem.get(), files, facts.shared, &vma)) {
          result.vmas.push_back(vma);
          continue;
        }
        if ((line.prot & PROT_WRITE) != 0 || line.inode == 0) {
          // Memory that was shared when we asked is in the list.
          result.refusal = {ErrorCode::busy, "busy: it has just mapped shared memory, try again"};
          return result;
        }
        vma.flags |= image::kSharedReadOnly;
      }
      vma.file = files->index_of(line, {&line + 1, std::to_address(result.lines.cend())});
      const bool known_by_name = vma.file >= 0 && !files->files()[static_cast<size_t>(vma.file)].digest_hex.empty();
      if (!known_by_name && line.inode != 0) {  // how large it must be, each look says anew
        if (!mem) mem = Fd(open(proc_file(pid, "mem").c_str(), O_RDONLY | O_CLOEXEC));
        const u64 readable = readable_bytes(mem.get(), line);
        vma.file = files->nameless(line, readable != 0 ? line.offset + readable : 0);
      }
      if (vma.file >= 0) {
        vma.kind = image::VmaKind::file;
        vma.offset = line.offset;
      } else {
        vma.flags &= ~image::kSharedReadOnly;
      }
    }
    result.vmas.push_back(vma);
  }
  return result;
}

nlohmann::json files_to_json(std::span<const image::File> files) {
  nlohmann::json list = nlohmann::json::array();
  for (const image::File& f : files) {
    const u32 segment = f.segment == image::File::Segment::remote ? 0 : static_cast<u32>(f.segment);
    list.push_back({f.path, f.size_bytes, f.digest_hex, segment, f.home_device, f.home_inode});
  }
  return list;
}

bool files_from_json(const nlohmann::json& json, std::vector<image::File>* files) {
  // It becomes the name of a file (files.cpp, sent_path).
  const auto is_hash = [](const std::string& text) {
    const auto is_hex = [](char c) { return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'f'); };
    return text.empty() || (text.size() == 64 && std::ranges::all_of(text, is_hex));
  };
  if (!json.is_array() || json.size() > kMaxVmas) return false;
  for (const auto& item : json) {
    if (!item.is_array() || item.size() != 6 || !item[0].is_string() || !item[1].is_number_unsigned() ||
        !item[2].is_string() || !item[3].is_number_unsigned() || item[3].get<u64>() > 2 ||
        !item[4].is_number_unsigned() || !item[5].is_number_unsigned() || !is_hash(item[2].get<std::string>()))
      return false;
    const auto segment = static_cast<image::File::Segment>(item[3].get<u32>());
    if (segment != image::File::Segment::no && item[1].get<u64>() > kMostSegmentBytes) return false;
    files->push_back({item[0].get<std::string>(), item[1].get<u64>(), item[2].get<std::string>(), segment,
                      item[4].get<u64>(), item[5].get<u64>()});
  }
  return true;
}

nlohmann::json exact_paths_to_json(std::span<const image::File> files) {
  nlohmann::json list = nlohmann::json::array();
  for (size_t i = 0; i < files.size(); ++i)
    if (const std::string& path = files[i].path; !is_utf8(path))
      list.push_back({i, std::vector<u8>(path.begin(), path.end())});
  return list;
}

void take_exact_paths(const nlohmann::json& json, std::span<image::File> files) {
  const auto is_number = [](const nlohmann::json& each) { return each.is_number_unsigned(); };
  for (const auto& item : json) {
    if (!item.is_array() || item.size() != 2 || !is_number(item[0]) || item[0].get<u64>() >= files.size() ||
        !item[1].is_array() || !std::ranges::all_of(item[1], is_number))
      return;
    const auto bytes = item[1].get<std::vector<u8>>();
    files[item[0].get<u64>()].path.assign(bytes.begin(), bytes.end());
  }
}

bool send_image(Conversation& to, const image::Image& image, std::string_view trailer) {
  std::vector<u8> bytes;
  const auto append = [&bytes](const void* data, size_t size) {
    const u8* p = static_cast<const u8*>(data);
    bytes.insert(bytes.end(), p, p + size);
  };
  append(&image.header, sizeof image.header);
  append(image.vmas.data(), image.vmas.size() * sizeof(image::Vma));
  append(image.home_vmas.data(), image.home_vmas.size() * sizeof(image::Vma));
  append(image.pins.data(), image.pins.size() * sizeof(image::Pin));
  append(image.segment_fds.data(), image.segment_fds.size() * sizeof(i32));
  append(image.threads.data(), image.threads.size() * sizeof(image::Thread));
  append(image.pending.data(), image.pending.size() * sizeof(image::Pending));
  append(trailer.data(), trailer.size());
  return to.write(bytes.data(), bytes.size());
}

namespace {

// It grows with what has come, not with what a header claims.
template <class T>
bool read_list(ByteSource& from, size_t count, std::vector<T>* list) {
  list->clear();
  for (size_t have = 0; have < count; have = list->size()) {
    list->resize(std::min(count, 8 * have + 4));
    if (!from.read(list->data() + have, (list->size() - have) * sizeof(T))) return false;
  }
  return true;
}

// Whoever works with the image relies on this: sorted, nothing twice, nothing of the engine's, no file that is not.
bool sane(const std::vector<image::Vma>& vmas, size_t files) {
  u64 last_end = 0;
  for (const image::Vma& v : vmas) {
    const bool aligned = (v.start | v.end | v.offset) % kPageSize == 0;
    const bool ours = v.start < kEngineEnd && v.end > kEngineBase;
    const bool file_ok = v.kind != image::VmaKind::file || (v.file >= 0 && static_cast<size_t>(v.file) < files);
    if ((v.flags & image::kRemote) != 0 && v.kind != image::VmaKind::file) return false;
    if (!aligned || v.start < last_end || v.start >= v.end || v.end > (1ull << 47) || ours || !file_ok) return false;
    last_end = v.end;
  }
  return true;
}

}  // namespace

bool receive_image(ByteSource& from, image::Image* image) {
  if (!from.read(&image->header, sizeof image->header)) return false;
  const image::Header& h = image->header;
  if (h.threads == 0 || h.threads > kMaxThreads || h.vmas > kMaxVmas || h.home_vmas > kMaxVmas ||
      h.pending > kMaxPending || h.pins > kMaxVmas || h.segment_fds > kMaxVmas || h.auxv_bytes > sizeof h.auxv)
    return false;
  if (!read_list(from, h.vmas, &image->vmas) || !read_list(from, h.home_vmas, &image->home_vmas) ||
      !read_list(from, h.pins, &image->pins) || !read_list(from, h.segment_fds, &image->segment_fds) ||
      !read_list(from, h.threads, &image->threads) || !read_list(from, h.pending, &image->pending))
    return false;
  image->header.account.directory[sizeof image->header.account.directory - 1] = 0;
  for (image::Thread& t : image->threads) t.name[sizeof t.name - 1] = 0;
  if (h.home_vmas == 0) image->home_vmas = image->vmas;
  if (!sane(image->vmas, image->files.size()) || !sane(image->home_vmas, image->files.size())) return false;
  for (const image::Pin& p : image->pins) {
    const bool aligned = (p.address | p.bytes | p.offset) % kPageSize == 0;
    if (!aligned || p.bytes == 0 || p.bytes > kPinsBytes || p.address > (1ull << 47) || p.offset > (1ull << 62) ||
        p.file < 0 || static_cast<size_t>(p.file) >= image->files.size())
      return false;
  }
  for (const image::Thread& t : image->threads) {
    if (t.xsave_bytes < 576 || t.xsave_bytes > image::kXsaveMaxBytes || t.tid <= 0) return false;
  }
  for (const image::Pending& p : image->pending) {
    i32 signal = 0;
    memcpy(&signal, p.siginfo, sizeof signal);
    if (signal < 1 || signal > 64 || p.tid < 0) return false;
  }
  return true;
}

namespace {

std::string hash_vdso_notes() {
  for (const MapsLine& line : read_maps(getpid())) {
    if (line.path != "[vdso]") continue;
    const auto* const image = reinterpret_cast<const u8*>(line.start);
    Elf64_Ehdr head;
    memcpy(&head, image, sizeof head);
    std::string notes;
    for (u64 i = 0; i < head.e_phnum; ++i) {
      Elf64_Phdr part;
      memcpy(&part, image + head.e_phoff + i * sizeof part, sizeof part);
      if (part.p_type == PT_NOTE && part.p_offset + part.p_filesz <= line.end - line.start)
        notes.append(reinterpret_cast<const char*>(image + part.p_offset), part.p_filesz);
    }
    u8 digest[SHA256_DIGEST_LENGTH];
    SHA256(reinterpret_cast<const u8*>(notes.data()), notes.size(), digest);
    return hex_encode(digest, sizeof digest);
  }
  return "none";
}

std::string hash_vdso() {
  for (const MapsLine& line : read_maps(getpid())) {
    if (line.path != "[vdso]") continue;
    u8 digest[SHA256_DIGEST_LENGTH];
    SHA256(reinterpret_cast<const u8*>(line.start), line.end - line.start, digest);
    return hex_encode(digest, sizeof digest);
  }
  return "none";
}

}  // namespace

const std::string& vdso_id() {
  static const std::string id = hash_vdso_notes();
  return id;
}

const std::string& vdso_sha256() {
  static const std::string hash = hash_vdso();
  return hash;
}

bool is_instruction_set(std::string_view flag) {
  constexpr std::array<std::string_view, 29> kNames = {
      "pni",     "cx16",       "movbe",         "aes",    "pclmulqdq", "fsgsbase", "adx",        "sha_ni",
      "vaes",    "vpclmulqdq", "gfni",          "xsave",  "xsaveopt",  "xsavec",   "clflushopt", "clwb",
      "lahf_lm", "popcnt",     "3dnowprefetch", "rdrand", "rdseed",    "rdtscp",   "rdpid",      "rtm",
      "erms",    "waitpkg",    "serialize",     "pku",    "mpx"};
  constexpr std::array<std::string_view, 9> kFamilies = {"sse", "ssse3", "avx",    "f16c", "fma",
                                                         "bmi", "abm",   "movdir", "amx"};
  return std::ranges::find(kNames, flag) != kNames.end() ||
         std::ranges::any_of(kFamilies, [&](std::string_view family) { return flag.starts_with(family); });
}

}  // namespace omig::host
