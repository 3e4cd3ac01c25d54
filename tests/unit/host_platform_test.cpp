// SPDX-License-Identifier: Apache-2.0
// The parts that adapt a visit to an unlike machine, with processors that no test machine has. `tools/dev machines`
// tests them together.
#include <gtest/gtest.h>
#include <sys/mman.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/wait.h>

#include <random>

#include "homed/host/platform/adaptation.h"
#include "homed/host/platform/registers.h"
#include "homed/host/ptrace/trace.h"
#include "lib/base/clocks.h"
#include "lib/cluster/processor.h"
#include "lib/image/xsave.h"

namespace omig::host {
namespace {

const XsaveLayout kHaswell{{2, 576}};
const XsaveLayout kSkylake{{2, 576}, {3, 960}, {4, 1024}, {5, 1088}, {6, 1152}, {7, 1664}, {9, 2688}};
const XsaveLayout kIceLake{{2, 576}, {5, 1088}, {6, 1152}, {7, 1664}, {9, 2688}};
const XsaveLayout kZen4{{2, 576}, {5, 832}, {6, 896}, {7, 1408}, {9, 2432}};

CpuFeatures level(std::string_view name) { return features_of_level(name).value_or(CpuFeatures()); }

Platform platform_of(std::string_view name, const XsaveLayout& layout) {
  return {.xsave = layout, .machine = Machine{level(name), ~u64{0}, 4, 0}};
}

std::string objection(const Platform& home, const Platform& here, const std::string& baseline, bool may_show_more) {
  const Expected<> fits = check_processor(home, here, baseline, may_show_more, "two");
  return fits ? "" : fits.error().message;
}

TEST(Processors, AMissingFeatureRefusesUnlessTheBaselineLacksItToo) {
  const Platform home = platform_of("x86-64-v4", kIceLake);
  const Platform older = platform_of("x86-64-v3", kHaswell);
  EXPECT_TRUE(objection(home, older, "", true).starts_with("missing CPU feature avx512f on two"));
  EXPECT_NE(objection(home, older, "x86-64-v4", true), "");
  EXPECT_EQ(objection(home, older, "x86-64-v3", false), "");
  EXPECT_EQ(objection(home, platform_of("x86-64-v4", kZen4), "", false), "");
}

TEST(Processors, FurtherFeaturesMustBeHiddenOrAccepted) {
  const Platform home = platform_of("x86-64-v2", kHaswell);
  const Platform newer = platform_of("x86-64-v3", kHaswell);
  EXPECT_NE(objection(home, newer, "", false).find("cannot hide it: fma"), std::string::npos);
  EXPECT_EQ(objection(home, newer, "", true), "");
}

TEST(Processors, TheDynamicLoaderMustNotOverrunItsStack) {
  EXPECT_FALSE(loader_has_room(LoaderSaves::xsave, kHaswell, kIceLake));
  EXPECT_TRUE(loader_has_room(LoaderSaves::xsavec, kHaswell, kSkylake));
  EXPECT_FALSE(loader_has_room(LoaderSaves::xsavec, kZen4, kSkylake));  // MPX moves AVX-512's registers back.
  EXPECT_TRUE(loader_has_room(LoaderSaves::xsavec, kSkylake, kZen4));
  const Platform home = platform_of("x86-64-v3", kHaswell);
  EXPECT_NE(objection(home, platform_of("x86-64-v4", kIceLake), "", true).find("more registers"), std::string::npos);
  EXPECT_EQ(objection(home, platform_of("x86-64-v4", kIceLake), "x86-64-v2", true), "");
}

TEST(Processors, GossipTellsTheSameBeforehand) {
  const cluster::Processor old{level("x86-64-v2"), level("x86-64-v2"), false};
  const cluster::Processor plain{level("x86-64-v4"), level("x86-64-v4"), false};
  const auto lenient = cluster::processor_from_json(cluster::to_json({level("x86-64-v4"), level("x86-64-v2"), true}));
  ASSERT_TRUE(lenient);
  EXPECT_FALSE(old.can_run_programs_of(plain));
  EXPECT_FALSE(plain.can_run_programs_of(old));
  EXPECT_TRUE(old.can_run_programs_of(lenient.value_or(plain)));
  EXPECT_TRUE(lenient.value_or(plain).can_run_programs_of(old));
  for (const char* text : {"", "1", "1:", "1:2:3", "x:1", "1:11111111111111111"}) EXPECT_FALSE(cpu_features_from(text));
}

TEST(Processors, GuestsOfASmallHomeSeeOnlyTheirPartOfALargeNode) {
  const cluster::Processor small{.possible_cpus = 2};
  const auto gossiped = [](const cluster::Processor& told) {
    return cluster::processor_from_json(to_json(told)).value();
  };
  EXPECT_EQ(gossiped({.possible_cpus = 8}).cpus_for_guests_of(gossiped(small), 8), 2);
  EXPECT_EQ(gossiped({.possible_cpus = 8, .lends_all_cpus = true}).cpus_for_guests_of(small, 8), 8);
  EXPECT_EQ(small.cpus_for_guests_of({.possible_cpus = 8}, 2), 2);
  const auto runnable = [](double all, double guests) {
    return cluster::load_of_first_cpus({.cpus = 8, .runnable = all}, 2, guests).runnable;
  };
  EXPECT_EQ(runnable(6, 0), 0) << "the node's own work fits on the other CPUs";
  EXPECT_EQ(runnable(4, 4), 4);
  EXPECT_EQ(runnable(9, 1), 3);
  EXPECT_EQ(runnable(1, 5), 1) << "sleeping guests are no load";
}

TEST(Processors, CpuidShowsOnlyTheChosenFeatures) {
  const CpuidTable table = CpuidTable::from_json(CpuidTable::of_this_processor().to_json()).value_or(CpuidTable());
  constexpr u32 kSse42 = 1U << 20;
  EXPECT_EQ(table.answer(0, 5, {}), cpuid(0, 0));
  EXPECT_NE(table.answer(1, 0, own_cpu_features())[2] & kSse42, 0U);
  EXPECT_EQ(table.answer(1, 0, {})[2] & kSse42, 0U);
  for (const char* text : {"[]", "[[1]]", "[[1,2,3,4,5,-6]]", "{}"})
    EXPECT_FALSE(CpuidTable::from_json(nlohmann::json::parse(text))) << text;
}

TEST(Registers, GoFromIntelsLayoutToAmdsAndBack) {
  const auto thread = std::make_unique<image::Thread>();
  thread->xsave_bytes = 2696;
  const u64 in_use = 0x2e7;
  std::memcpy(&thread->xsave[image::kXsaveInUseAt], &in_use, sizeof in_use);
  for (const auto& [component, offset] : kIceLake) thread->xsave[offset + 7] = static_cast<u8>(component);
  for (const auto& [from, to] : {std::pair{kIceLake, kZen4}, std::pair{kZen4, kIceLake}}) {
    ASSERT_TRUE(convert_xsave(thread.get(), from, to));
    for (const auto& [component, offset] : to) EXPECT_EQ(thread->xsave[offset + 7], component);
    EXPECT_EQ(thread->xsave_bytes, to.at(9) + 8);
  }
  EXPECT_FALSE(convert_xsave(thread.get(), kIceLake, kHaswell));
  EXPECT_EQ(thread->xsave_bytes, 832U);
}

TEST(KernelAbilities, ACallIsAnsweredAsAtHomeOrExecutedThere) {
  const auto result = [](u32 home, u32 here, u64 nr) {
    const std::optional<UnlikeCall> unlike = unlike_call(home, here, nr, {});
    return !unlike ? "alike" : unlike->result ? std::to_string(*unlike->result) : "home";
  };
  EXPECT_EQ(result(kKernelFutex2, kKernelFutex2, kSysFutexWait), "alike");
  EXPECT_EQ(result(kKernelFutex2, 0, SYS_futex), "alike");
  EXPECT_EQ(result(kKernelFutex2, 0, kSysFutexWait), "home");
  EXPECT_EQ(result(0, kKernelFutex2, kSysFutexWait), std::to_string(-ENOSYS));
}

TEST(MoveRequest, CarriesTheMachineAndItsClocks) {
  const MoveRequest request{.pid = 1, .platform = Platform::here(), .clocks = ClockShift::here(-5)};
  EXPECT_EQ(MoveRequest::from_json(request.to_json({9, 9}), {9, 9}), request);
}

// A proxy for this process' own vdso, whose time of day is some years behind.
class ProxyInThisProcess : public testing::Test {
 protected:
  static constexpr i64 kBehindNs = 100'000'000'999'999'999;

  void SetUp() override {
    shift_.realtime_ns -= kBehindNs;
    ASSERT_NE(pages_, MAP_FAILED);
    const auto at = reinterpret_cast<u64>(pages_);
    const auto built =
        VdsoProxy::build(own_vdso(), {at + kPageSize, at, reinterpret_cast<u64>(own_vdso().data())}, shift_);
    ASSERT_TRUE(built);
    proxy_ = *built;
    std::ranges::copy(proxy_.trampolines(), pages_);
    std::ranges::copy(proxy_.copy(), pages_ + kPageSize);
  }
  void TearDown() override { munmap(pages_, bytes_); }

  template <typename Function>
  Function* function(const char* name) const {
    return reinterpret_cast<Function*>(pages_ + kPageSize + vdso_functions(own_vdso()).at(name));
  }
  const ClockShift& shift() const { return shift_; }
  const VdsoProxy& proxy() const { return proxy_; }

 private:
  ClockShift shift_ = ClockShift::here();
  VdsoProxy proxy_;
  size_t bytes_ = kPageSize + own_vdso().size();
  u8* pages_ =
      static_cast<u8*>(mmap(nullptr, bytes_, PROT_READ | PROT_WRITE | PROT_EXEC, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0));
};

TEST_F(ProxyInThisProcess, TellsTheShiftedTime) {
  timespec precise{};
  timeval day{};
  const i64 before = shift().now_ns(CLOCK_REALTIME, 0);
  ASSERT_EQ(function<int(clockid_t, timespec*)>("clock_gettime")(CLOCK_REALTIME, &precise), 0);
  ASSERT_EQ(function<int(timeval*, void*)>("gettimeofday")(&day, nullptr), 0);
  const i64 after = shift().now_ns(CLOCK_REALTIME, 0);
  for (const i64 us : {precise.tv_sec * 1'000'000 + precise.tv_nsec / 1000, day.tv_sec * 1'000'000 + day.tv_usec})
    EXPECT_TRUE(before / 1000 <= us && us <= after / 1000) << us;
  const time_t seconds = function<time_t(time_t*)>("time")(nullptr);
  EXPECT_TRUE(day.tv_sec - 1 <= seconds && seconds <= time(nullptr) - kBehindNs / 1'000'000'000 + 1) << seconds;
  EXPECT_EQ(function<int(clockid_t, timespec*)>("clock_gettime")(99, &precise), -EINVAL);
  EXPECT_LE(std::abs(shift().local_deadline(CLOCK_REALTIME, {5, 0}, 0).tv_sec - 5 - kBehindNs / 1'000'000'000), 1);
}

// The child is stopped after one instruction of its call, then after two, and so on.
TEST_F(ProxyInThisProcess, AThreadCanBeTakenOutAtEveryInstruction) {
  const auto ask = function<int(timeval*, void*)>("gettimeofday");
  const pid_t child = fork();
  if (child == 0) {
    ptrace(PTRACE_TRACEME, 0, 0, 0);
    raise(SIGSTOP);
    for (timeval day{};;) ask(&day, nullptr);
  }
  user_regs_struct entry{};
  const auto step = [&](user_regs_struct* regs) {
    return ptrace(PTRACE_SINGLESTEP, child, 0, 0) == 0 && waitpid(child, nullptr, 0) == child &&
           get_registers(child, regs);
  };
  waitpid(child, nullptr, 0);
  while (entry.rip != reinterpret_cast<u64>(ask) && step(&entry)) {
  }
  const auto kept = [](const user_regs_struct& r) { return std::array{r.rbx, r.rbp, r.r12, r.r13, r.r14, r.r15}; };
  int taken_out = 0;
  user_regs_struct regs = entry;
  while (taken_out < 2000 && step(&regs) && regs.rsp <= entry.rsp) {
    std::array<u64, 16> stack{};  // leave() ends the frame, and this thread is to go on with it.
    ASSERT_TRUE(read_memory(child, entry.rsp - sizeof stack, stack.data(), sizeof stack));
    user_regs_struct out = regs;
    const bool has_left = proxy().leave(child, &out);
    write_memory(child, entry.rsp - sizeof stack, stack.data(), sizeof stack);
    const bool calls_again = out.rip == entry.rip && out.rsp == entry.rsp && out.rdi == entry.rdi && out.rsi == 0;
    const bool has_returned = out.rsp == entry.rsp + sizeof(u64) && out.rax == 0;
    EXPECT_TRUE(has_left && kept(out) == kept(entry) && (calls_again || has_returned)) << "at step " << taken_out;
    ++taken_out;
  }
  EXPECT_GT(taken_out, 50);
  kill(child, SIGKILL);
  waitpid(child, nullptr, 0);
}

TEST(VdsoProxy, ADamagedVdsoIsRefusedOrHarmless) {
  const unsigned seed = std::random_device()();
  std::mt19937 random(seed);
  SCOPED_TRACE(seed);
  EXPECT_FALSE(VdsoProxy::build({}, {}, std::nullopt));
  for (int round = 0; round < 300; ++round) {
    std::vector<u8> bytes(own_vdso().begin(), own_vdso().end());
    for (int i = 0; i < 20; ++i) bytes.at(random() % 2048) = static_cast<u8>(random());
    const auto proxy = VdsoProxy::build(bytes, {}, std::nullopt);
    EXPECT_TRUE(!proxy || proxy->copy().size() == bytes.size());
  }
}

}  // namespace
}  // namespace omig::host
