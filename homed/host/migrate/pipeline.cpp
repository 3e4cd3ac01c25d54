// SPDX-License-Identifier: Apache-2.0
#include "homed/host/migrate/pipeline.h"

#include <chrono>
#include <nlohmann/json.hpp>

#include "lib/base/clocks.h"
#include "lib/os/proc.h"

namespace omig::host {

Expected<MoveFigures> run_move(MoveSource& source, MoveDestination& destination) {
  const auto started_at = std::chrono::steady_clock::now();
  MoveFigures figures;
  PageStatistics sent;
  if (auto prepared = destination.prepare(source, &sent); !prepared) return failure(prepared.error());
  figures.ahead_ms = ms_since(started_at) - destination.frozen_ms();
  figures.files_ms = destination.files_ms();
  figures.ahead_bytes = sent.bytes;
  if (sent.bytes != 0 || destination.frozen_ms() > 0) {
    figures.memory_bytes = rss_bytes(source.pid());
    figures.anonymous_bytes = anonymous_bytes_of(source.pid());
  }

  const auto frozen_at = std::chrono::steady_clock::now();
  const Expected<Snapshot> snapshot = source.freeze();
  if (!snapshot) return failure(snapshot.error());
  const Expected<> moved =
      destination.transfer(source, *snapshot, &sent).and_then([&] { return destination.commit(source); });
  if (!moved) {
    source.resume();
    return failure(moved.error());
  }
  source.finish();
  figures.freeze_ms = ms_since(frozen_at) + destination.frozen_ms();
  figures.total_ms = ms_since(started_at);
  figures.bytes = sent.bytes;
  figures.link_bytes = sent.bytes - sent.saved_bytes;
  return figures;
}

nlohmann::json move_report(const Expected<MoveFigures>& result) {
  if (!result) {
    // A refusal without a code would be taken for an older release's, and judged by its text.
    const ErrorCode code = result.error().code;
    return {{"ok", false},
            {"reason", result.error().message},
            {"code", code == ErrorCode::failed ? "failed" : name_of(code)}};
  }
  return {{"ok", true},
          {"freeze_ms", result->freeze_ms},
          {"total_ms", result->total_ms},
          {"bytes", result->bytes},
          {"ahead_ms", result->ahead_ms},
          {"files_ms", result->files_ms},
          {"ahead_bytes", result->ahead_bytes},
          {"anonymous_bytes", result->anonymous_bytes},
          {"mapped_files", result->mapped_files},
          {"link_bytes", result->link_bytes},
          {"memory_bytes", result->memory_bytes != 0 ? result->memory_bytes : result->bytes}};
}

}  // namespace omig::host
