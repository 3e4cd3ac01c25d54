// SPDX-License-Identifier: Apache-2.0
// A deputy as the target of a pre-copy (lib/wire/pages.h).
#pragma once

#include <deque>

#include "homed/host/memory/pre_copy.h"
#include "homed/host/net/deputy_link.h"
#include "lib/base/error.h"
#include "lib/link/sealed_stream.h"

namespace omig::host {

class DeputyPages final : public PageTarget {
 public:
  // All fails once `is_called_off` is true.
  DeputyPages(DeputyLink& deputy, std::shared_ptr<Ring> ring, std::function<bool()> is_called_off)
      : deputy_(deputy), stream_(deputy.link(), std::move(ring)), is_called_off_(std::move(is_called_off)) {}
  // Reads the replies that are still to come, so that the link can be used for other things.
  ~DeputyPages() override { await_replies(0); }
  DeputyPages(const DeputyPages&) = delete;
  DeputyPages& operator=(const DeputyPages&) = delete;

  // Tells the pre-copy what home has in these ranges. Returns those of them in which home may have other pages too.
  Ranges ask_for_digests(const Ranges& ranges, PreCopy& pre_copy);

  std::optional<u64> put(const PageRuns& batch) override;
  bool sync() override;
  // After a failure, this returns its cause.
  Error error() const;

 private:
  void ask_for_reply();
  bool await_replies(size_t may_remain);

  DeputyLink& deputy_;
  SealedStream stream_;
  const std::function<bool()> is_called_off_;
  BatchEncoder encoder_;
  std::deque<u64> awaited_;
  u64 unasked_bytes_ = 0;
  long error_ = 0;
};

}  // namespace omig::host
