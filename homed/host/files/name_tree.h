// SPDX-License-Identifier: Apache-2.0
// What a host knows of home's names and contents, and path resolution on it as path_resolution(7) describes. It does no
// I/O, and its owner locks it.
#pragma once

#include <algorithm>
#include <map>
#include <set>

#include "homed/host/files/block_pool.h"
#include "homed/host/files/delegation.h"
#include "homed/host/fileserver/name_protocol.h"
#include "lib/os/memory.h"

namespace omig::host {

// A local directory may have these although its listing lacks them.
inline constexpr std::array<std::string_view, 3> kUnlistedNames{".", "..", ".zfs"};

// It still shows that a name is absent, unless that is one of those that have changed since.
struct FormerListing {
  std::shared_ptr<const Listing> listing;
  std::set<std::string, std::less<>> changed;
};

struct NameNode {
  // These never change in a regular file, so whoever has one may read them without the lock.
  NameItem::Kind kind = NameItem::Kind::opaque;
  std::string path;
  NameAttributes attributes;

  std::weak_ptr<NameNode> parent;
  bool is_dropped = false;  // The name, or one above it, may stand for something else by now.
  std::string target;
  u64 request = 0;             // This has asked for a directory's survey, or for a file's start or hash.
  u32 reads = 0;               // Guests have read so many files here, and in listed directories below.
  u32 files_beside_reads = 0;  // The directories of those have so many files.
  bool has_read_file = false;
  u32 used_files = 0;       // Guests have looked up so many files here.
  bool is_covered = false;  // Those are most of them.
  bool is_counted = false;  // This file is one of those.
  u64 confirmed = 0;        // Other clients' changes from before this request have been reported.
  bool is_used = false;     // A lookup has passed it. This is noted only on shared file systems.

  bool is_touched = false;   // A directory's type and permissions still hold, but not its times and size.
  bool has_changed = false;  // It or one of its entries has changed since its last survey.
  bool is_unlistable = false, is_listed = false;
  u32 listings = 0;  // Guests have listed so many directories here and below.
  std::shared_ptr<const Listing> listing;
  std::unique_ptr<FormerListing> former;
  std::map<std::string, std::shared_ptr<NameNode>, std::less<>> children;

  NameContent content;
  bool is_read_at_home = false;  // That has renewed its access time. It is used atomically, without the lock.
  bool is_prefetched = false;    // No guest has opened it since.
  bool is_only_at_home = false;  // This node has no copy of the file.
  BlockPool::Slots blocks;
  u64 scattered_misses = 0;  // So many reads that belong to no run have missed.
  std::weak_ptr<const Fd> copy;
  std::vector<std::weak_ptr<Delegation>> delegations;  // These may hold some of its bytes.

  void note_listed();
  bool is_directory() const { return S_ISDIR(attributes.status.stx_mode); }
  bool is_link() const { return S_ISLNK(attributes.status.stx_mode); }
  bool is_public() const { return (attributes.status.stx_mode & S_ISVTX) != 0; }
  bool needs_listing() const { return is_directory() && !listing && !is_unlistable; }
  bool is_stable_file() const { return S_ISREG(attributes.status.stx_mode) && attributes.is_stable != 0; }
  u64 size() const { return attributes.status.stx_size; }
  u32 depth() const { return path.size() <= 1 ? 0 : std::ranges::count(path, '/'); }
};
using NodePtr = std::shared_ptr<NameNode>;
using NameRef = std::weak_ptr<NameNode>;

// What a lookup wants to know beyond the existence and the type of its file.
enum class Need : u8 { nothing, attributes, listing, content };

struct KernelSetting;

struct Walk {
  enum class Outcome : u8 {
    found,
    error,    // The lookup fails with `error`.
    miss,     // The server has to be sent `question`, about something in or at `node`.
    at_home,  // Only the deputy can tell.
    stale,    // The node at which it starts has been dropped.
  };

  Outcome outcome = Outcome::at_home;
  int error = 0;
  NodePtr node;
  NameItem question;
  NameAttributes attributes;
  std::shared_ptr<const Listing> listing;
  int links = 0;                 // It has followed so many.
  std::string absent_path;       // After ENOENT this is the canonical path of the name that is absent.
  NodePtr searched;              // That name is absent from this directory.
  std::vector<NodePtr> detours;  // It has needed these links, and these directories that it has left by "..".
  NodePtr last_link;             // The path's own last name is this link.
  std::shared_ptr<const KernelSetting> setting;  // Such a file has this in place of a node.

  bool is_stable() const { return outcome == Outcome::found && attributes.is_stable != 0; }
};

class NameTree {
 public:
  NameTree();

  // Takes what the server says about a name. Other items, and those about names whose directory is unknown, are
  // ignored. `request` is the one that the item answers.
  void apply(NameItem item, u64 request = 0);
  void clear();
  // `start` counts for a relative path, which may be empty. `shared` gets the nodes on the way that other clients
  // can change.
  Walk walk(const NameRef& start, std::string_view path, bool follows, Need need,
            std::vector<NodePtr>* shared = nullptr) const;
  // Keeps a block until newer ones need its memory.
  void keep(const NodePtr& file, u64 number, Block block, bool has_travelled = false);
  BlockPool& pool_of(const NameNode& file) {
    return file.size() <= kMostSmallBytes ? of_small_files_ : of_large_files_;
  }
  // Lets the pools grow only while the node has memory to spare.
  void fit_pools_to(const Memory& memory);
  bool have_pools_grown() const { return of_small_files_.has_grown() || of_large_files_.has_grown(); }

 private:
  NodePtr root_;
  BlockPool of_small_files_, of_large_files_;  // A stream must not push out what is read again and again.
};

}  // namespace omig::host
