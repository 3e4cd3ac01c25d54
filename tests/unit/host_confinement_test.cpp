// SPDX-License-Identifier: Apache-2.0
// What the file server tells a host about a process with and without no_new_privs.
#include <fcntl.h>
#include <gtest/gtest.h>
#include <poll.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>

#include <fstream>
#include <set>

#include "homed/host/fileserver/file_server.h"
#include "lib/image/anchor.h"
#include "lib/link/file_hello.h"
#include "tests/unit/temporary_directory.h"

namespace omig::host {
namespace {

class Confinement : public testing::Test {
 protected:
  using Kind = NameItem::Kind;

  void SetUp() override {
    for (const char* const name : kFiles) std::ofstream(directory_ / name) << "secret";
  }
  void TearDown() override {
    if (child_ <= 0) return;
    kill(child_, SIGKILL);
    waitpid(child_, nullptr, 0);
  }

  // The child has an anchor by which it is away, under a token of zeros.
  void start_guest(bool is_confined) {
    const std::string read = directory_ / "read", located = directory_ / "located", place = directory_ / ".";
    child_ = fork();
    if (child_ == 0) {
      void* const page = mmap(std::bit_cast<void*>(kAnchorAddress), kPageSize, PROT_READ | PROT_WRITE,
                              MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED, -1, 0);
      *static_cast<Anchor*>(page) = {.where = Where::away};
      if (chdir(place.c_str()) != 0 || open(read.c_str(), O_RDONLY) < 0 || open(located.c_str(), O_PATH) < 0) _exit(1);
      if (is_confined) prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
      _exit(raise(SIGSTOP));
    }
    int status = 0;
    ASSERT_EQ(waitpid(child_, &status, WUNTRACED), child_);
    ASSERT_TRUE(WIFSTOPPED(status));
  }

  // Joins, and asks for everything in the directory. Returns the names whose bytes or entries have come.
  std::set<std::string> revealed(u32 heeds_confinement = 1) {
    const Token secret{1};
    std::array<int, 2> ends{};
    EXPECT_EQ(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends.data()), 0);
    const test::TemporaryDirectory state;
    FileServer server(state / ".", state / ".");
    server.add_session(Fd(ends[0]), {}, secret, best_cipher(), DigestMethod::keyed_by(""));
    SessionNonce nonce{};
    EXPECT_TRUE(read_exactly(ends[1], nonce.data(), nonce.size()));
    std::optional<Seals> seals = seals_of(secret, {.cipher = best_cipher()}, false);
    if (!seals) return {};
    NameStream stream(Fd(ends[1]), std::move(*seals), false);
    NameRequest request{1, child_, NameRequest::Join::yes, member_proof({}, secret)};
    request.heeds_confinement = heeds_confinement;
    const std::string folder = directory_of(directory_ / "read");
    NameMessage questions{NameItem::of(Kind::request, "", request), {Kind::look_up, directory_ / "absent"}};
    for (const char* const name : kFiles)
      questions.insert(questions.end(), {{Kind::look_up, directory_ / name},
                                         NameItem::of(Kind::fetch, directory_ / name, Fetch{.blocks = 1})});
    questions.insert(questions.end(), {{Kind::list, folder}, {Kind::survey, folder}});
    EXPECT_TRUE(stream.send(questions));
    std::vector<NameMessage> messages;
    while (messages.empty() || messages.back().back().kind != Kind::done)
      if (pollfd input{stream.fd(), POLLIN, 0}; poll(&input, 1, 20'000) != 1 || !stream.receive(&messages)) return {};
    is_refused_ = messages.back().front().kind == Kind::refused;
    std::set<std::string> names;
    for (const NameItem& item : messages.back())
      if (item.kind == Kind::block || item.kind == Kind::listing) names.insert(item.path.substr(folder.size()));
    return names;
  }

  bool is_refused() const { return is_refused_; }

 private:
  static constexpr std::array kFiles{"read", "located", "closed"};
  test::TemporaryDirectory directory_;
  pid_t child_ = 0;
  bool is_refused_ = false;
};

TEST_F(Confinement, AnOrdinaryProcessGetsEverything) {
  if (prctl(PR_GET_NO_NEW_PRIVS, 0, 0, 0, 0) != 0) GTEST_SKIP() << "every process here has no_new_privs";
  start_guest(false);
  EXPECT_EQ(revealed(), (std::set<std::string>{"", "/closed", "/located", "/read"}));
}

TEST_F(Confinement, AConfinedOneGetsOnlyWhatItHasOpenForReading) {
  start_guest(true);
  EXPECT_EQ(revealed(), std::set<std::string>{"/read"});
}

TEST_F(Confinement, AnOlderHostGetsNoCacheForAConfinedOne) {
  start_guest(true);
  EXPECT_EQ(revealed(0), std::set<std::string>{});
  EXPECT_TRUE(is_refused());
}

}  // namespace
}  // namespace omig::host
