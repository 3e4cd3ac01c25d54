// SPDX-License-Identifier: Apache-2.0
#include "homed/host/migrate/mover.h"

#include <fmt/format.h>
#include <malloc.h>
#include <poll.h>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/wait.h>

#include <atomic>
#include <list>
#include <thread>

#include "homed/host/fileserver/file_server.h"
#include "homed/host/migrate/broker_orders.h"
#include "homed/host/migrate/depart.h"
#include "homed/host/migrate/holds.h"
#include "homed/host/net/connection_pool.h"
#include "homed/node/cache.h"
#include "lib/base/fields.h"
#include "lib/os/datagram.h"
#include "lib/os/ring.h"

namespace omig::host {
namespace {

using Json = nlohmann::json;

constexpr size_t kRings = 4;  // Further moves at the same time use plain system calls.
constexpr size_t kMostOrderBytes = 64 << 10;

Expected<DepartOptions> parse_order(const Json& order, DepartOptions options) {
  const auto to = Endpoint::parse(text_field(order, "to"));
  options.pid = field<i32>(order, "pid", 0);
  if (!to || options.pid <= 0) return failure(ErrorCode::invalid, "the order to the mover is malformed");
  options.to = {*to, text_field(order, "node"), Ticket::from_json(order.value("ticket", Json()))};
  options.home_name = text_field(order, "home");
  options.digests = DigestMethod::keyed_by(text_field(order, "digest_secret"));
  options.job = text_field(order, "job");
  options.patience_s = field<u32>(order, "patience", 0);
  options.may_cache = field(order, "cache", false);
  options.quota_free_devices = quota_free_devices_in(order);
  options.borrowed = lending::extents_field(order, "borrowed");
  options.multipath = field(order, "multipath", false);
  options.remote.may_grow_bytes = field<u64>(order, "may_grow", 0);
  options.remote.freezes_at_once = field(order, "freeze_at_once", false);
  options.remote.leaves_queue = field(order, "leaves_queue", false);
  options.freezes_on_retry = field(order, "freeze_on_retry", false);
  options.is_for_load = field(order, "for_load", false);
  options.expects_sharing = field(order, "expects_sharing", false);
  return options;
}

// Each move has a thread to itself. After a failure that thread ends, because only this detaches all of its tracees.
class Mover {
 public:
  Mover(Fd orders, DepartOptions defaults)
      : files_(defaults.cache_dir, defaults.state_dir), orders_(std::move(orders)), defaults_(std::move(defaults)) {
    defaults_.remote.rings = &rings_;
    defaults_.remote.connections = &connections_;
  }

  ~Mover() {
    for (Move& move : idle_) end_thread(move);
  }
  Mover(const Mover&) = delete;
  Mover& operator=(const Mover&) = delete;

  void run() {
    while (orders_ || !moves_.empty()) {
      std::array<pollfd, 2> events{{{orders_.get(), POLLIN, 0}, {ended_.get(), POLLIN, 0}}};
      poll(events.data(), events.size(), expire_connections());
      if (events[1].revents != 0) answer_ended_moves();
      if (events[0].revents != 0) receive_order();
    }
    if (is_retired_) files_.await_sessions();
  }

 private:
  struct Move {
    u64 id = 0;
    // The thread owns these three from a write to `begun` until has_ended is set. Without options it ends.
    std::optional<DepartOptions> options;
    Expected<MoveFigures> result;
    bool has_tracees = false;
    const Fd begun{eventfd(0, EFD_CLOEXEC)};
    std::atomic<bool> has_ended = false;
    std::thread thread;
  };

  // Returns the time-out for poll() after which the next connection expires.
  int expire_connections() {
    const auto now = ConnectionPool::Clock::now();
    const auto next = connections_.expire(now);
    return next ? static_cast<int>(std::chrono::ceil<milliseconds>(*next - now).count()) : -1;
  }

  void receive_order() {
    int passed = -1;
    const ssize_t got = receive_datagram(orders_.get(), packet_.data(), packet_.size(), {&passed, 1}, MSG_DONTWAIT);
    Fd connection(passed);
    if (got < 0 && (errno == EINTR || errno == EAGAIN)) return;
    const Json order = got > 0 ? json_from({packet_.data(), static_cast<size_t>(got)}) : Json();
    if (!order.is_object()) return orders_.reset();
    const std::string op = text_field(order, "op");
    if (op == "files") return serve_files(order, std::move(connection));
    if (op == "hold") return holds_.begin(field<i32>(order, "pid", 0));
    if (op == "release") return holds_.release(field<i32>(order, "pid", 0));
    if (op == "retire") {
      is_retired_ = true;
      return orders_.reset();
    }
    const u64 id = field<u64>(order, "id", 0);
    if (op == "broker")
      return answer(id, carry_out_for_deputy(order, defaults_.state_dir).transform([] { return MoveFigures(); }));
    Expected<DepartOptions> options = parse_order(order, defaults_);
    if (options)
      start(id, std::move(*options));
    else
      answer(id, failure(options.error()));
  }

  void serve_files(const Json& order, Fd connection) {
    SessionNonce nonce{};
    Token secret{};
    if (hex_decode(text_field(order, "nonce"), nonce.data(), nonce.size()) &&
        hex_decode(text_field(order, "secret"), secret.data(), secret.size()))
      files_.add_session(std::move(connection), nonce, secret, wire::Cipher{field<u32>(order, "cipher", 0)},
                         DigestMethod::keyed_by(text_field(order, "digest_secret")));
  }

  void start(u64 id, DepartOptions options) {
    if (idle_.empty()) idle_.emplace_back();
    Move& move = idle_.front();
    try {
      if (!move.begun) throw std::system_error(errno, std::generic_category());
      if (!move.thread.joinable()) move.thread = std::thread([this, &move] { carry_out(move); });
    } catch (const std::system_error& error) {
      idle_.pop_front();
      return answer(id, failure(ErrorCode::busy, fmt::format("busy: the mover cannot start a thread ({}), try again",
                                                             error.code().message())));
    }
    moves_.splice(moves_.end(), idle_, idle_.begin());
    move.id = id;
    move.options = std::move(options);
    move.has_ended = false;
    eventfd_write(move.begun.get(), 1);
  }

  // A held process stays so while homed gets a ticket.
  Expected<MoveFigures> depart_from_hold(DepartOptions& options) {
    if (holds_.has(options.pid))
      if (auto reachable = check_ticket(options); !reachable) return failure(reachable.error());
    Expected<MoveFigures> result;
    const auto attempt = [&] {
      try {
        result = depart(options);
      } catch (const std::exception& error) {
        result = failure(error.what());
      }
    };
    const auto from_hold = [&](FrozenProcess& held) {
      options.held = &held;
      options.remote.freezes_at_once = true;
      attempt();
    };
    if (!holds_.end_with(options.pid, from_hold)) attempt();
    return result;
  }

  void carry_out(Move& move) {
    for (;;) {
      if (eventfd_t count = 0; eventfd_read(move.begun.get(), &count) != 0) continue;
      if (!move.options) return;
      move.result = depart_from_hold(*move.options);
      siginfo_t ignored{};
      move.has_tracees = waitid(P_ALL, 0, &ignored, WEXITED | WSTOPPED | WNOHANG | WNOWAIT | __WALL | __WNOTHREAD) == 0;
      move.has_ended = true;
      eventfd_write(ended_.get(), 1);
    }
  }

  static void end_thread(Move& move) {
    move.options.reset();
    eventfd_write(move.begun.get(), 1);
    move.thread.join();
  }

  // The answer to a failure follows the end of the thread, so that whoever hears of it finds the process running.
  void answer_ended_moves() {
    constexpr size_t kMostIdle = 2;
    eventfd_t count = 0;
    eventfd_read(ended_.get(), &count);
    for (auto next = moves_.begin(); next != moves_.end();) {
      const auto move = next++;
      if (!move->has_ended) continue;
      const bool is_kept = move->result && !move->has_tracees && idle_.size() < kMostIdle;
      if (!is_kept) end_thread(*move);
      answer(move->id, move->result);
      if (is_kept)
        idle_.splice(idle_.begin(), moves_, move);
      else
        moves_.erase(move);
    }
  }

  void answer(u64 id, const Expected<MoveFigures>& result) const {
    Json report = move_report(result);
    if (!result) report["reason"] = result.error().message.substr(0, 8 << 10);  // A target's text can be of any length.
    report["id"] = id;
    const std::string text = report.dump(-1, ' ', false, Json::error_handler_t::replace);
    if (orders_) send(orders_.get(), text.data(), text.size(), MSG_NOSIGNAL);
  }

  FileServer files_;
  bool is_retired_ = false;  // Without that order, the end of the orders means that homed is gone.
  Fd orders_;
  const Fd ended_{eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)};  // A thread writes to it when its move has ended.
  RingPool rings_{kRings};
  ConnectionPool connections_;
  Holds holds_{std::chrono::seconds(1)};  // libomig.so waits as long for a place.
  DepartOptions defaults_;
  std::vector<char> packet_ = std::vector<char>(kMostOrderBytes);
  std::list<Move> moves_, idle_;
};

// A move uses several large buffers. If they went back to the kernel each time, faulting them in again would cost more
// than the rest of a small move.
void keep_freed_memory() {
  mallopt(M_ARENA_MAX, 1);
  mallopt(M_MMAP_THRESHOLD, 1 << 20);
  mallopt(M_TRIM_THRESHOLD, 4 << 20);
}

// Every move holds a few descriptors, and hundreds of moves may run at once.
void raise_descriptor_limit() {
  rlimit limit{};
  getrlimit(RLIMIT_NOFILE, &limit);
  limit.rlim_cur = limit.rlim_max;
  setrlimit(RLIMIT_NOFILE, &limit);
}

}  // namespace

int run_mover(MoverOptions options) {
  keep_freed_memory();
  raise_descriptor_limit();
  DepartOptions defaults;
  defaults.state_dir = defaults.cache_dir = options.state_dir;
  if (options.user) {
    const Expected<> changed = enter_cache_directory(options.state_dir, *options.user);
    if (!changed)
      fmt::print(stderr, "omig-host: the mover remembers hashes only while it runs: {}\n", changed.error().message);
    defaults.cache_dir = changed ? "." : "/nonexistent";
    defaults.root_can_help = true;
    if (const Expected<> dropped = assume_rights(*options.user); !dropped) {
      fmt::print(stderr, "omig-host: {}\n", dropped.error().message);
      return 1;
    }
  }
  Mover(std::move(options.orders), defaults).run();
  // homed trims only its own directory.
  if (options.user) keep_newest(defaults.cache_dir + "/file-hashes", kMostHashes, ~0ull);
  return 0;
}

}  // namespace omig::host
