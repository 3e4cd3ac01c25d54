// SPDX-License-Identifier: Apache-2.0
#include "homed/host/fileserver/content_reader.h"

#include "homed/host/fileserver/inspection.h"
#include "homed/host/store/file_memo.h"

namespace omig::host {
namespace {

// Each host asks for the same files, and each open of one costs a lease too.
FileMemo<NameContent> hashed_files;

std::optional<FileDigest> hash_of_version(int fd, const struct stat& status, const FileCatalogue& hashes) {
  if (FileDigest hash; static_cast<u64>(status.st_size) > kMostSmallBytes) {
    const std::string text = hashes.hash_of(fd, status);
    return hex_decode(text, hash.data(), hash.size()) ? std::optional(hash) : std::nullopt;
  }
  return digest_of_file(fd, status.st_size, hashes.method(), [] {});
}

}  // namespace

NameMessage read_content(const std::string& path, const NameAttributes& attributes, const Fetch& fetch,
                         const FileCatalogue& hashes) {
  const u64 size = attributes.status.stx_size;
  const bool is_hashed = fetch.prefers_hash != 0 && attributes.is_settled != 0 &&
                         size <= (fetch.blocks == 0 ? kMostHashedBytes : kMostSmallBytes);
  const struct stat version = stat_of(attributes.status);
  if (const auto known = is_hashed ? hashed_files.find(version) : std::nullopt;
      known && DigestMethod::of(known->hash) == hashes.method())
    return {NameItem::of(NameItem::Kind::content, path, *known)};
  const Fd file = open_quietly(path);
  if (!file || !is_unchanged(file.get(), "", attributes)) return {};
  const auto hash = is_hashed ? hash_of_version(file.get(), version, hashes) : std::nullopt;
  NameMessage items;
  if (fetch.first_block == 0) {
    const bool is_dense = lseek(file.get(), 0, SEEK_HOLE) == static_cast<off_t>(size);
    items = {NameItem::of(NameItem::Kind::content, path,
                          NameContent{hash.value_or(FileDigest()), hash.has_value(), is_dense})};
  }
  u64 at = fetch.first_block * kBlockBytes;
  for (u32 left = hash ? 0 : std::min(fetch.blocks, Fetch::kMostBlocks); left > 0 && at < size; --left) {
    const u64 bytes = std::min(kBlockBytes, size - at);
    std::string& data = items.emplace_back(NameItem::of(NameItem::Kind::block, path, at)).data;
    data.resize(sizeof at + bytes);
    if (pread(file.get(), &data[sizeof at], bytes, static_cast<off_t>(at)) != static_cast<ssize_t>(bytes)) return {};
    at += bytes;
  }
  if (!is_unchanged(file.get(), "", attributes)) return {};
  if (hash && fetch.first_block == 0) hashed_files.remember(version, *items.front().as<NameContent>());
  return items;
}

}  // namespace omig::host
