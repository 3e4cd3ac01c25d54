// SPDX-License-Identifier: Apache-2.0
// Where a process' pages go: in a pre-copy or at the freeze, to another host or home.
#pragma once

#include <functional>
#include <optional>
#include <span>

#include "lib/wire/pages.h"

namespace omig::host {

// A target may overwrite so many bytes in front of the pages that it is given. That saves it a copy for its headers.
inline constexpr size_t kPageHeadroom = 2048;

// These are at most wire::kBatchBytes. The target may overwrite them too.
struct PageRuns {
  std::span<const wire::PageRun> runs;
  std::span<u8> bytes;  // The runs' bytes follow each other.
};

class PageTarget {
 public:
  virtual ~PageTarget() = default;
  // Returns the number of bytes that it has put on the link, or nothing after a failure.
  virtual std::optional<u64> put(const PageRuns& pages) = 0;
  // Ends a round: it sends what was held back, and waits for a receiver that confirms rounds. False means a failure.
  virtual bool sync() = 0;

  bool put_run(u64 address, std::span<u8> bytes) {
    const wire::PageRun run{address, bytes.size()};
    return put({{&run, 1}, bytes}).has_value();
  }
};

// The target for a format in which each run is a message of its own.
class RunTarget final : public PageTarget {
 public:
  explicit RunTarget(std::function<bool(u64 address, std::span<u8> bytes)> send, std::function<bool()> flush = {})
      : send_(std::move(send)), flush_(std::move(flush)) {}

  // The header of each run overwrites the end of the one before, which has been sent by then.
  std::optional<u64> put(const PageRuns& pages) override {
    std::span<u8> rest = pages.bytes;
    for (const wire::PageRun& run : pages.runs) {
      if (!send_(run.address, rest.first(run.bytes))) return std::nullopt;
      rest = rest.subspan(run.bytes);
    }
    return pages.bytes.size();
  }
  bool sync() override { return !flush_ || flush_(); }

 private:
  const std::function<bool(u64, std::span<u8>)> send_;
  const std::function<bool()> flush_;
};

}  // namespace omig::host
