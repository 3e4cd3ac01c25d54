// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/content_fetch.h"

#include "homed/host/files/content_store.h"
#include "homed/host/store/files.h"

namespace omig::host {
namespace {

bool is_in_store(const std::string& store, const Walk& found) {
  return found.attributes.status.stx_size == 0 || open_stored_content(store, version_of(found));
}

}  // namespace

Described version_of(const Walk& found) {
  const auto time = [](const statx_timestamp& t) { return timespec{t.tv_sec, t.tv_nsec}; };
  const struct statx& from = found.attributes.status;
  struct stat to {};
  to.st_dev = device_of(from);
  to.st_ino = from.stx_ino;
  to.st_nlink = from.stx_nlink;
  to.st_mode = from.stx_mode;
  to.st_uid = from.stx_uid;
  to.st_gid = from.stx_gid;
  to.st_size = static_cast<off_t>(from.stx_size);
  to.st_blksize = from.stx_blksize;
  to.st_blocks = static_cast<blkcnt_t>(from.stx_blocks);
  to.st_atim = time(from.stx_atime);
  to.st_mtim = time(from.stx_mtime);
  to.st_ctim = time(from.stx_ctime);
  Described version;
  std::memcpy(version.status, &to, sizeof to);
  return version;
}

bool may_have_own_copy(const std::string& path, u64 size) {
  struct stat status {};
  return fstat(open_named_file(path).get(), &status) == 0 && static_cast<u64>(status.st_size) == size;
}

bool lacks_content(const std::string& store, const Walk& found) {
  return found.may_fetch && (!found.content || !is_in_store(store, found));
}

// The hash of this node's file is never sent, because home has no right to learn what that file holds.
void fetch_content(NameCache& names, NameMember& member, const std::string& store, const Walk& found) {
  const u64 size = found.attributes.status.stx_size;
  const bool is_stored = is_in_store(store, found);
  if (!is_stored && !has_room_for(store, size)) return;
  const bool is_hash_known = found.content && found.content->opened.is_same_version(version_of(found));
  if (is_hash_known && (is_stored || store_from_this_node(store, found.path, *found.content))) return;
  if (is_hash_known && size > NameContent::kMostSentAlong) return;

  const bool wants_bytes = !is_stored && (is_hash_known || !may_have_own_copy(found.path, size));
  const std::optional<NameItem> item = names.fetch(member, found, wants_bytes);
  const std::optional<NameContent> content = item ? item->as<NameContent>() : std::nullopt;
  if (is_stored || !item || !content || !content->opened.is_settled()) return;
  const auto bytes =
      std::span(reinterpret_cast<const u8*>(item->data.data()), item->data.size()).subspan(sizeof *content);
  if (!bytes.empty() && std::ssize(bytes) == content->opened.stat().st_size)
    store_content(store, content->opened, [&](u64) { return bytes; });
  else
    store_from_this_node(store, found.path, *content);
}

}  // namespace omig::host
