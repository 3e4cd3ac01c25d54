// SPDX-License-Identifier: Apache-2.0
// The source's half of a move's protocol, against a scripted target and with a process that has no memory to send.
#include <gtest/gtest.h>
#include <poll.h>
#include <sys/ptrace.h>
#include <sys/wait.h>

#include <csignal>

#include "homed/host/memory/source.h"
#include "homed/host/migrate/remote_destination.h"
#include "homed/host/net/connection_pool.h"
#include "tests/unit/conversations.h"

namespace omig::host {
namespace {

using Json = nlohmann::json;

const Json kOk = {{"ok", true}};

// The pipeline checks that the process is still frozen after its pages were read, so there is a real one.
class EmptySource final : public MoveSource {
 public:
  EmptySource() : pid_(fork()) {
    if (pid_ == 0) {
      close_range(3, ~0u, 0);  // Its copies would keep the connections open.
      ptrace(PTRACE_TRACEME);
      raise(SIGSTOP);
      _exit(0);
    }
    waitpid(pid_, nullptr, 0);
  }
  ~EmptySource() override {
    kill(pid_, SIGKILL);
    waitpid(pid_, nullptr, 0);
  }
  EmptySource(const EmptySource&) = delete;
  EmptySource& operator=(const EmptySource&) = delete;

  pid_t pid() const override { return pid_; }
  Expected<Offer> offer() override { return Offer{{.pid = pid_, .home = "one", .uid = 7}, &files_}; }
  Expected<std::optional<WriteTracker>> track_writes(std::span<const Preparation>) override { return std::nullopt; }
  Expected<Snapshot> freeze() override { return Snapshot(); }
  Expected<> redirect(const Route& to) override {
    route.set_value(to);
    return {};
  }
  std::optional<bool> has_left() override { return decision; }
  void resume() override { was_resumed = true; }
  void finish() override {}

  std::promise<Route> route;
  std::optional<bool> decision = false;
  bool was_resumed = false;

 private:
  pid_t pid_;
  FileCatalogue files_{"/nonexistent"};
};

class RemoteMove : public testing::Test {
 protected:
  // The script plays the target, and is told when the deputies have been redirected.
  using Script = std::function<void(std::future<Route>& redirected)>;

  static void SetUpTestSuite() { signal(SIGPIPE, SIG_IGN); }

  Expected<MoveFigures> move(bool with_ticket, const Script& script, bool deputies_commit = false) {
    EmptySource source;
    source.decision = deputies_commit;
    auto redirected = source.route.get_future();
    auto target = std::async(std::launch::async, [&] {
      if (with_ticket) peer_ = test::answer_ticket(listener_, ticket_);
      script(redirected);
    });
    RemoteDestination destination({at_, "two", with_ticket ? std::optional(ticket_) : std::nullopt},
                                  {.connections = &pool_});
    Expected<MoveFigures> moved = run_move(source, destination);
    target.get();
    was_resumed_ = source.was_resumed;
    return moved;
  }

  void hear_offer() {
    const Json request = peer_.receive().value_or(Json::object());
    EXPECT_EQ(request.value("keeps", false), true);
    EXPECT_TRUE(request.contains("rss_bytes"));
    EXPECT_TRUE(peer_.receive().value_or(Json::object()).contains("files"));
  }

  // Reads all that the source sends without acknowledging any of it.
  void hear_process(bool keeps) {
    hear_offer();
    peer_.send(Welcome{.door = at_, .keeps = keeps}.to_json());
    const auto read_some = [&](void* to, size_t most) { return peer_.read_some(to, most); };
    image::Header header;
    EXPECT_TRUE(receive_runs(read_some, {}, nullptr, nullptr));
    EXPECT_TRUE(peer_.read(&header, sizeof header));
    EXPECT_TRUE(receive_runs(read_some, {}, nullptr, nullptr));
  }

  // All answers travel in one record, so that only the first of them could be found by polling the socket.
  void answer(std::initializer_list<Json> answers) {
    std::string frames;
    for (const Json& each : answers) frames += frame_json(each);
    peer_.write(frames.data(), frames.size());
  }

  static bool comes(const std::future<Route>& redirected, milliseconds limit = kPeerTimeout) {
    return redirected.wait_for(limit) == std::future_status::ready;
  }

  Script accept_as_move_number(u64 earlier_moves) {
    return [this, earlier_moves](std::future<Route>& redirected) {
      hear_process(true);
      ASSERT_TRUE(comes(redirected)) << "the deputies must not wait for the target to be ready";
      EXPECT_EQ(redirected.get().token, peer_.link_token(earlier_moves));
      answer({kOk, kOk, {{"ok", true}, {"committed", true}}});
    };
  }

  ErrorCode code_without_target() {
    const auto moved = move(false, [](auto&) {});
    return moved ? ErrorCode::failed : moved.error().code;
  }

  const Fd listener_ = listen_tcp({{127, 0, 0, 1}, 0});
  const Endpoint at_ = local_endpoint(listener_.get());
  const Ticket ticket_ = Ticket::fresh();
  ConnectionPool pool_;
  Conversation peer_;  // The target's end.
  bool was_resumed_ = false;
};

TEST_F(RemoteMove, OnlyTheFirstMoveNeedsATicket) {
  EXPECT_EQ(code_without_target(), ErrorCode::needs_ticket);
  EXPECT_TRUE(move(true, accept_as_move_number(0)));
  EXPECT_TRUE(move(false, accept_as_move_number(1)));
  EXPECT_TRUE(move(false, accept_as_move_number(2)));
  EXPECT_NE(peer_.link_token(1), peer_.link_token(2));
}

TEST_F(RemoteMove, AnOlderTargetIsWaitedForAndItsConnectionIsClosed) {
  EXPECT_TRUE(move(true, [&](std::future<Route>& redirected) {
    hear_process(false);
    EXPECT_FALSE(comes(redirected, milliseconds(100)));
    answer({kOk, kOk});
    EXPECT_TRUE(comes(redirected));
    answer({kOk});
  }));
  EXPECT_EQ(code_without_target(), ErrorCode::needs_ticket);
}

TEST_F(RemoteMove, AConnectionThatDiesBeforeTheWelcomeAsksForATicket) {
  ASSERT_TRUE(move(true, accept_as_move_number(0)));
  const auto moved = move(false, [&](auto&) {
    hear_offer();
    peer_.end();
  });
  ASSERT_FALSE(moved);
  EXPECT_EQ(moved.error().code, ErrorCode::needs_ticket);
}

TEST_F(RemoteMove, ARefusalKeepsItsCodeAndEndsTheConnection) {
  ASSERT_TRUE(move(true, accept_as_move_number(0)));
  const auto moved = move(false, [&](auto&) {
    hear_offer();
    answer({{{"ok", false}, {"reason", "full"}, {"code", "not now"}}});
  });
  ASSERT_FALSE(moved);
  EXPECT_EQ(moved.error().code, ErrorCode::not_now);
  EXPECT_EQ(code_without_target(), ErrorCode::needs_ticket);
}

TEST_F(RemoteMove, ATargetThatFailsAfterTheRedirectionIsStillHeard) {
  const auto moved = move(true, [&](std::future<Route>& redirected) {
    hear_process(true);
    EXPECT_TRUE(comes(redirected));
    answer({kOk, {{"ok", false}, {"reason", "a page did not fit"}}});
    EXPECT_TRUE(peer_.receive().value_or(Json::object()).contains("called_off"));
  });
  ASSERT_FALSE(moved);
  EXPECT_TRUE(moved.error().message.starts_with("a page did not fit; if this persists")) << moved.error().message;
  EXPECT_TRUE(was_resumed_);
}

TEST_F(RemoteMove, TheDeputiesDecideIfTheLastAnswerIsLost) {
  const Script vanish = [&](std::future<Route>& redirected) {
    hear_process(true);
    EXPECT_TRUE(comes(redirected));
    peer_.end();
  };
  EXPECT_TRUE(move(true, vanish, true));
  EXPECT_FALSE(was_resumed_);
  EXPECT_EQ(code_without_target(), ErrorCode::needs_ticket);
}

TEST(ConnectionPool, KeepsUsersApartAndDropsWhatIsOldOrClosed) {
  const ConnectionPool::Key key{{{10, 0, 0, 2}, 1}, "one", 7};
  const auto start = ConnectionPool::Clock::now();
  const auto limit = start + ConnectionPool::kIdleLimit;
  ConnectionPool pool;
  std::array<test::ConversationPair, 3> pairs;
  for (u64 i = 0; i < pairs.size(); ++i) pool.put(key, {std::move(pairs[i].caller), i}, start);
  EXPECT_FALSE(pool.take({key.target, "one", 8}, start));
  EXPECT_FALSE(pool.take({key.target, "two", 7}, start));

  pairs[2].answerer.end();
  const auto taken = pool.take(key, start);
  ASSERT_TRUE(taken);
  EXPECT_EQ(taken->moves, 1u);

  EXPECT_EQ(pool.expire(start), limit);
  EXPECT_EQ(pool.expire(limit), std::nullopt);
  EXPECT_FALSE(pairs[0].answerer.receive());
  EXPECT_EQ(errno, 0);
}

}  // namespace
}  // namespace omig::host
