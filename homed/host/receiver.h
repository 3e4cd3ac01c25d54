// SPDX-License-Identifier: Apache-2.0
// Receives one process. This is the other half of RemoteDestination:
//
//   welcome   See which of its files this node has, start an empty guest, and answer.
//   restore   Put the image and the pages in place, and answer "ready".
//   commit    Take the deputies' links, load the filter, and say `running`. The leader's reply is the commit.
//
// After any failure until then the links are closed, and the deputies go on where they were. It runs on the visit's
// tracer.
#pragma once

#include "homed/host/memory/restore.h"
#include "homed/host/migrate/families.h"
#include "homed/host/migrate/page_stream.h"
#include "homed/host/visit.h"

namespace omig::host {

// Fails if a process that asks like this cannot live on this node.
Expected<> check_can_live_here(const MoveRequest& request, const std::string& node, bool mixed_cpus);

class Receiver {
 public:
  // `welcome` says where deputies reach this host, and whether it keeps the connection, which has carried
  // `earlier_moves`.
  Receiver(Visit& visit, const EngineHead& engine, Conversation& source, const MoveRequest& request, Welcome welcome,
           u64 earlier_moves)
      : visit_(visit),
        source_(source),
        request_(request),
        welcome_(std::move(welcome)),
        earlier_moves_(earlier_moves),
        engine_(engine),
        restore_(visit.sandbox(), engine) {}

  // Without `families`, the guest shares no memory with relatives. `ring` is the conversation's.
  Expected<Arrived> run(Families* families, std::shared_ptr<Ring> ring);

 private:
  Expected<> welcome();
  Expected<> find_files(const nlohmann::json& versions);
  Expected<> adapt(const Ranges& guards);
  Expected<> start_guest(GuestTemplate* origin);
  void prepare_guest(const Ranges& inherited);
  Expected<> start_among_relatives(PageStreamReader& stream);
  Expected<> receive_ahead();
  Expected<> restore();
  bool acknowledge(bool may_wait);
  Expected<std::vector<FilePlace>> place_files();
  Expected<> arm_borrowed_views();
  Expected<> take_links();
  std::optional<Arrival> await_link(wire::Role role, i32 tid);
  Expected<> commit();
  bool await_commit(SealedLink& lead);
  bool has_guest_died() const;

  Visit& visit_;
  Conversation& source_;
  const MoveRequest& request_;
  Welcome welcome_;
  const u64 earlier_moves_;
  u64 threads_ = 0;  // The offer has announced so many.
  const EngineHead& engine_;
  Restore restore_;
  Arrived arrived_;
  std::vector<Fd> files_;
  std::vector<Preparation> prepared_;
  Families* families_ = nullptr;
  Family family_;
  std::shared_ptr<Ring> ring_;
};

}  // namespace omig::host
