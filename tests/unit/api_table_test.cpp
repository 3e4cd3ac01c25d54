// SPDX-License-Identifier: Apache-2.0
// The table of operations without any socket: first with made-up rows, then with those of a whole daemon.
#include <gtest/gtest.h>

#include <set>

#include "homed/node/settings.h"
#include "homed/rooms.h"
#include "tests/unit/temporary_directory.h"

namespace omig::api {
namespace {

const uid_t kOwner = geteuid();
constexpr uid_t kStranger = 4'000'000'000;
constexpr pid_t kForeignPid = 77;

Request request_of(uid_t uid, Json body) {
  Request request;
  request.body = std::move(body);
  request.asker.uid = request.asker.gid = uid;
  return request;
}

Json run_call(asio::io_context& io, const OperationTable& table, const Request& request) {
  std::optional<Json> answer;
  asio::co_spawn(io, table.call(request), [&](const std::exception_ptr& thrown, Json result) {
    if (thrown) std::rethrow_exception(thrown);
    answer = std::move(result);
  });
  io.restart();
  while (!answer && io.run_one() != 0) {
  }
  return answer.value();
}

class MadeUpTable : public testing::Test {
 protected:
  Json call(uid_t uid, Json body) { return run_call(io_, table_, request_of(uid, std::move(body))); }

  int handled_ = 0;
  Operation::Handler handler_ = immediate([this](const Request& request) {
    ++handled_;
    return Json{{"ok", true}, {"uid", request.asker.uid}};
  });
  static std::optional<Json> always_busy(const Request&) { return refuse(ErrorCode::busy, "not now"); }
  asio::io_context io_;
  OperationTable table_{{{"open", kAnyone, handler_, nullptr, [](const Json&) -> i64 { return 99; }},
                         {"own", kUser, handler_},
                         {"admin", administrator("reboot it"), handler_},
                         {"busy", administrator("wait"), handler_, always_busy}},
                        [](pid_t pid, const Asker&) { return pid == kForeignPid; }};
};

TEST_F(MadeUpTable, RunsTheHandlerForWhoeverIsPermitted) {
  EXPECT_EQ(call(kStranger, {{"op", "open"}, {"pid", kForeignPid}}).at("uid"), kStranger);
  EXPECT_EQ(call(kStranger, {{"op", "own"}, {"pid", kForeignPid + 1}}).at("uid"), kStranger);
  EXPECT_EQ(call(kOwner, {{"op", "admin"}}).at("uid"), kOwner);
  EXPECT_EQ(call(0, {{"op", "admin"}}).at("uid"), 0);
}

TEST_F(MadeUpTable, ARefusedRequestReachesNoHandler) {
  EXPECT_EQ(call(kStranger, {{"op", "admin"}}),
            (Json{{"ok", false},
                  {"code", "not permitted"},
                  {"reason", "only root and the user who runs this homed may reboot it"}}));
  EXPECT_EQ(call(kStranger, {{"op", "own"}, {"pid", kForeignPid}}).at("code"), "not permitted");
  for (const uid_t uid : {kOwner, kStranger}) EXPECT_EQ(call(uid, {{"op", "busy"}}).at("code"), "busy");
  EXPECT_EQ(call(kOwner, {{"op", "other"}}).at("code"), "unknown");
  EXPECT_EQ(call(kOwner, {{"op", 1}}).at("code"), "unknown");
  for (const char* text : {"[]", "\"open\"", "{"}) EXPECT_EQ(call(kOwner, json_from(text)).at("code"), "invalid");
  EXPECT_EQ(handled_, 0);
}

TEST_F(MadeUpTable, EveryRequestHasACost) {
  EXPECT_EQ(table_.cost_ms({{"op", "open"}}), 99);
  EXPECT_EQ(table_.cost_ms({{"op", "own"}}), OperationTable::kDefaultCost_ms);
  EXPECT_EQ(table_.cost_ms(json_from("{")), OperationTable::kDefaultCost_ms);
}

class DaemonTable : public testing::Test {
 protected:
  Config config() const {
    Config config;
    config.state_dir = config.kept_dir = dir_.path();
    config.name = "node1";
    config.id = 1;
    return config;
  }
  const OperationTable& table() const { return rooms_.control.table(); }
  Json call(uid_t uid, Json body) { return run_call(rooms_.io, table(), request_of(uid, std::move(body))); }

  test::TemporaryDirectory dir_;
  Rooms rooms_{config(), Credentials(dir_.path(), "node1"), true};
};

TEST_F(DaemonTable, OnlyAdministratorsChangeTheNode) {
  const std::set<std::string_view> expected{"bring",  "expel",  "found", "invite",     "join",   "leave",  "load_map",
                                            "policy", "revoke", "set",   "administer", "forget", "notify", "stop"};
  std::set<std::string_view> all;
  std::set<std::string_view> restricted;
  for (const Operation& operation : table().operations()) {
    EXPECT_TRUE(all.insert(operation.op).second) << operation.op << " has two rows";
    if (text_field(call(kStranger, {{"op", operation.op}}), "code") == "not permitted") restricted.insert(operation.op);
  }
  EXPECT_EQ(restricted, expected);
  EXPECT_EQ(call(kStranger, {{"op", "decay"}, {"slow", 990}}).at("code"), "not permitted");
}

TEST_F(DaemonTable, ASettingIsChangedAndReadBack) {
  EXPECT_EQ(call(kOwner, {{"op", "set"}, {"block", true}}).at("ok"), true);
  EXPECT_EQ(call(kStranger, {{"op", "settings"}}).at("settings").at("block"), true);
}

TEST_F(DaemonTable, OnlyAdministratorsSeeWhoIsNotified) {
  EXPECT_EQ(call(kOwner, {{"op", "set"}, {"notify_command", "echo secret"}}).at("ok"), true);
  EXPECT_EQ(call(kOwner, {{"op", "settings"}}).at("settings").at("notify_command"), "echo secret");
  EXPECT_EQ(call(kStranger, {{"op", "settings"}}).at("settings").at("notify_command"), "(hidden)");
}

TEST_F(DaemonTable, OnlyItsUserSeesWhyAProcessCameHome) {
  ASSERT_EQ(mkdir((dir_ / "history").c_str(), 0700), 0);
  monitor::Stay stay{.pid = 5, .uid = kStranger, .reason = "it opened a file", .ended_ms = monitor::wall_clock_ms()};
  monitor::Timeline(dir_ / "history/timeline").put(stay);
  rooms_.monitor.start();
  for (const uid_t uid : {kOwner, kStranger, kStranger + 1})
    EXPECT_EQ(call(uid, {{"op", "timeline"}}).at("stays").at(0).contains("reason"), uid != kStranger + 1);
}

TEST_F(DaemonTable, AnInvalidExpelChangesNothing) {
  for (const Json& seconds : {Json(601), Json(-1), Json("soon")})
    EXPECT_EQ(call(kOwner, {{"op", "expel"}, {"kill_after_s", seconds}}).at("code"), "invalid");
  EXPECT_FALSE(rooms_.daemon.settings.block);
  EXPECT_EQ(call(kOwner, {{"op", "expel"}, {"kill_after_s", 600}}).at("ok"), true);
  EXPECT_TRUE(rooms_.daemon.settings.block);
}

TEST_F(DaemonTable, AnotherUsersProcessIsNotLookedAt) {
  for (const char* op : {"where", "why", "migrate", "place", "job", "decay"})
    EXPECT_EQ(call(kStranger, {{"op", op}, {"pid", getpid()}}).at("code"), "not permitted") << op;
}

awaitable<bool> record_and_hang_up(std::vector<Json>* messages, Json message) {
  messages->push_back(std::move(message));
  co_return false;
}

TEST_F(DaemonTable, InterimMessagesGoToTheFrontEnd) {
  std::vector<Json> messages;
  Request request = request_of(kOwner, {{"op", "place"}, {"pid", getpid()}, {"to", "home"}});
  request.send_interim = [&](const Json& message) { return record_and_hang_up(&messages, message); };
  EXPECT_EQ(run_call(rooms_.io, table(), request).at("ok"), false);
  ASSERT_EQ(messages.size(), 1U);
  EXPECT_EQ(messages[0], (Json{{"ok", true}, {"waiting", true}}));
}

}  // namespace
}  // namespace omig::api
