// SPDX-License-Identifier: Apache-2.0
// Which of its own files a node lends a guest, and what may be said of files.
#include <fcntl.h>
#include <gtest/gtest.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include <filesystem>
#include <fstream>
#include <future>

#include "homed/host/memory/source.h"
#include "homed/host/store/content_store.h"
#include "homed/host/store/files.h"
#include "homed/process/named_files.h"
#include "lib/os/file.h"
#include "tests/unit/temporary_directory.h"

namespace omig::host {
namespace {

namespace fs = std::filesystem;
using Reader = FileCatalogue::Reader;

const std::string kHashOfAbc = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

TEST(HostFiles, WhatOthersMayWriteIsNotMapped) {
  char name[] = "/tmp/omig-files-XXXXXX";
  ASSERT_NE(mkdtemp(name), nullptr);
  chmod(name, 0755);
  const std::string path = std::string(name) + "/file";
  std::ofstream(path) << "abc";
  chmod(path.c_str(), 0644);
  FileCatalogue catalogue(name);
  const image::File file{path, 3, kHashOfAbc};
  EXPECT_TRUE(catalogue.open_same(file, Reader::anybody));
  EXPECT_FALSE(catalogue.open_same({path, 3, std::string(64, '0')}, Reader::anybody));
  chmod(path.c_str(), 0664);
  EXPECT_FALSE(catalogue.open_same(file, Reader::anybody));
  EXPECT_TRUE(catalogue.open_same(file)) << "it may be sent to others";
  chmod(path.c_str(), 0644);
  if (geteuid() == 0) {
    ASSERT_EQ(chown(path.c_str(), 54'321, 54'321), 0);
    EXPECT_FALSE(catalogue.open_same(file, Reader::anybody));
  }
  fs::remove_all(name);
}

TEST(HostFiles, WhatMayBeOverwrittenInPlaceIsCopied) {
  const test::TemporaryDirectory store, place;
  chmod(place.path().c_str(), 0755);
  const image::File file{place / "program", 3, kHashOfAbc};
  std::ofstream(file.path) << "abc";
  chmod(file.path.c_str(), 0644);
  FileCatalogue catalogue(store.path());
  EXPECT_FALSE(catalogue.open_same(file, Reader::anybody));
  const Fd copy = catalogue.copy_own(file, std::chrono::steady_clock::time_point::max());
  std::ofstream(file.path) << "new";
  EXPECT_EQ(read_to_end(copy.get(), 9), "abc");
}

TEST(HostFiles, WhatOthersMayWriteIsCopiedOnlyIfItIsTheSame) {
  const test::TemporaryDirectory store;
  chmod(store.path().c_str(), 0755);
  FileCatalogue catalogue(store.path());
  const auto copy_of = [&](const char* text, mode_t mode, int seconds = 60) {
    std::ofstream(store / text) << text;
    chmod((store / text).c_str(), mode);
    return catalogue.copy_own({store / text, 3, kHashOfAbc},
                              std::chrono::steady_clock::now() + std::chrono::seconds(seconds));
  };
  EXPECT_FALSE(copy_of("abd", 0666));
  EXPECT_FALSE(copy_of("abcd", 0666));
  EXPECT_FALSE(copy_of("abc", 0222));
  EXPECT_FALSE(copy_of("abc", 0666, 0));
  EXPECT_TRUE(fs::is_empty(store / "files"));
  EXPECT_TRUE(copy_of("abc", 0666));
  std::ofstream(store / "abc") << "new";
  EXPECT_EQ(read_to_end(catalogue.open_same({store / "abc", 3, kHashOfAbc}, Reader::anybody).get(), 9), "abc");
}

TEST(HostFiles, HashesAreRememberedUntilTheFileChanges) {
  char name[] = "/tmp/omig-files-XXXXXX";
  ASSERT_NE(mkdtemp(name), nullptr);
  const std::string path = std::string(name) + "/file";
  std::ofstream(path) << "abc";
  const image::File file{path, 3, kHashOfAbc};
  ASSERT_TRUE(FileCatalogue(name).open_same(file));
  fs::remove_all(std::string(name) + "/file-hashes");
  EXPECT_TRUE(FileCatalogue(name).open_same(file));
  EXPECT_FALSE(fs::exists(std::string(name) + "/file-hashes")) << "it was hashed again";
  std::ofstream(path) << "abd";
  fs::last_write_time(path, fs::last_write_time(path) + std::chrono::seconds(1));
  EXPECT_FALSE(FileCatalogue(name).open_same(file));
  fs::remove_all(name);
}

TEST(HostFiles, AKeyedDigestIsCheckedWithoutKnowingItsKey) {
  const test::TemporaryDirectory directory;
  const std::string path = directory / "file";
  std::ofstream(path) << "abc";
  const Fd fd(open(path.c_str(), O_RDONLY | O_CLOEXEC));
  struct stat status {};
  ASSERT_EQ(fstat(fd.get(), &status), 0);
  const auto digest_under = [&](const std::string& secret) {
    return FileCatalogue(directory.path(), DigestMethod::keyed_by(secret)).hash_of(fd.get(), status);
  };
  // The tag is that of `openssl mac -cipher AES-128-GCM` with the key before it and a nonce of zeros.
  const std::string keyed = "676d6163111111111111111111111111f988cd0131eb057e2619ed22f6dbc0b1";
  EXPECT_EQ(digest_under(std::string(64, '1')), keyed);
  EXPECT_NE(digest_under(std::string(64, '2')).substr(32), keyed.substr(32));
  EXPECT_EQ(digest_under(""), kHashOfAbc);

  FileCatalogue target(directory.path());
  for (const std::string& digest : {keyed, kHashOfAbc}) EXPECT_TRUE(target.open_same({path, 3, digest})) << digest;
  std::ofstream(path) << "abd";
  fs::last_write_time(path, fs::last_write_time(path) + std::chrono::seconds(1));
  for (const std::string& digest : {keyed, kHashOfAbc}) EXPECT_FALSE(target.open_same({path, 3, digest})) << digest;
}

// The second store leaves the file's times alone. In memory, so does the first.
TEST(HostFiles, NoDigestOutlastsAStoreThroughAMapping) {
  const test::TemporaryDirectory directory;
  const std::string path = directory / "file";
  std::ofstream(path) << "xyz";
  const Fd on_disk(open(path.c_str(), O_RDWR | O_CLOEXEC)), in_memory(memfd_create("file", MFD_CLOEXEC));
  for (const int fd : {on_disk.get(), in_memory.get()}) {
    ASSERT_EQ(ftruncate(fd, 3), 0);
    char* const bytes = static_cast<char*>(mmap(nullptr, 3, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0));
    ASSERT_NE(bytes, MAP_FAILED);
    const auto digest_after_storing = [&](std::string_view text) {
      text.copy(bytes, text.size());
      struct stat status {};
      EXPECT_EQ(fstat(fd, &status), 0);
      return FileCatalogue(directory.path()).hash_of(fd, status);
    };
    EXPECT_NE(digest_after_storing("old"), kHashOfAbc);
    EXPECT_EQ(digest_after_storing("abc"), kHashOfAbc);
    munmap(bytes, 3);
  }
}

TEST(HostFiles, AReferenceHoldsOnlyForTheFileThatWasCompared) {
  const test::TemporaryDirectory store;
  const std::string path = fs::canonical("/bin/sh");
  const Fd own(open(path.c_str(), O_RDONLY | O_CLOEXEC));
  struct stat status {};
  ASSERT_EQ(fstat(own.get(), &status), 0);
  const struct stat at_home { .st_ino = 7, .st_size = status.st_size };
  const std::string digest = FileCatalogue(store.path()).hash_of(own.get(), status);
  const image::File file{path, static_cast<u64>(status.st_size), digest};
  EXPECT_FALSE(refer_to_own_file(store.path(), at_home, {path, file.size_bytes, kHashOfAbc}));
  EXPECT_FALSE(open_stored_content(store.path(), at_home));
  if (!is_installed_file(path)) GTEST_SKIP() << path << " does not count as installed";

  ASSERT_TRUE(refer_to_own_file(store.path(), at_home, file));
  struct stat found {};
  ASSERT_EQ(fstat(open_stored_content(store.path(), at_home).get(), &found), 0);
  EXPECT_EQ(found.st_ino, status.st_ino);

  const fs::path reference = fs::directory_iterator(store / "contents")->path();
  const std::string text = read_file(reference);
  std::ofstream(reference) << "1" << text;
  EXPECT_FALSE(open_stored_content(store.path(), at_home)) << "It is of another version.";
  std::ofstream(reference) << text;
  ASSERT_TRUE(open_stored_content(store.path(), at_home));
  chmod(reference.c_str(), 0600);
  EXPECT_FALSE(open_stored_content(store.path(), at_home)) << "It is the beginning of a copy.";
}

TEST(HostFiles, LaterFilesAreHashedWhileSomebodyElseHasTheFirst) {
  char name[] = "/tmp/omig-files-XXXXXX";
  ASSERT_NE(mkdtemp(name), nullptr);
  const fs::path hashes = fs::path(name) / "file-hashes";
  std::vector<MapsLine> lines;
  struct stat status {};
  for (const char* file : {"/first", "/second"}) {
    const std::string path = name + std::string(file);
    std::ofstream(path) << "abc";
    const Fd fd(open(path.c_str(), O_RDONLY | O_CLOEXEC));
    ASSERT_EQ(fstat(fd.get(), &status), 0);
    const FileId id = id_in_maps(fd.get(), status);
    lines.push_back({.device = id.first, .inode = id.second, .path = path});
  }
  // The name under which the first file's hash is made is learned from a child, whose memo is not ours.
  EXPECT_EXIT(_exit(FileCatalogue(name).index_of(lines[0])), testing::ExitedWithCode(0), "");
  const fs::path stored = fs::directory_iterator(hashes)->path();
  const fs::path making = stored.string() + ".making";
  fs::rename(stored, making);
  Fd taken(open(making.c_str(), O_RDONLY | O_CLOEXEC));
  ASSERT_EQ(flock(taken.get(), LOCK_EX), 0);

  FileCatalogue catalogue(name);
  auto index = std::async(std::launch::async, [&] { return catalogue.index_of(lines[0], {&lines[1], 1}); });
  const auto has_hash = [&] {
    return std::ranges::any_of(fs::directory_iterator(hashes),
                               [](const auto& entry) { return entry.path().extension() != ".making"; });
  };
  while (!has_hash() && index.wait_for(std::chrono::milliseconds(1)) != std::future_status::ready) continue;
  EXPECT_FALSE(fs::exists(stored)) << "It has only waited for the first file.";
  taken.reset();
  ASSERT_EQ(index.get(), 0);
  EXPECT_EQ(catalogue.files()[0].digest_hex, kHashOfAbc);
  fs::remove_all(name);
}

TEST(HostFiles, CopiesShareTheirContentsUntilOneChanges) {
  FileCatalogue original("/nonexistent");
  original.adopt({"/a", 1, ""}, FileId{1, 2});
  FileCatalogue copy = original;
  EXPECT_EQ(&copy.files(), &original.files());
  copy.nameless({.device = 1, .inode = 2}, 4096);
  EXPECT_EQ(copy.files().at(0).size_bytes, 4096u);
  EXPECT_EQ(original.files().at(0).size_bytes, 1u);
}

TEST(HostFiles, AHashNamesNoOtherFile) {
  const auto is_taken = [](const std::string& hash) {
    std::vector<image::File> files;
    return files_from_json(nlohmann::json::array({{"/a", 1u, hash, 0u, 0u, 0u}}), &files);
  };
  EXPECT_TRUE(is_taken(kHashOfAbc));
  EXPECT_TRUE(is_taken(""));
  EXPECT_FALSE(is_taken("../../../proc/kmsg"));
  EXPECT_FALSE(is_taken(kHashOfAbc.substr(1) + "/"));
}

}  // namespace
}  // namespace omig::host
