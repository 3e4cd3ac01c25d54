// SPDX-License-Identifier: Apache-2.0
#include "homed/host/store/files.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <linux/magic.h>
#include <poll.h>
#include <sys/file.h>
#include <sys/fsuid.h>
#include <sys/mman.h>
#include <sys/sendfile.h>
#include <sys/statvfs.h>
#include <sys/vfs.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <memory>
#include <vector>

#include "homed/host/store/content_store.h"
#include "homed/host/store/file_digest.h"
#include "homed/host/store/file_memo.h"
#include "homed/node/cache.h"
#include "homed/process/named_files.h"
#include "lib/base/patience.h"
#include "lib/os/file.h"
#include "lib/os/nobody.h"
#include "lib/os/regular_file.h"
#include "lib/os/writers.h"

namespace omig::host {
namespace {

constexpr u64 kMostSentBytes = kMostFileBytes / 2;  // The store must have room for other files too.
constexpr size_t kSendChunk = 256 * 1024;
constexpr milliseconds kSendLimit{20'000};  // for each chunk

FileMemo<std::string> known_hashes;
FileMemo<FileId> known_ids;  // What id_in_maps() has found.

std::string hex_of(const std::optional<FileDigest>& hash) { return hash ? hex_encode(hash->data(), hash->size()) : ""; }

// Returns where the hash of a file with this status is kept for later processes, and makes that directory.
std::string make_hash_path(const std::string& state_dir, const struct stat& st, const DigestMethod& method) {
  const std::string directory = state_dir + "/file-hashes";
  mkdir(directory.c_str(), 0700);
  return fmt::format("{}/{:x}-{}-{}-{}.{:09}-{}.{:09}{}", directory, st.st_dev, st.st_ino, st.st_size,
                     st.st_mtim.tv_sec, st.st_mtim.tv_nsec, st.st_ctim.tv_sec, st.st_ctim.tv_nsec,
                     hex_encode(method.key().data(), method.key().size()));
}

std::optional<std::string> known_hash(const struct stat& st, const DigestMethod& method) {
  std::optional<std::string> hash = known_hashes.find(st);
  return hash && DigestMethod::of(*hash) == method ? std::move(hash) : std::nullopt;
}

// Whoever names a file and its hash learns whether it is so. Root therefore looks with the rights of nobody.
auto with_rights(bool as_nobody, const auto& look) {
  if (as_nobody) setfsgid(kNobody), setfsuid(kNobody);
  auto result = look();
  if (as_nobody) setfsuid(0), setfsgid(0);
  return result;
}

// The name comes from another node. It may be that of a device, which even opening would wake.
Fd open_regular(const std::string& path, bool as_nobody) {
  return with_rights(as_nobody, [&] { return open_regular_file(path); });
}

bool has_name(const MapsLine& line) { return line.inode != 0 && !line.deleted && line.path.starts_with('/'); }

// False: whoever has it takes too long; it is faster not to wait.
bool wait_for_turn(int lock, const std::function<void()>& meanwhile) {
  Patience patience(milliseconds(15'000));
  return patience.until([&](milliseconds) {
    if (flock(lock, LOCK_EX | LOCK_NB) == 0) return true;
    poll(nullptr, 0, 5);
    meanwhile();
    return false;
  });
}

// Packages and the store never write to a file that is in place.
bool is_only_replaced(const std::string& path, const std::string& state_dir) {
  return is_installed_file(path) || path.starts_with(state_dir + '/');
}

}  // namespace

namespace {

// Debian mounts /run noexec, and the kernel maps no code from there.
Fd mappable(Fd sent, u64 bytes) {
  struct statfs place {};
  if (!sent || fstatfs(sent.get(), &place) != 0 || (place.f_flags & ST_NOEXEC) == 0) return sent;
  const Fd copy = empty_copy(bytes);
  for (off_t at = 0; copy && static_cast<u64>(at) < bytes;)
    if (sendfile(copy.get(), sent.get(), &at, bytes - static_cast<u64>(at)) <= 0) return Fd();
  // Not open for writing where it is mapped.
  return copy ? reopen_for_reading(copy.get()) : Fd();
}

}  // namespace

Fd open_named_file(const std::string& path) { return open_regular(path, geteuid() == 0); }

bool has_named_file(const std::string& path, std::optional<u64> size) {
  return with_rights(geteuid() == 0, [&] {
    struct stat st {};
    return stat(path.c_str(), &st) == 0 && S_ISREG(st.st_mode) && (!size || std::cmp_equal(st.st_size, *size)) &&
           faccessat(AT_FDCWD, path.c_str(), R_OK, AT_EACCESS) == 0;
  });
}

Fd empty_copy(u64 bytes) {
  Fd fd(memfd_create(kCopyName, MFD_CLOEXEC));
  if (fd && ftruncate(fd.get(), static_cast<off_t>(bytes)) != 0) fd = Fd();
  return fd;
}

FileId id_in_maps(int fd, const struct stat& status) {
  const FileId by_stat{status.st_dev, status.st_ino};
  struct statfs system {};
  const bool differs =
      fstatfs(fd, &system) == 0 && (system.f_type == BTRFS_SUPER_MAGIC || system.f_type == OVERLAYFS_SUPER_MAGIC);
  if (!differs) return by_stat;
  if (const auto known = known_ids.find(status)) return *known;
  void* const page = mmap(nullptr, kPageSize, PROT_NONE, MAP_PRIVATE, fd, 0);
  if (page == MAP_FAILED) return by_stat;
  const std::vector<MapsLine> ours = read_maps(getpid());
  const auto line = std::ranges::find(ours, reinterpret_cast<u64>(page), &MapsLine::start);
  const FileId id = line != ours.end() ? FileId{line->device, line->inode} : by_stat;
  munmap(page, kPageSize);
  if (line != ours.end()) known_ids.remember(status, id);
  return id;
}

const FileCatalogue::Contents& FileCatalogue::contents() const {
  static const Contents empty;
  return contents_ ? *contents_ : empty;
}

FileCatalogue::Contents& FileCatalogue::own_contents() {
  if (contents_.use_count() != 1) contents_ = std::make_shared<Contents>(contents());
  std::atomic_thread_fence(std::memory_order_acquire);  // Another thread may have just dropped its copy.
  return *contents_;
}

std::string FileCatalogue::hash_of(int fd, const struct stat& st) const {
  return hash_of(fd, st, IfTaken::wait, false);
}

// A digest is remembered under the file's status, so only if that will show the next change.
std::string FileCatalogue::hash_of(int fd, const struct stat& st, IfTaken if_taken, bool is_only_replaced) const {
  if (auto known = known_hash(st, method_)) return std::move(*known);
  if (!is_only_replaced && !ctime_shows_next_change(fd, st))
    return hex_of(digest_of_file(fd, st.st_size, method_, while_hashing));
  std::string hash = stored_hash_of(fd, st, if_taken);
  if (!hash.empty()) known_hashes.remember(st, hash);
  return hash;
}

std::string FileCatalogue::stored_hash_of(int fd, const struct stat& st, IfTaken if_taken) const {
  const std::string name = make_hash_path(state_dir_, st, method_);
  if (std::string known = read_file(name, 64); known.size() == 64) return known;
  const std::string making = name + ".making";
  const Fd out(open(making.c_str(), O_WRONLY | O_CREAT | O_CLOEXEC, 0600));
  if (out && if_taken == IfTaken::give_up && flock(out.get(), LOCK_EX | LOCK_NB) != 0) return "";
  // Many programs of one kind leave at the same time: the first reads the libraries, the others wait for it.
  if (out && wait_for_turn(out.get(), while_hashing))
    if (std::string known = read_file(name, 64); known.size() == 64) return known;
  std::string hash = hex_of(digest_of_file(fd, st.st_size, method_, while_hashing));
  if (hash.empty() || !out) return hash;
  const bool written = pwrite(out.get(), hash.data(), hash.size(), 0) == static_cast<ssize_t>(hash.size());
  if (!written || rename(making.c_str(), name.c_str()) != 0) unlink(making.c_str());
  return hash;
}

// The moves of a parent's children need the same libraries. If they took turns, one thread would read them all, with
// one thread's share of a node that is overloaded.
void FileCatalogue::hash_untaken(std::span<const MapsLine> lines) const {
  FileId previous;
  for (const MapsLine& line : lines) {
    const FileId id{line.device, line.inode};
    if (line.shared || !has_name(line) || std::exchange(previous, id) == id) continue;
    const Fd fd = open_regular(line.path, false);
    struct stat st {};
    if (fd && fstat(fd.get(), &st) == 0 && (is_installed_file(line.path) || ctime_shows_next_change(fd.get(), st)))
      hash_of(fd.get(), st, IfTaken::give_up, true);
  }
}

i32 FileCatalogue::index_of(const MapsLine& line, std::span<const MapsLine> later) {
  const FileId id{line.device, line.inode};
  if (const auto known = contents().by_id.find(id); known != contents().by_id.end()) return known->second;
  if (!has_name(line)) return -1;
  const std::string& path = line.path;
  struct stat st {};
  if (stat(path.c_str(), &st) != 0 || !S_ISREG(st.st_mode)) return -1;
  std::optional<std::string> hash = known_hash(st, method_);
  if (!hash || (id != FileId{st.st_dev, st.st_ino} && id != known_ids.find(st))) {
    const Fd fd(open(path.c_str(), O_RDONLY | O_CLOEXEC | O_NOCTTY | O_NONBLOCK));
    if (!fd || fstat(fd.get(), &st) != 0 || !S_ISREG(st.st_mode)) return -1;
    if (id_in_maps(fd.get(), st) != id) return -1;  // another file bears the name now
    hash = hash_of(fd.get(), st, IfTaken::give_up, is_installed_file(path));
    if (hash->empty()) {
      hash_untaken(later);
      hash = hash_of(fd.get(), st, IfTaken::wait, is_installed_file(path));
    }
    if (hash->empty()) return -1;
  }
  const i32 index = adopt({line.path, static_cast<u64>(st.st_size), std::move(*hash)}, id);
  own_contents().seen[index] = {path, st};
  return index;
}

std::vector<bool> FileCatalogue::same_as(std::span<const image::File> offered) const {
  std::vector<bool> same(files().size(), false);
  for (size_t i = 0; i < offered.size(); ++i)
    same[i] = offered[i].segment == files()[i].segment && offered[i].size_bytes >= files()[i].size_bytes;
  const auto same_time = [](const timespec& a, const timespec& b) {
    return a.tv_sec == b.tv_sec && a.tv_nsec == b.tv_nsec;
  };
  for (const auto& [index, seen] : contents().seen) {
    struct stat now {};
    const struct stat& then = seen.status;
    const bool unchanged = stat(seen.path.c_str(), &now) == 0 && now.st_dev == then.st_dev &&
                           now.st_ino == then.st_ino && now.st_size == then.st_size &&
                           same_time(now.st_mtim, then.st_mtim) && same_time(now.st_ctim, then.st_ctim);
    if (!unchanged) same[static_cast<size_t>(index)] = false;
  }
  return same;
}

std::vector<std::string> FileCatalogue::versions() const {
  std::vector<std::string> names(files().size());
  for (const auto& [index, seen] : contents().seen) names[static_cast<size_t>(index)] = name_of_version(seen.status);
  return names;
}

Fd FileCatalogue::open_same(const image::File& file, Reader reader, std::string_view version) {
  if (file.digest_hex.empty()) return Fd();
  // Whoever overwrites a program on this node cannot know that a guest runs it, and gets no ETXTBSY. Packages only
  // replace their files, and large ones would crowd the store.
  constexpr u64 kMostCopiedBytes = 64 << 20;
  const bool must_be_copied = reader == Reader::anybody && can_be_sent(file) && file.size_bytes <= kMostCopiedBytes &&
                              !is_only_replaced(file.path, state_dir_) && !file.path.starts_with("/opt/");
  if (Fd fd = must_be_copied ? Fd() : open_if_same(file.path, file, reader)) return fd;
  Fd sent = is_name_of_version(version) ? open_if_same(path_of_content(state_dir_, version), file) : Fd();
  if (!sent) sent = open_if_same(sent_path(file), file);
  if (sent) note_use(sent.get());
  return mappable(std::move(sent), file.size_bytes);
}

Fd FileCatalogue::open_if_same(const std::string& path, const image::File& file, Reader reader) const {
  Fd fd = open_regular(path, reader == Reader::anybody && geteuid() == 0);
  struct stat st {};
  if (!fd || fstat(fd.get(), &st) != 0 || !S_ISREG(st.st_mode)) return Fd();
  // It is mapped, not copied: who may write to it can change the guest's code while it runs. A user of the same number
  // may be somebody else at the guest's home.
  const bool others_write = (st.st_mode & 022) != 0 || (st.st_uid != 0 && st.st_uid != geteuid());
  if (reader == Reader::anybody && others_write) return Fd();
  if (static_cast<u64>(st.st_size) != file.size_bytes) return Fd();
  const FileCatalogue as_theirs(state_dir_, DigestMethod::of(file.digest_hex));
  if (as_theirs.hash_of(fd.get(), st, IfTaken::wait, is_only_replaced(path, state_dir_)) != file.digest_hex) return Fd();
  return fd;
}

std::string FileCatalogue::sent_path(const image::File& file) const {
  return fmt::format("{}/files/{}", state_dir_, file.digest_hex);
}

bool FileCatalogue::can_be_sent(const image::File& file) {
  return !file.digest_hex.empty() && file.size_bytes > 0 && file.size_bytes <= kMostSentBytes;
}

Fd FileCatalogue::receive(const image::File& file, Conversation& from, bool* alive) {
  u64 bytes = 0;
  *alive = from.read(&bytes, sizeof bytes, kSendLimit) && (bytes == 0 || bytes == file.size_bytes);
  if (!*alive || bytes == 0) return Fd();
  std::string digest;
  return store(file, [&](std::span<u8> to) { return *alive = from.read(to.data(), to.size(), kSendLimit); }, &digest);
}

// The file may change at any moment, so the very bytes that are stored are hashed.
Fd FileCatalogue::copy_own(const image::File& file, std::chrono::steady_clock::time_point deadline) const {
  const Fd own = open_named_file(file.path);
  struct stat status {};
  if (!own || fstat(own.get(), &status) != 0 || std::cmp_not_equal(status.st_size, file.size_bytes) ||
      known_hash(status, DigestMethod::of(file.digest_hex)).value_or(file.digest_hex) != file.digest_hex)
    return {};
  const auto fill = [&](std::span<u8> to) {
    return std::chrono::steady_clock::now() < deadline && read(own.get(), to.data(), to.size()) == std::ssize(to);
  };
  const bool is_lasting = ctime_shows_next_change(own.get(), status);
  std::string digest;
  Fd copy = store(file, fill, &digest);
  if (is_lasting && !digest.empty()) known_hashes.remember(status, digest);
  return copy;
}

Fd FileCatalogue::store(const image::File& file, const std::function<bool(std::span<u8>)>& fill,
                        std::string* digest) const {
  const std::string path = sent_path(file), temporary = fmt::format("{}.{}", path, gettid());
  mkdir((state_dir_ + "/files").c_str(), 0700);
  Fd out(open(temporary.c_str(), O_RDWR | O_CREAT | O_TRUNC | O_CLOEXEC, 0600));
  std::vector<u8> buffer(kSendChunk);
  // The sender waits only so long for each chunk to be taken, and a slow node takes longer to hash a whole file.
  const DigestMethod method = DigestMethod::of(file.digest_hex);
  FileHasher hasher(method);
  u64 at = 0;
  while (at < file.size_bytes) {
    const u64 here = std::min<u64>(buffer.size(), file.size_bytes - at);
    if (!fill({buffer.data(), here})) break;
    hasher.add(buffer.data(), here);
    // Out of room: the rest is read to nowhere, and the pages come as if there were no such file.
    if (out && write(out.get(), buffer.data(), here) != static_cast<ssize_t>(here)) out.reset();
    at += here;
  }
  *digest = at == file.size_bytes ? hex_of(hasher.finish()) : "";
  if (!out || *digest != file.digest_hex || rename(temporary.c_str(), path.c_str()) != 0) {
    unlink(temporary.c_str());
    return Fd();
  }
  if (struct stat stored{}; fstat(out.get(), &stored) == 0) {
    known_hashes.remember(stored, file.digest_hex);
    write_file_in_place(make_hash_path(state_dir_, stored, method), file.digest_hex);
  }
  out.reset();  // it must not be open for writing where it is mapped
  keep_newest(state_dir_ + "/files", ~size_t{0}, kMostFileBytes);
  return mappable(open_if_same(path, file), file.size_bytes);
}

bool send_file(Conversation& to, int fd, const image::File& file, const std::function<void()>& after_chunk) {
  const u64 bytes = fd >= 0 ? file.size_bytes : 0;
  if (!to.write(&bytes, sizeof bytes, kSendLimit)) return false;
  std::vector<u8> buffer(kSendChunk);
  for (u64 at = 0; at < bytes;) {
    // Cut off meanwhile: zeros, whose hash is another.
    const u64 here = std::min<u64>(buffer.size(), bytes - at);
    const ssize_t got = pread(fd, buffer.data(), here, static_cast<off_t>(at));
    if (got < static_cast<ssize_t>(here)) std::fill(buffer.begin() + std::max<ssize_t>(got, 0), buffer.end(), u8{0});
    if (!to.write(buffer.data(), here, kSendLimit)) return false;
    at += here;
    after_chunk();
  }
  return true;
}

i32 FileCatalogue::adopt(const image::File& file, std::optional<FileId> id) {
  Contents& own = own_contents();
  own.files.push_back(file);
  const i32 index = static_cast<i32>(own.files.size() - 1);
  if (id) own.by_id[*id] = index;
  return index;
}

void FileCatalogue::replace(i32 index, const image::File& file, FileId id) {
  Contents& own = own_contents();
  std::erase_if(own.by_id, [&](const auto& each) { return each.second == index; });
  own.files[static_cast<size_t>(index)] = file;
  own.by_id[id] = index;
}

i32 FileCatalogue::nameless(const MapsLine& line, u64 size_bytes) {
  const FileId id{line.device, line.inode};
  const auto known = contents().by_id.find(id);
  const i32 index = known != contents().by_id.end()
                        ? known->second
                        : adopt({line.path + (line.deleted ? " (deleted)" : ""), 0, ""}, id);
  if (files()[static_cast<size_t>(index)].size_bytes < size_bytes)
    own_contents().files[static_cast<size_t>(index)].size_bytes = size_bytes;
  return index;
}

i32 FileCatalogue::segment(const MapsLine& line, u64 size_bytes, const Segment& segment) {
  const i32 index = nameless(line, size_bytes);
  image::File& file = own_contents().files[static_cast<size_t>(index)];
  file.digest_hex.clear();
  own_contents().seen.erase(index);  // what lies in it is sent
  file.segment = segment.named ? image::File::Segment::file : image::File::Segment::memory;
  file.home_device = segment.file.device;
  file.home_inode = segment.file.inode;
  return index;
}

i32 FileCatalogue::remote(const MapsLine& line, u64 view) {
  constexpr u64 kNoDevice = 1ULL << 63, kBeyondDevices = 1ULL << 48;
  MapsLine apart = line;
  apart.device |= kNoDevice | view * kBeyondDevices;
  const i32 index = nameless(apart, 0);
  own_contents().files[static_cast<size_t>(index)].segment = image::File::Segment::remote;
  return index;
}

const image::File* FileCatalogue::find(FileId id) const {
  const auto known = contents().by_id.find(id);
  return known == contents().by_id.end() ? nullptr : &files()[static_cast<size_t>(known->second)];
}

}  // namespace omig::host
