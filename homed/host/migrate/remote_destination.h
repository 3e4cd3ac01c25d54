// SPDX-License-Identifier: Apache-2.0
// Another node as the destination of a move, for a program that leaves home and for a guest that moves on.
//
// A small move on a kept connection takes four round trips:
//   1. the request and the offer of files, answered by the welcome;
//   2. the image and the pages, while the deputies connect;
//   3. the deputies' hello, answered by `running`;
//   4. their reply, after which the target says that the move is committed.
#pragma once

#include <functional>
#include <optional>
#include <vector>

#include "homed/host/migrate/page_stream.h"
#include "homed/host/migrate/pipeline.h"
#include "homed/host/migrate/relatives.h"
#include "lib/link/conversation.h"

namespace omig {
class RingPool;
}

namespace omig::host {

class ConnectionPool;

struct RemoteOptions {
  u64 may_grow_bytes = 0;                 // A process that grows by more while its memory is sent ahead is frozen.
  RingPool* rings = nullptr;              // Without it, pages are sent by plain system calls.
  ConnectionPool* connections = nullptr;  // Without it, the connection is closed after the move.
  bool leaves_queue = false;              // Others use the CPU time that it loses meanwhile.
  bool freezes_at_once = false;           // It does not run while its files are offered and its memory is sent.
};

class RemoteDestination final : public MoveDestination {
 public:
  RemoteDestination(MoveTarget to, RemoteOptions options) : to_(std::move(to)), options_(options) {}

  // Fails with ErrorCode::needs_ticket if the target has no ticket and no kept connection to it works.
  Expected<> prepare(MoveSource& source, PageStatistics* sent) override;
  Expected<> transfer(MoveSource& source, const Snapshot& snapshot, PageStatistics* sent) override;
  // Also fails if the deputies have not decided after 90 seconds.
  Expected<> commit(MoveSource& source) override;
  double files_ms() const override { return files_ms_; }
  double frozen_ms() const override { return frozen_ms_; }

 private:
  using Predicate = std::function<bool()>;

  Expected<> connect();
  Expected<nlohmann::json> send_offer(const FileCatalogue& catalogue);
  Expected<> negotiate(const Offer& offer);
  Expected<> send_files(const nlohmann::json& list, std::span<const image::File> files, const Offer& offer);
  Expected<> check_missing_files(std::span<const image::File> files, std::span<const image::Vma> vmas) const;
  Expected<> probe_link_port() const;
  Expected<> send_ahead(MoveSource& source, PageStatistics* sent);
  Expected<> join_relatives(const PreCopy::Running& process);
  bool end_ahead(pid_t pid, const Snapshot& snapshot);
  bool send_memory(pid_t pid, const Snapshot& snapshot, PageStatistics* sent);

  RunTarget runs_of(u64 kind);
  bool send_run(u64 address, std::span<u8> bytes);
  bool end_runs(std::span<const image::PageRun> last);
  bool flush();

  Expected<nlohmann::json> receive_answer(milliseconds timeout, const Predicate& hurry = {});
  Expected<> receive_acknowledgements(milliseconds timeout, const Predicate& hurry = {});
  Error why_sending_failed(Error fallback);
  Error broke_off() const;
  void call_off();
  void watch_closely();
  void keep_connection();

  const MoveTarget to_;
  const RemoteOptions options_;
  MoveSource* source_ = nullptr;  // prepare() sets it.
  MoveRequest request_;
  Conversation peer_;
  std::shared_ptr<Ring> ring_;
  u64 earlier_moves_ = 0;  // The moves that peer_ has carried before this one.
  Welcome welcome_;
  double files_ms_ = 0, frozen_ms_ = 0;
  size_t threads_ = 0, mappings_ = 0;  // The process had so many at the offer.
  std::vector<Preparation> prepared_;
  Family family_;
  std::optional<FamilyTurn> turn_;
  std::optional<PreCopy> ahead_;
  std::optional<PageStreamWriter> stream_;
  Expected<> round_;          // This is the target's answer to the last round.
  std::vector<u8> unsent_;    // Short runs of pages, which are sent together.
  int unacknowledged_ = 0;    // The steps that were sent and whose answers have not been read.
  bool has_refused_ = false;  // The target has said why the move fails.
  bool is_watched_ = false;
};

}  // namespace omig::host
