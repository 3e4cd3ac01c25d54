// SPDX-License-Identifier: Apache-2.0
#include "lib/link/key_store.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <cstdio>
#include <cstring>
#include <ctime>
#include <utility>

#include "lib/base/error.h"
#include "lib/os/error_text.h"
#include "lib/os/fd.h"
#include "lib/os/file.h"

namespace omig {

namespace {

constexpr size_t kMaxKeyFileBytes = 64 << 10;
constexpr const char* kIdentity = "/identity.pem";
constexpr const char* kAuthority = "/authority.pem";
constexpr const char* kPending = "/pending-identity.pem";
constexpr const char* kRevocations = "/revoked.json";

std::unexpected<Error> file_error(const char* action, const std::string& path) {
  const std::string cause = error_text();
  return failure(std::string(action) + " " + path + ": " + cause);
}

// Only ENOENT proves that there is no key. A dangling link or an I/O error may hide one.
bool may_exist(const std::string& path) {
  struct stat info{};
  return lstat(path.c_str(), &info) == 0 || errno != ENOENT;
}

Expected<std::string> read_secret(const std::string& path) {
  const Fd file(open(path.c_str(), O_RDONLY | O_CLOEXEC | O_NOFOLLOW));
  struct stat info{};
  if (!file || fstat(file.get(), &info) != 0) return file_error("cannot open", path);
  if ((info.st_mode & 077) != 0) return failure(path + " may be read by others: chmod 600 it");
  auto text = read_to_end(file.get(), kMaxKeyFileBytes);
  if (!text) return file_error("cannot read", path);
  return std::move(*text);
}

// Returns the file's text if it is the private key of the identity's cluster, and an empty string if it is missing or
// holds something else.
Expected<std::string> read_authority(const std::string& path, const Identity& identity) {
  if (!may_exist(path)) return "";
  auto text = read_secret(path);
  if (text && !is_authority_of(*text, identity.cluster)) return "";
  return text;
}

std::string staged_authority(const std::string& dir) { return StagedFile::staging_path(dir + kAuthority); }

Expected<Identity> load(const std::string& dir) {
  const auto text = read_secret(dir + kIdentity);
  if (!text) return failure(text.error());
  auto identity = identity_from_pem(*text);
  if (!identity)
    return failure(
        dir + kIdentity +
        " is damaged and holds no node identity: restore it from a backup, or move it away and join the cluster again "
        "(omctl join)");
  auto authority = read_authority(dir + kAuthority, *identity);
  // After a crash just behind the commit point, the authority is still under its staging name.
  if (authority && authority->empty()) authority = read_authority(staged_authority(dir), *identity);
  if (!authority) return failure(authority.error());
  identity->authority = std::move(*authority);
  return std::move(*identity);
}

// mkdir fails on a name that exists, so no earlier backup can be overwritten, whatever the clock says.
Expected<std::string> make_backup_directory(const std::string& dir) {
  const time_t now = time(nullptr);
  tm utc{};
  char stamp[32] = "";
  std::strftime(stamp, sizeof stamp, "%Y%m%dT%H%M%SZ", gmtime_r(&now, &utc));
  const std::string first_choice = dir + "/" + std::string(kKeyBackupPrefix) + stamp;
  for (int attempt = 1;; ++attempt) {
    std::string path = attempt == 1 ? first_choice : first_choice + "-" + std::to_string(attempt);
    if (mkdir(path.c_str(), 0700) == 0) return path;
    if (errno != EEXIST) return file_error("cannot create", path);
  }
}

void remove_backup(const std::string& backup) {
  if (backup.empty()) return;
  for (const char* name : {kIdentity, kAuthority, kRevocations}) unlink((backup + name).c_str());
  rmdir(backup.c_str());
}

Expected<> copy_keys(const std::string& dir, const std::string& backup) {
  // An authority that is restored without its revocation list would let the revoked nodes in again.
  for (const char* name : {kIdentity, kAuthority, kRevocations}) {
    if (!may_exist(dir + name)) continue;
    const auto text = read_text_file(dir + name);
    if (!text) return file_error("cannot back up", dir + name);
    if (!replace_file(backup + name, *text)) return file_error("cannot write", backup + name);
  }
  // The copies must be on the disk before the originals go.
  if (!sync_directory(backup) || !sync_directory(dir)) return file_error("cannot flush", backup);
  return {};
}

// Returns the new directory, or an empty string if there is no key to back up.
Expected<std::string> back_up_keys(const std::string& dir) {
  if (!may_exist(dir + kIdentity) && !may_exist(dir + kAuthority)) return "";
  auto backup = make_backup_directory(dir);
  if (!backup) return backup;
  if (const auto copied = copy_keys(dir, *backup); !copied) {
    remove_backup(*backup);
    return failure(copied.error());
  }
  return backup;
}

// Completes a replacement that was interrupted behind its commit point, so that the staging name is free again.
Expected<> install_staged_authority(const std::string& dir) {
  if (!may_exist(staged_authority(dir)) || !may_exist(dir + kIdentity)) return {};
  const auto identity = load(dir);
  if (!identity) return failure(identity.error());
  const auto staged = read_authority(staged_authority(dir), *identity);
  if (!staged) return failure(staged.error());
  if (staged->empty()) return {};  // That replacement never committed, so this key was never in use.
  // Somebody may have put another authority.pem here since the interrupted replacement made its backup.
  if (may_exist(dir + kAuthority))
    if (const auto backup = back_up_keys(dir); !backup) return failure(backup.error());
  if (rename(staged_authority(dir).c_str(), (dir + kAuthority).c_str()) != 0)
    return file_error("cannot write", dir + kAuthority);
  return {};
}

// Returns the backup directory.
Expected<std::string> replace_keys(const std::string& dir, const Identity& identity) {
  if (const auto installed = install_staged_authority(dir); !installed) return failure(installed.error());
  const auto old_authority = may_exist(dir + kAuthority) ? read_text_file(dir + kAuthority) : std::string();
  if (!old_authority) return file_error("cannot read", dir + kAuthority);

  auto new_identity = StagedFile::write(dir + kIdentity, identity_pem(identity));
  if (!new_identity) return file_error("cannot write", dir + kIdentity);
  std::optional<StagedFile> new_authority;
  if (!identity.authority.empty()) {
    new_authority = StagedFile::write(dir + kAuthority, identity.authority);
    if (!new_authority || !sync_directory(dir)) return file_error("cannot write", dir + kAuthority);
  }
  auto backup = back_up_keys(dir);
  if (!backup) return backup;
  if (!new_identity->commit()) {
    auto error = file_error("cannot write", dir + kIdentity);
    remove_backup(*backup);
    return error;
  }

  // Nothing below can fail the replacement: load() finds a staged authority and ignores that of another cluster.
  if (new_authority && !new_authority->commit()) new_authority->release();
  if (!new_authority && !is_authority_of(*old_authority, identity.cluster)) unlink((dir + kAuthority).c_str());
  unlink((dir + kPending).c_str());
  return backup;
}

}  // namespace

std::optional<Identity> load_identity(const std::string& dir, std::string* error) {
  auto identity = load(dir);
  if (identity) return std::move(*identity);
  *error = identity.error().message;
  return std::nullopt;
}

std::optional<Identity> load_or_found(const std::string& dir, const std::string& node, std::string* error) {
  if (may_exist(dir + kIdentity)) {
    // A failure here, such as a full disk, is no reason not to start: the staged authority can be read where it is.
    [[maybe_unused]] const auto installed = install_staged_authority(dir);
    return load_identity(dir, error);
  }
  if (may_exist(dir + kAuthority)) {
    *error = dir + kIdentity + " is missing, and founding a new cluster would replace the cluster key " + dir +
             kAuthority + ": restore identity.pem from a backup, or move authority.pem to a safe place";
    return std::nullopt;
  }
  Identity founder = new_cluster(node);
  if (!keep_identity(dir, founder, error)) return std::nullopt;
  return founder;
}

bool keep_identity(const std::string& dir, const Identity& identity, std::string* error, std::string* backup_dir) {
  const auto backup = replace_keys(dir, identity);
  if (!backup) *error = backup.error().message;
  if (backup && backup_dir != nullptr) *backup_dir = *backup;
  return backup.has_value();
}

bool keep_pending_identity(const std::string& dir, const Identity& identity, std::string* error) {
  if (replace_file(dir + kPending, identity_pem(identity))) return true;
  *error = file_error("cannot write", dir + kPending).error().message;
  return false;
}

std::optional<Identity> load_pending_identity(const std::string& dir) {
  const auto text = read_secret(dir + kPending);
  return text ? identity_from_pem(*text) : std::nullopt;
}

}  // namespace omig
