// SPDX-License-Identifier: Apache-2.0
// What the host makes of single calls. This process plays the guest, and a fake deputy executes calls in it as well.
#include <fcntl.h>
#include <gtest/gtest.h>
#include <linux/close_range.h>
#include <sys/mman.h>
#include <sys/syscall.h>

#include "homed/host/platform/adaptation.h"
#include "homed/host/process/process_table.h"
#include "homed/host/syscall/request.h"

namespace omig::host {
namespace {

class FakeDeputy final : public Deputy {
 public:
  long execute(u32 nr, std::span<const Argument> arguments) override {
    std::array<u64, 6> values{};
    for (size_t i = 0; i < arguments.size(); ++i) {
      const Argument& each = arguments[i];
      const u8* const pointer = each.output.empty() ? each.input.data() : each.output.data();
      values.at(i) = each.is_pointer ? reinterpret_cast<u64>(pointer) : each.value;
    }
    calls.emplace_back(nr, values);
    if (nr == SYS_close_range || nr == SYS_mmap) return 0;  // These would harm the test's own process.
    const long result = syscall(nr, values[0], values[1], values[2], values[3], values[4], values[5]);
    return result < 0 ? -errno : result;
  }
  std::optional<wire::Reply> request(wire::Type /*type*/, std::span<const u8> /*body*/) override {
    return std::nullopt;
  }
  bool tell(wire::Type /*type*/, std::span<const u8> /*body*/) override { return false; }
  void await_end(milliseconds /*limit*/) override {}

  std::vector<std::pair<u32, std::array<u64, 6>>> calls;
};

class HandlersTest : public testing::Test, Tracer::Events, Recaller {
 protected:
  // Like the server, this tries the call without blocking first. That attempt must not reach the deputy.
  Verdict trap(u32 nr, std::array<u64, 6> args) {
    Request request{*syscalls::find(nr), args, *thread, deputy, memory};
    const size_t calls_before = deputy.calls.size();
    Verdict verdict = dispatch(request);
    EXPECT_EQ(deputy.calls.size(), calls_before) << "the event loop would have blocked";
    request.may_block = true;
    return verdict.kind == Verdict::Kind::needs_worker ? dispatch(request) : verdict;
  }

  static Fd file_with(const std::string& text) {
    Fd file(memfd_create("mapped", MFD_CLOEXEC));
    EXPECT_EQ(write(file.get(), text.data(), text.size()), std::ssize(text));
    return file;
  }
  static u64 address_of(const void* pointer) { return reinterpret_cast<u64>(pointer); }

  EventLoop loop{make_epoll_io()};
  WorkerPool workers;
  Tracer tracer{*this};
  ProcessTable processes;
  VisitContext context{
      {.home_uid = 0, .adaptation = std::make_shared<Adaptation>()}, {loop, workers}, tracer, processes, *this};
  std::shared_ptr<Guest> guest = std::make_shared<Guest>(context, HostTid{getpid()}, header(), "test", "");
  std::shared_ptr<GuestThread> thread =
      std::make_shared<GuestThread>(guest, HostTid{gettid()}, HomeTid{gettid()}, Arrival{});
  FakeDeputy deputy;
  GuestMemory memory{gettid()};

 private:
  static image::Header header() {
    image::Header made;
    made.pid = getpid();
    return made;
  }
  void on_stop(pid_t /*tid*/, int /*status*/) override {}
  void on_exit(pid_t /*tid*/, int /*status*/, const rusage& /*used*/) override {}
  void on_tick() override {}
  void checkpoint_for_call(std::shared_ptr<Guest> /*guest*/, std::function<void()> /*freeze_begun*/) override {}
  void recall_for_call(std::shared_ptr<Guest> /*guest*/, std::string /*reason*/,
                       std::function<void()> /*begun*/) override {}
  void recall(std::shared_ptr<Guest> /*guest*/, std::string /*reason*/) override {}
};

TEST_F(HandlersTest, APrivateMappingGetsACopyOfHomesBytes) {
  const Fd file = file_with("the file's bytes");
  const Verdict verdict = trap(SYS_mmap, {0, 4096, PROT_READ, MAP_PRIVATE, static_cast<u64>(file.get()), 0});
  ASSERT_EQ(verdict.kind, Verdict::Kind::run_here);
  EXPECT_EQ(verdict.descriptor_at.value, file.get());
  std::string copy(64, 0);
  copy.resize(static_cast<size_t>(pread(verdict.descriptor->get(), copy.data(), copy.size(), 0)));
  EXPECT_EQ(copy, "the file's bytes");
}

TEST_F(HandlersTest, ASharedMappingThatCouldBeWrittenGoesHome) {
  const Fd file = file_with("bytes");
  for (const u64 prot : {PROT_READ | PROT_WRITE, PROT_READ + 0})
    EXPECT_EQ(trap(SYS_mmap, {0, 4096, prot, MAP_SHARED, static_cast<u64>(file.get()), 0}).kind,
              Verdict::Kind::go_home);
}

TEST_F(HandlersTest, AMissingProgramIsNotPreparedFor) {
  const Verdict verdict = trap(SYS_execve, {address_of("/no/such/program"), 0, 0});
  EXPECT_EQ(verdict.kind, Verdict::Kind::answer);
  EXPECT_EQ(verdict.value, -ENOENT);
}

TEST_F(HandlersTest, OnlyItsOwnFilesOfProcAreComposed) {
  EXPECT_EQ(trap(SYS_open, {address_of("/etc/passwd"), O_RDONLY}).kind, Verdict::Kind::forward);
  EXPECT_EQ(trap(SYS_open, {address_of("/proc/1/status"), O_RDONLY}).kind, Verdict::Kind::forward);
  EXPECT_EQ(trap(SYS_open, {address_of("/proc/self/pagemap"), O_RDONLY}).kind, Verdict::Kind::go_home);
  std::string text(4096, 0);
  const auto read_suspected = [&](const Fd& file) {
    guest->proc_files.suspect(HomeFd{file.get()});
    return trap(SYS_read, {static_cast<u64>(file.get()), address_of(text.data()), text.size()});
  };
  EXPECT_EQ(read_suspected(Fd(open("/proc/1/stat", O_RDONLY | O_CLOEXEC))).kind, Verdict::Kind::forward);
  const Fd own(open("/proc/self/cmdline", O_RDONLY | O_CLOEXEC));
  const Verdict verdict = read_suspected(own);
  ASSERT_EQ(verdict.kind, Verdict::Kind::answer);
  EXPECT_EQ(lseek(own.get(), 0, SEEK_CUR), verdict.value);
  text.resize(static_cast<size_t>(verdict.value));
  EXPECT_EQ(text, read_file("/proc/self/cmdline"));
}

TEST_F(HandlersTest, RootGoesHomeToGiveUpRootForGood) {
  EXPECT_EQ(trap(SYS_setresuid, {~0ULL, 1000, ~0ULL}).kind, Verdict::Kind::forward);
  EXPECT_EQ(trap(SYS_setuid, {1000}).kind, Verdict::Kind::go_home);
}

TEST(DeputyOutputs, MustBeWhatTheResultPromises) {
  std::array<u8, 4> room{};
  const std::array<Argument, 2> arguments{3, Argument::out_up_to(room)};
  const std::array<u8, 6> two_bytes{2, 0, 0, 0, 'a', 'b'};
  EXPECT_TRUE(decode_outputs(2, arguments, two_bytes));
  EXPECT_EQ(room[1], 'b');
  EXPECT_FALSE(decode_outputs(1, arguments, two_bytes));
  EXPECT_FALSE(decode_outputs(3, arguments, two_bytes));
  const std::array<u8, 9> too_many{5, 0, 0, 0, 1, 2, 3, 4, 5};
  EXPECT_FALSE(decode_outputs(5, arguments, too_many));
}

}  // namespace
}  // namespace omig::host
