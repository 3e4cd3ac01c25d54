// SPDX-License-Identifier: Apache-2.0
#include "homed/host/host.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <poll.h>
#include <sys/prctl.h>

#include <ranges>

#include "homed/host/coherence/copy_checks.h"
#include "homed/host/fault.h"
#include "homed/host/net/callback.h"
#include "homed/host/net/connection_pool.h"
#include "homed/host/net/homed_link.h"
#include "homed/host/orders.h"
#include "homed/host/platform/adaptation.h"
#include "homed/host/process/pin_reads.h"
#include "homed/host/receiver.h"
#include "homed/host/sandbox/privileges.h"
#include "homed/host/sandbox/walls.h"
#include "lib/base/paths.h"
#include "lib/link/keepalive.h"
#include "lib/os/ring.h"

namespace omig::host {
namespace {

using Json = nlohmann::json;

constexpr size_t kStreamRings = 4;

// What a host makes while it has one thread and may still make it.
struct Equipment {
  Expected<std::unique_ptr<SandboxFactory>> sandboxes;
  EngineHead engine{};
  FuseMount fuse;
};

// A connection from a mover, or from the host that a guest leaves.
struct Source {
  Conversation conversation;
  Json peer;      // homed has said this about the node that asked for the ticket, and gets it back with each admission.
  Json promised;  // The ticket was for this process.
  u64 moves = 0;  // It has carried so many.
};

class Host final : public HomedLink::Events {
 public:
  Host(HostOptions options, Equipment equipment, EventLoop& loop, RingPool& rings)
      : options_(std::move(options)),
        sandboxes_(std::move(equipment.sandboxes)),
        homed_(std::move(options_.listener)),
        door_(options_.token),
        paged_files_(std::move(equipment.fuse), workers_,
                     [this](const PagedRead& request) { return read_pages(request); }),
        services_{loop,
                  workers_,
                  rings,
                  kept_connections_,
                  equipment.engine,
                  [this](milliseconds limit) { return homed_.await_connected(limit); },
                  &paged_files_,
                  [this](Json question) { return homed_.ask(std::move(question)); }} {
    workers_.submit([this] { homed_.run(*this); });
  }

 private:
  // The host does not end while one of these exists.
  using Activity = std::shared_ptr<void>;

  Activity begin_activity() {
    const std::lock_guard lock(mutex_);
    ++activities_;
    return {nullptr, [this](void*) {
              const std::lock_guard again(mutex_);
              --activities_;
              end_if_done();
            }};
  }

  // The mutex is held. Other threads only wait for connections by now, so nothing is taken apart.
  void end_if_done() const {
    if (retired_ && activities_ == 0) _exit(0);
  }

  void retire() {
    const std::lock_guard lock(mutex_);
    retired_ = true;
    end_if_done();
  }

  // A new homed may be of a newer release, so it starts hosts of its own for new guests.
  void on_disconnected() override {
    retire();
    const std::lock_guard lock(mutex_);
    if (!home_at_) return;
    workers_.submit([this, home = *home_at_, connections = connections_] {
      call_home(
          home, [&] { return visits_without_homed(connections); },
          [this](HostMessage link) { take_link(std::move(link)); });
    });
  }

  // Returns nothing once a homed has connected again.
  std::optional<std::vector<CallingVisit>> visits_without_homed(u64 connections_so_far) {
    const std::lock_guard lock(mutex_);
    if (connections_ != connections_so_far) return std::nullopt;
    std::vector<CallingVisit> calling;
    for (const auto& [id, visit] : visits_)
      if (const auto guests = visit->processes().guests(); !guests.empty())
        calling.push_back({id, guests.front()->home_pid.value, visit->token()});
    return calling;
  }

  void on_connected() override {
    const std::lock_guard lock(mutex_);
    ++connections_;
    for (const auto& [id, visit] : visits_) {
      Json pids = Json::array();
      for (const auto& guest : visit->processes().guests())
        if (pids.size() < kMostPidsTold) pids.push_back(guest->home_pid.value);
      homed_.tell({{"op", "visit"}, {"visit", id}, {"token", token_text(*visit)}, {"pids", pids}});
    }
    homed_.tell({{"op", "ready"}});
  }

  void on_message(HostMessage message) override {
    const std::string op = text_field(message.head, "op");
    if (op == "retire") return retire();
    // The kernel drops a connection for which there is no descriptor.
    if (op == "link" && !message.fd) return;
    fcntl(message.fd.get(), F_SETFL, 0);  // homed had it non-blocking.
    if (op == "link") return take_link(std::move(message));
    if (op != "source") return;
    const Activity activity = begin_activity();
    if (field(message.head, "is_last", false)) retire();
    const auto shared = std::make_shared<HostMessage>(std::move(message));
    workers_.submit([this, shared, activity] { take_source(std::move(*shared)); });
  }

  static std::string token_text(const Visit& visit) { return hex_encode(visit.token().data(), visit.token().size()); }

  // Returns the one with this id, or all if that is 0.
  OrderDesk::Visits visits(pid_t id) {
    const std::lock_guard lock(mutex_);
    OrderDesk::Visits found;
    for (auto at = visits_.lower_bound(id); at != visits_.end() && (id == 0 || at->first == id); ++at)
      found.push_back(at->second);
    return found;
  }

  // The visits are held meanwhile, because their guests refer to them.
  PagedBytes read_pages(const PagedRead& request) {
    const OrderDesk::Visits all = visits(0);
    ProcessTable::Guests paging;
    for (const auto& visit : all)
      for (auto& guest : visit->processes().guests())
        if (guest->files.is_paging()) paging.push_back(std::move(guest));
    return read_from_pins(paging, request, check_copy_after_fault);
  }

  void take_link(HostMessage message) {
    wire::Hello hello;
    if (message.bytes.size() < sizeof hello) return;
    std::memcpy(&hello, message.bytes.data(), sizeof hello);
    const auto admit = [this, hello, shared = std::make_shared<HostMessage>(std::move(message))] {
      const auto id = field<pid_t>(shared->head, "visit", 0);
      std::optional<Doorway::Commander> commander;
      const std::span<const u8> record = std::span(shared->bytes).subspan(sizeof hello);
      if (id == 0)
        commander = door_.admit(std::move(shared->fd), hello, record);
      else if (const OrderDesk::Visits found = visits(id); !found.empty())
        commander = found.front()->door().admit(std::move(shared->fd), hello, record);
      if (commander) obey(std::move(*commander), id);
    };
    if (hello.role == wire::Role::thread || hello.role == wire::Role::ear)
      admit();
    else
      workers_.submit(admit);
  }

  void obey(Doorway::Commander commander, pid_t visit) {
    const auto read = [&](void* data, size_t bytes) { return commander.link.receive(data, bytes); };
    OrderDesk desk;
    for (std::optional<Json> order = json_from(commander.first_order); order && order->is_object();
         order = message_from(read, wire::kMaxRecord)) {
      const Activity activity = begin_activity();  // The order may send the last guest away, and must be answered.
      const std::string answer = frame_json(desk.obey(*order, visits(visit)));
      if (answer.empty() || !commander.link.send(answer.data(), answer.size())) return;
    }
  }

  void take_source(HostMessage message) {
    const auto ticket = Ticket::from_json(message.head["ticket"]);
    if (!ticket) return;
    set_keepalive(message.fd.get());
    std::string error;
    const auto source =
        std::make_shared<Source>(Source{Conversation::answer(std::move(message.fd), *ticket, kPeerTimeout, &error),
                                        message.head["peer"], message.head["promised"]});
    if (source->conversation) return host_visit(source);
    fmt::print(stderr, "omig-host: {} of {} has not arrived: {}\n", field<i32>(source->promised, "pid", 0),
               options_.home, error);
  }

  // The source takes a closed connection for a sign that it needs a ticket, and so gets to another host.
  void await_next_move(const std::shared_ptr<Source>& source) {
    services_.loop.watch(source->conversation.fd(), [this, source] {
      workers_.submit([this, source] {
        const Activity activity = begin_activity();
        if (!retired_) return host_visit(source);
        // Letting go of it would not close it while a visit lasts that has come this way.
        shutdown(source->conversation.fd(), SHUT_RDWR);
      });
    });
  }

  // Receives a process. This thread then traces it until its visit has ended.
  void host_visit(std::shared_ptr<Source> source) {
    const std::optional<Json> message = source->conversation.receive();
    std::optional<MoveRequest> request = MoveRequest::from_json(message.value_or(nullptr), Uptime::now());
    if (!request) return message ? refuse(*source, 0, {ErrorCode::invalid, "malformed move request"}) : void();
    if (request->boot_id == boot_id()) request->ahead = {};
    const Expected<std::shared_ptr<Visit>> visit = create_visit(*source, *request);
    if (!visit) return refuse(*source, request->pid, visit.error());
    prctl(PR_SET_NAME, "visit");
    const Expected<> arrived =
        admit(**visit, *source, *request).and_then([&] { return receive(**visit, source, *request); });
    if (!arrived) refuse(*source, request->pid, arrived.error());
    source.reset();
    if (!retired_) workers_.submit([this] { (*sandboxes_)->make_ahead(); });
    if (arrived) (*visit)->serve();
    retire_if_broken();
    end_visit(**visit);
    prctl(PR_SET_NAME, "worker");
  }

  void refuse(Source& source, i32 pid, const Error& error) const {
    source.conversation.send(move_report(failure(error)));
    fmt::print(stderr, "omig-host: {} of {} has not arrived: {}\n", pid, options_.home, error.message);
    // Closing with unread bytes would reset the connection, and the source might never read the reason.
    shutdown(source.conversation.fd(), SHUT_WR);
    std::array<char, 4096> ignored{};
    Patience(milliseconds(200)).until([&](milliseconds slice) {
      return read_some(source.conversation.fd(), ignored.data(), ignored.size(), slice) == 0 && errno != ETIMEDOUT;
    });
  }

  // A node short of memory may kill the process that makes sandboxes. homed then starts another host.
  void retire_if_broken() {
    if (sandboxes_ && !(*sandboxes_)->is_broken()) return;
    retired_ = true;
    homed_.tell({{"op", "retired"}});
  }

  Expected<std::shared_ptr<Visit>> create_visit(const Source& source, const MoveRequest& request) {
    const bool as_promised = source.moves > 0 || request.pid == field<i32>(source.promised, "pid", 0);
    if (!as_promised || request.home != options_.home || (options_.uid >= 0 && request.uid != options_.uid))
      return failure("the ticket was for another process");
    retire_if_broken();
    if (!sandboxes_) return failure(sandboxes_.error());
    Expected<std::unique_ptr<Sandbox>> sandbox = (*sandboxes_)->take();
    if (!sandbox && retired_ && source.moves > 0) return failure(ErrorCode::needs_ticket, "its host is ending");
    if (!sandbox && retired_ && has_made_sandbox_)
      return failure(ErrorCode::busy, fmt::format("busy: its host on {} is ending, try again", options_.node));
    if (!sandbox) return failure(sandbox.error());
    has_made_sandbox_ = true;
    VisitFacts facts{.node = options_.node,
                     .store = ".",
                     .home_name = request.home,
                     .home_uid = request.uid,
                     .adaptation = std::make_shared<Adaptation>(request),
                     .moves = request.moves + 1,
                     .version = request.version,
                     .may_cache = request.may_cache,
                     .groups_digest = request.groups_digest,
                     .quota_free_devices = request.quota_free_devices,
                     .token = source.conversation.link_token(source.moves)};
    try {
      auto visit = std::make_shared<Visit>(services_, std::move(facts), std::move(*sandbox));
      const std::lock_guard lock(mutex_);
      return visits_[visit->id()] = visit;
    } catch (const std::exception& error) {
      return failure(ErrorCode::not_now, error.what());
    }
  }

  // A file server takes only processes that have its own groups, so each set of groups needs its own session.
  NameCache& names_for(u32 groups_digest) {
    constexpr size_t kMostSessions = 8;
    const std::lock_guard lock(mutex_);
    if (names_.size() >= kMostSessions && !names_.contains(groups_digest)) groups_digest = 0;
    return names_.try_emplace(groups_digest, workers_).first->second;
  }

  // homed checks its limits, and from then on passes the visit's links here.
  Expected<> admit(Visit& visit, const Source& source, const MoveRequest& request) {
    const u64 rss_bytes = source.moves == 0 ? field<u64>(source.promised, "rss_bytes", 0) : request.rss_bytes;
    const std::optional<Json> answer = homed_.ask({{"op", "admit"},
                                                   {"visit", visit.id()},
                                                   {"token", token_text(visit)},
                                                   {"pid", request.pid},
                                                   {"uid", request.uid},
                                                   {"rss_bytes", rss_bytes},
                                                   {"peer", source.peer}});
    if (!answer) return failure(ErrorCode::not_now, fmt::format("the homed of {} does not answer", options_.node));
    if (!field(*answer, "ok", false))
      return failure(error_code_named(text_field(*answer, "code")), text_field(*answer, "reason"));
    NameCache& names = names_for(request.groups_digest);
    if (const auto home = Endpoint::parse(text_field(*answer, "home_at"))) {
      names.set_home(*home);
      const std::lock_guard lock(mutex_);
      home_at_ = home;
    }
    if (request.may_cache && field(*answer, "cache", false)) visit.use_cache(names);
    const bool mixed_cpus = field(*answer, "mixed_cpus", false);
    visit.facts().adaptation->allow_mixed_cpus(mixed_cpus);
    return check_can_live_here(request, options_.node, mixed_cpus);
  }

  Expected<> receive(Visit& visit, const std::shared_ptr<Source>& source, const MoveRequest& request) {
    Welcome welcome{Endpoint::parse(options_.address).value_or(Endpoint{})};
    welcome.keeps = request.keeps && options_.uid >= 0 && !retired_;
    if (!request.exports_token) welcome.token = visit.token();
    Conversation& conversation = source->conversation;
    const std::shared_ptr<Ring> ring = services_.rings.borrow();
    conversation.use_ring(ring);
    Receiver receiver(visit, services_.engine, conversation, request, welcome, source->moves);
    Expected<Arrived> arrived = receiver.run(retired_ ? nullptr : &families_, ring);  // No relative follows then.
    conversation.use_ring(nullptr);
    if (!arrived) return failure(arrived.error());
    visit.adopt(std::move(*arrived));
    const bool told = conversation.send({{"ok", true}, {"committed", true}});
    fault_point("arrive-committed");
    ++source->moves;
    if (told && welcome.keeps) await_next_move(source);
    return {};
  }

  // homed hears of it while the id still names this visit's init.
  void end_visit(Visit& visit) {
    {
      const std::lock_guard lock(mutex_);
      visits_.erase(visit.id());
      homed_.tell({{"op", "ended"}, {"visit", visit.id()}});
    }
    visit.end();
  }

  static constexpr size_t kMostPidsTold = 64;

  HostOptions options_;
  const Expected<std::unique_ptr<SandboxFactory>> sandboxes_;
  WorkerPool workers_;
  Families families_{workers_, [this] { return (*sandboxes_)->make_template(); }};
  HomedLink homed_;
  Doorway door_;
  ConnectionPool kept_connections_;
  PagedFiles paged_files_;
  const HostServices services_;
  std::atomic<bool> retired_ = false;  // It takes no more guests on kept connections, and ends with its last one.
  std::atomic<bool> has_made_sandbox_ = false;

  std::mutex mutex_;  // Protects the following fields, and keeps what homed is told about visits in order.
  std::map<u32, NameCache> names_;  // The key is a digest of groups. No entry is ever removed.
  std::map<pid_t, std::shared_ptr<Visit>> visits_;
  size_t activities_ = 0;
  u64 connections_ = 0;  // So many homeds have connected.
  std::optional<Endpoint> home_at_;
};

Equipment equip(const HostOptions& options) {
  Equipment equipment{.fuse = mount_fuse(uid_of_host())};
  try {
    equipment.sandboxes = SandboxPrograms::open().and_then([&](const SandboxPrograms& programs) {
      equipment.engine = load_engine_head(find_binary("omig-engine"));
      const auto groups = options.groups | std::views::transform(&Fd::get) | std::ranges::to<std::vector>();
      return drop_root_into(options.store).and_then([&] { return SandboxFactory::start(programs, groups); });
    });
  } catch (const std::exception& error) {
    equipment.sandboxes = failure(error.what());
  }
  return equipment;
}

}  // namespace

void run_host(HostOptions options) {
  give_up_the_others();
  Equipment equipment = equip(options);
  options.groups.clear();
  Conversation::prepare_for_tickets();  // guest_cpu holds as soon as the host says that it is ready.
  RingPool rings(kStreamRings);
  Expected<std::unique_ptr<SocketIo>> ring = make_ring_io();
  EventLoop loop(ring ? std::move(*ring) : make_epoll_io());
  try {
    give_up_calls();
  } catch (const std::exception& error) {
    equipment.sandboxes = failure(ErrorCode::unfit, error.what());
  }
  const Host host(std::move(options), std::move(equipment), loop, rings);
  loop.run();
  _exit(1);
}

}  // namespace omig::host
