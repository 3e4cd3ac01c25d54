// SPDX-License-Identifier: Apache-2.0
#include "homed/node/directories.h"

#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>
#include <filesystem>
#include <stdexcept>
#include <utility>
#include <vector>

#include "lib/base/paths.h"
#include "lib/link/key_store.h"
#include "lib/os/error_text.h"
#include "lib/os/file.h"

namespace omig {

namespace fs = std::filesystem;

namespace {

// The authority, which may be under its staging name (key_store.h), before the certificate that belongs to it.
constexpr const char* kKept[] = {"authority.pem", "authority.pem.new", "identity.pem", "pending-identity.pem",
                                 "revoked.json",  "membership.json",   "settings.json", "tokens.json"};
constexpr const char* kAllowances = "deputy.allow";  // a folder, with a file for each user

std::runtime_error failure(const std::string& what) { return std::runtime_error(what + ": " + error_text()); }

// For others there is nothing in it, or (0711) what they know the name of and may open.
void make_own(const std::string& dir, mode_t mode) {
  if (mkdir(dir.c_str(), 0700) != 0 && errno != EEXIST) throw failure("cannot create " + dir);
  struct stat info {};
  if (stat(dir.c_str(), &info) != 0 || !S_ISDIR(info.st_mode)) throw failure(dir + " is not a directory");
  if (info.st_uid != geteuid()) throw std::runtime_error(dir + " belongs to another user: choose another --state-dir");
  if ((info.st_mode & 07777) != mode && chmod(dir.c_str(), mode) != 0) throw failure("cannot protect " + dir);
}

std::vector<std::string> folders_to_keep(const std::string& dir) {
  std::vector<std::string> names{kAllowances};
  std::error_code none;
  for (const auto& each : fs::directory_iterator(dir, none))
    if (std::string name = each.path().filename(); name.starts_with(kKeyBackupPrefix)) names.push_back(std::move(name));
  return names;
}

// What is to be moved, by name, of what is there.
std::vector<std::string> files_to_keep(const std::string& dir) {
  std::vector<std::string> names;
  for (const char* name : kKept)
    if (access((dir + "/" + name).c_str(), F_OK) == 0) names.emplace_back(name);
  std::error_code none;
  for (const std::string& folder : folders_to_keep(dir))
    for (const auto& each : fs::directory_iterator(dir + "/" + folder, none))
      names.push_back(folder + "/" + each.path().filename().string());
  return names;
}

void copy_file(const std::string& from, const std::string& to) {
  const auto text = read_text_file(from);
  if (!text) throw failure("cannot read " + from);
  if (!replace_file(to, *text)) throw failure("cannot write " + to);
}

// One on a disk that is read-only or full goes without a lock: only another homed is a reason not to start.
Fd lock_kept(const std::string& dir) {
  Fd fd(open((dir + "/homed.lock").c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0600));
  if (fd && flock(fd.get(), LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK)
    throw std::runtime_error("another homed uses " + dir +
                             ": on this machine, or on one that shares it and has the same host name (rename one of "
                             "them, or choose a --state-dir)");
  return fd;
}

void make_kept(const std::string& dir) {
  std::error_code wrong;
  const mode_t before = umask(077);  // as XDG wants ~/.local/state; /var/lib is there
  fs::create_directories(dir, wrong);
  umask(before);
  if (wrong)
    throw std::runtime_error(dir + ", which keeps this node's keys and settings, cannot be created: " +
                             wrong.message() + " (or choose a --state-dir)");
  make_own(dir, 0700);
}

}  // namespace

// By copies, for one of the directories lies in memory. None is removed before all are there, and what a full disk did
// not take leaves nothing behind: so one of the two has everything, whenever this ends.
void take_over(const std::string& from, const std::string& to) {
  const std::vector<std::string> names = files_to_keep(from);
  std::vector<std::string> fresh;
  try {
    for (const std::string& name : names) {
      if (const size_t slash = name.find('/'); slash != std::string::npos)
        make_own(to + "/" + name.substr(0, slash), 0700);
      if (struct stat info{}; lstat((to + "/" + name).c_str(), &info) == 0) continue;
      copy_file(from + "/" + name, to + "/" + name);
      fresh.push_back(name);
    }
    if (!fresh.empty() && !sync_directory(to)) throw failure("cannot flush " + to);
  } catch (const std::runtime_error&) {
    for (const std::string& name : fresh) unlink((to + "/" + name).c_str());
    throw;
  }
  for (const std::string& name : fresh) unlink((from + "/" + name).c_str());
  for (const std::string& folder : folders_to_keep(from)) rmdir((from + "/" + folder).c_str());
}

Fd lock_directory(const std::string& dir) {
  const std::string path = dir + "/homed.pid";
  Fd fd(open(path.c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0600));
  if (!fd) throw failure("cannot open " + path);
  if (flock(fd.get(), LOCK_EX | LOCK_NB) != 0) throw std::runtime_error("a homed is already running on " + dir);
  return fd;
}

std::string prepare_state_dir(const std::string& dir) {
  const bool shared = serves_all_users(dir);
  make_own(dir, shared ? 0711 : 0700);
  make_own(dir + "/hosts", 0700);
  // Programs write their own files of the ledger. Where they are other users', nobody may list it, nor remove
  // another's.
  make_own(dir + "/usage", shared ? 01733 : 0700);
  return canonical_path(dir);
}

KeptDir prepare_kept_dir(const std::string& state_dir, const Log& log) {
  return prepare_kept_dir(state_dir, kept_dir_of(state_dir), log);
}

KeptDir prepare_kept_dir(const std::string& state_dir, const std::string& dir, const Log& log) {
  if (dir == state_dir) return {dir, {}};
  try {
    make_kept(dir);
    Fd lock = lock_kept(dir);
    take_over(state_dir, dir);
    return {dir, std::move(lock)};
  } catch (const std::runtime_error& e) {
    if (access((state_dir + "/identity.pem").c_str(), F_OK) != 0) throw;
    log(std::string(e.what()) + "; this node's keys and settings stay in " + state_dir +
        ", where a reboot may delete them");
    return {state_dir, {}};
  }
}

}  // namespace omig
