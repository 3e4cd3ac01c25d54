// SPDX-License-Identifier: Apache-2.0
// A deputy that sends the file server a sync signal behind each call, so that the tree catches up with the reply
// without another round trip (docs/internals/cache.md).
#pragma once

#include <sys/syscall.h>

#include "homed/host/files/name_client.h"

namespace omig::host {

class SyncingDeputy final : public Deputy {
 public:
  SyncingDeputy(Deputy& deputy, NameClient& names) : deputy_(deputy), names_(names) {}

  // Returns the ticket that covers the latest reply, or 0.
  u64 ticket() const { return ticket_; }

  long execute(u32 nr, std::span<const Argument> arguments) override {
    const DeputyCall call{nr, {arguments.begin(), arguments.end()}};
    return execute_all({&call, 1}).front();
  }
  std::vector<long> execute_all(std::span<const DeputyCall> calls) override {
    const std::optional<SyncCall> sync = names_.sync_call();
    ticket_ = sync ? sync->ticket : 0;
    std::vector<DeputyCall> all(calls.begin(), calls.end());
    if (sync) all.push_back({SYS_rt_tgsigqueueinfo, sync->arguments()});
    std::vector<long> results = deputy_.execute_all(all);
    results.resize(calls.size());
    return results;
  }
  std::optional<wire::Reply> request(wire::Type type, std::span<const u8> body) override {
    ticket_ = 0;
    return deputy_.request(type, body);
  }
  bool tell(wire::Type type, std::span<const u8> body) override { return deputy_.tell(type, body); }
  void await_end(std::chrono::milliseconds limit) override { deputy_.await_end(limit); }

 private:
  Deputy& deputy_;
  NameClient& names_;
  u64 ticket_ = 0;
};

}  // namespace omig::host
