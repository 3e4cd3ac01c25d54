// SPDX-License-Identifier: Apache-2.0
// A file system with one file for each large file of home that the host's guests map. The guest's own kernel asks for
// the pages that are touched, whoever touches them: the program, one of its system calls, or the host. Any thread may
// use this class.
#pragma once

#include <linux/fuse.h>

#include <condition_variable>
#include <deque>
#include <future>
#include <mutex>

#include "homed/host/store/files.h"
#include "homed/host/store/fuse_mount.h"
#include "lib/os/worker_pool.h"

namespace omig::host {

struct PagedRead {
  FileId file;  // This is its id on this node.
  u64 offset = 0;
  u64 bytes = 0;
  pid_t toucher = 0;  // This thread of this node is waiting for them.
};

// The kernel copies these from the buffers in which they have arrived.
struct PagedBytes {
  std::vector<std::string_view> pieces;
  std::vector<std::shared_ptr<const std::string>> buffers;

  void append(std::string bytes) {
    pieces.push_back(*buffers.emplace_back(std::make_shared<const std::string>(std::move(bytes))));
  }
};

class PagedFiles {
 public:
  // The kernel reads so far around a page that is touched, and twice as far ahead of sequential reads.
  static constexpr u64 kReadAhead = 128U << 10;

  // It runs on a worker, and returns all the bytes or none.
  using Fetch = std::function<PagedBytes(const PagedRead& request)>;

  // The object must live as long as the process.
  PagedFiles(FuseMount mount, WorkerPool& workers, Fetch fetch);

  bool is_usable();
  // Either of these identifies the bytes of a file.
  struct Proof {
    bool is_settled = false;
    std::shared_ptr<const void> name;  // The tree has this node for as long as the file does not change.
  };
  // Returns the file that stands for home's, or none if this node cannot page. Each proven version has a file of its
  // own, whose pages serve later mappings too. Without a proof, pages that were read earlier are dropped.
  Fd open(const struct stat& at_home, const Proof& proof);
  bool contains(int fd) const;
  // Takes the pages of a file from all who map it, so that they are fetched again. Returns false if it is none of
  // these.
  bool drop_pages(FileId id);

 private:
  struct Version {
    FileId at_home;
    std::pair<time_t, long> settled_ctime;
    uintptr_t name = 0;

    bool operator<(const Version& other) const {
      return std::tie(at_home, settled_ctime, name) < std::tie(other.at_home, other.settled_ctime, other.name);
    }
  };
  struct File {
    Version version;
    std::weak_ptr<const void> name;  // It keeps that address from being used again.
    u64 size = 0;
    bool is_stale = false;
    u64 references = 0;  // This counts the kernel's lookups, and the calls of open() that are under way.
  };
  struct Read {
    u64 unique = 0;
    PagedRead request;
    PagedBytes bytes;
  };

  bool start();
  Fd open_number(u64 number) const;
  void serve(std::promise<bool> has_started);
  void take(const fuse_in_header& header, std::span<const u8> body);
  void describe(const fuse_in_header& header, u64 number);
  void reply(u64 unique, int error, std::span<const u8> body = {}) const;
  void reply_in_pieces(u64 unique, int error, std::span<const std::string_view> pieces) const;
  void forget(u64 number, u64 count);
  void fetch_reads();

  FuseMount mount_;
  const int device_ = mount_.device.get();  // After the start only the server's thread has this descriptor.
  WorkerPool& workers_;
  const Fetch fetch_;
  Fd wakeup_;
  std::atomic<dev_t> device_number_ = 0;
  std::once_flag starting_;
  bool is_served_ = false;
  std::mutex dropping_;

  std::mutex mutex_;  // Protects the following fields.
  std::condition_variable asked_;
  std::map<u64, File> files_;
  std::map<Version, u64> numbers_;
  std::deque<std::pair<u64, Fd>> recent_;  // The kernel keeps the pages of a file only while that is open.
  u64 last_number_ = FUSE_ROOT_ID;
  u32 idle_fetchers_ = 1;  // This includes those that are starting.
  std::deque<Read> to_fetch_;
  std::deque<Read> fetched_;
};

}  // namespace omig::host
