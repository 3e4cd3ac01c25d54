// SPDX-License-Identifier: Apache-2.0
// Files verified by content. A library that both nodes have is mapped on each from its own disk instead of being
// shipped; "the same" means size and digest, never the name alone. Hashes are remembered in memory and in the state
// directory by device, inode, size and the times of its last change, so a library is read once.
//
// A file that the target has not got, or another one under its name, is sent whole before the program is frozen, if it
// is not too large, and kept in the state directory by its digest: the next program that has it mapped finds it.
#pragma once

#include <sys/stat.h>

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "homed/host/ptrace/proc.h"
#include "homed/host/store/file_digest.h"
#include "homed/process/sharing.h"
#include "lib/image/image.h"
#include "lib/link/conversation.h"

namespace omig::host {

using FileId = std::pair<u64, u64>;  // device, inode

// Where a guest's node has not got a file: a memfd of its size, with this name, to be filled. Invalid: no memory.
inline constexpr const char* kCopyName = "omig-file";
Fd empty_copy(u64 bytes);

// Opens a file that another node names for reading, if it is a regular one.
Fd open_named_file(const std::string& path);
// Returns true if that would succeed, and the file has this size.
bool has_named_file(const std::string& path, std::optional<u64> size);

// A file as /proc/PID/maps names it. On btrfs, and on some overlay file systems, stat has another device for it.
FileId id_in_maps(int fd, const struct stat& status);

// The file's content, opened by `fd`; an invalid one: that it is not to be had. False: the target is gone.
bool send_file(Conversation& to, int fd, const image::File& file, const std::function<void()>& after_chunk);

// Copies share their contents until one of them changes. Different catalogues may be used by different threads, and
// several threads may call open_same() and receive() of one catalogue at once.
class FileCatalogue {
 public:
  // `method` is for the files that it adds. Those that another node names are checked as their digests say.
  explicit FileCatalogue(std::string state_dir, const DigestMethod& method = {})
      : state_dir_(std::move(state_dir)), method_(method) {}

  const DigestMethod& method() const { return method_; }
  // This is called again and again while a file is read for its hash, or another reader is waited for.
  std::function<void()> while_hashing = [] {};

  // Index in files() of the file behind a mapping, added (and hashed) at need. -1: not a file whose content can be
  // relied on (gone, special, changed under the mapping): then its bytes are shipped.
  // `later` are the mappings that will be asked for next. It hashes their files while another thread has this one.
  i32 index_of(const MapsLine& line, std::span<const MapsLine> later = {});
  // Opens this node's own copy of a file another node names, or the one it has been sent; an invalid Fd when there is
  // none with the same content.
  // `anybody`: root opens for a stranger, who may read only what everybody may.
  enum class Reader { self, anybody };
  // With home's `version` of the file it also finds the copy that a guest has mapped (content_store.h).
  Fd open_same(const image::File& file, Reader reader = Reader::self, std::string_view version = {});
  // The same as open_same(), but only under this path.
  Fd open_if_same(const std::string& path, const image::File& file, Reader reader = Reader::self) const;
  // Returns the digest in hexadecimal, or an empty text if the file cannot be read.
  std::string hash_of(int fd, const struct stat& st) const;
  // Whether it is worth being sent.
  static bool can_be_sent(const image::File& file);
  // Takes in what send_file() sends. Invalid: it was not sent, not that file, or there is no room for it here. False in
  // *alive: the source is gone.
  Fd receive(const image::File& file, Conversation& from, bool* alive);
  // Stores this node's file of that path as if it had been received, if it has the same content. That is for one which
  // others may change, and which therefore cannot be mapped itself.
  Fd copy_own(const image::File& file, std::chrono::steady_clock::time_point deadline) const;

  const std::vector<image::File>& files() const { return contents().files; }
  // Returns the name of each file's version, which is empty unless index_of() has added the file.
  std::vector<std::string> versions() const;
  // Per file in files(): whether one who made ready what was `offered`, an earlier files(), has what the file is now:
  // nobody has written to it or replaced it since, and a segment, or a nameless file, has not grown.
  std::vector<bool> same_as(std::span<const image::File> offered) const;
  // Makes a known file (from an image) findable by the id it has on this node. Returns its index.
  i32 adopt(const image::File& file, std::optional<FileId> id);
  // Puts another file in the place of one that adopt() has added and that nothing maps any more.
  void replace(i32 index, const image::File& file, FileId id);
  const image::File* find(FileId id) const;  // nullptr: not known
  // A segment's file: as nameless(), and marked as what it is.
  i32 segment(const MapsLine& line, u64 size_bytes, const Segment& segment);
  // The empty file that stands for a remote mapping. A private mapping of the same file has an entry of its own.
  i32 remote(const MapsLine& line, u64 view = 0);  // Each number of a view has its own entry.
  // A file without a name that could be opened (unlinked, a memfd): nobody's copy will do. At least so large.
  i32 nameless(const MapsLine& line, u64 size_bytes);

 private:
  struct Seen {
    std::string path;
    struct stat status;
  };
  struct Contents {
    std::vector<image::File> files;
    std::map<FileId, i32> by_id;
    std::map<i32, Seen> seen;  // by index: what index_of() has hashed
  };
  const Contents& contents() const;
  Contents& own_contents();

  enum class IfTaken { wait, give_up };  // It says what to do about a file that somebody else is hashing.
  // Stored and installed files are only ever replaced.
  std::string hash_of(int fd, const struct stat& st, IfTaken if_taken, bool is_only_replaced) const;
  std::string stored_hash_of(int fd, const struct stat& st, IfTaken if_taken) const;
  void hash_untaken(std::span<const MapsLine> lines) const;

  std::string sent_path(const image::File& file) const;
  // `fill` gives the next bytes. `digest` gets that of all of them, and they are kept only if it is the file's.
  Fd store(const image::File& file, const std::function<bool(std::span<u8>)>& fill, std::string* digest) const;

  std::string state_dir_;
  DigestMethod method_;
  std::shared_ptr<Contents> contents_;  // Null while the catalogue is empty.
};

}  // namespace omig::host
