// SPDX-License-Identifier: Apache-2.0
// Sends a frozen guest's calls and bytes to its deputy. They are executed at once, or else staged until the image is
// declared (preload/engine/stage.cpp); a staged call has the result 0.
#pragma once

#include "homed/host/net/deputy_link.h"

namespace omig::host {

class HomeWriter {
 public:
  HomeWriter(DeputyLink& deputy, u32 slot, bool is_staging) : deputy_(deputy), slot_(slot), is_staging_(is_staging) {}

  bool is_staging() const { return is_staging_; }
  void end_staging() { is_staging_ = false; }

  long call(u32 nr, std::initializer_list<Argument> arguments) { return call_all({{nr, arguments}}).front(); }
  // They travel together, so each is executed even if an earlier one has failed. None may have an output.
  std::vector<long> call_all(const std::vector<DeputyCall>& calls);
  // The same. Returns the first error, or 0.
  long first_error_of(const std::vector<DeputyCall>& calls);
  // Nobody waits for its result, and it may fail.
  void try_call(u32 nr, std::initializer_list<Argument> arguments);

  // These return false if the link has broken. There must be kPageHeadroom bytes of room before `bytes`.
  bool write(u64 address, std::span<u8> bytes);
  bool stage_frame(u32 slot, wire::Type type, std::span<const u8> body);
  bool flush();

 private:
  bool stage(const wire::Staged& staged, std::span<const u8> frame);
  bool send(std::span<const u8> bytes);

  DeputyLink& deputy_;
  const u32 slot_;
  bool is_staging_;
  std::vector<u8> unsent_;
  u64 unheard_bytes_ = 0;  // So many have been written since home has said something.
};

}  // namespace omig::host
