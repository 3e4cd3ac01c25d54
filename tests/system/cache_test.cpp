// SPDX-License-Identifier: Apache-2.0
// Runs the classes of cache/test_*.py in a lab whose links are slow enough for a stale answer to show.
#include <gtest/gtest.h>

#include "tests/system/python_class.h"

namespace omig::test {

namespace {

struct CacheClass {
  const char* file;
  const char* name;
  const char* delay_ms = "0.5";
};

class Cache : public testing::TestWithParam<CacheClass> {};

TEST_P(Cache, CannotBeNoticed) {
  Lab lab(3, {"--delay", GetParam().delay_ms});
  const std::string script = std::string(OMIG_SOURCE_DIR "/tests/system/cache/") + GetParam().file;
  const Outcome outcome =
      run({.words = lab.on_node(1, {"python3", "-B", script, "-v", GetParam().name}),
           .environment = {{"OMIG_TEST_SEED", std::to_string(run_seed())}, {"OMCTL", build_path("tools/omctl")}}},
          milliseconds(180'000));
  report_python_class(outcome, lab);
}

constexpr CacheClass kCacheClasses[] = {
    {"test_cache.py", "Names"},
    {"test_cache.py", "Reads"},
    {"test_cache.py", "DeferredOpens"},
    {"test_cache.py", "Writes"},
    {"test_cache.py", "Starts"},
    {"test_cache.py", "Random"},
    {"test_cache.py", "Pipes"},
    {"test_local.py", "Constants"},
    {"test_local.py", "OddArguments"},
    {"test_local.py", "Threads"},
    {"test_pools.py", "ThreadPools", "4"},
    {"test_local.py", "NewFiles"},
    {"test_local.py", "Contents"},
    {"test_local.py", "LostLink"},
    {"test_local.py", "KnownPrograms"},
    {"test_habits.py", "FileHabits"},
    {"test_habits.py", "RepeatedMoves"},
    {"test_pipes.py", "PipeReads"},
    {"test_pipes.py", "PipeWrites"},
    {"test_locked.py", "LockedPool"},
    {"test_sandboxed.py", "Sandboxed"},
    {"test_sandboxed.py", "Broker"},
    {"test_mappings.py", "Paging"},
    {"test_mappings.py", "OnwardMoves"},
    {"test_mappings.py", "DiscardedPages"},
    {"test_exact.py", "Descriptors"},
    {"test_exact.py", "Order"},
    {"test_exact.py", "FullPipe"},
    {"test_exact.py", "Times"},
    {"test_windows.py", "BusyWriter"},
    {"test_windows.py", "DiskLimits"},
    {"test_other_users.py", "OtherUsers"},
    {"test_reopens.py", "Reopens"},
    {"test_space.py", "Quotas"},
    {"test_space.py", "OwnUse"},
    {"test_space.py", "LateErrors"},
    {"test_model.py", "Model"},
    {"test_model.py", "ModelOnSlowLink", "5"},
    {"test_direct.py", "WriteChannels"},
    {"test_direct.py", "CpuClocks"},
    {"test_direct.py", "RaisedSignals"},
    {"test_delegation.py", "DelegatedReads"},
    {"test_delegation.py", "DelegatedSeeks"},
    {"test_delegation.py", "DelegatedFiles"},
    {"test_delegation.py", "DelegatedNames"},
    {"test_delegation.py", "AbsentNames"},
    {"test_direct.py", "Streams"},
    {"test_direct.py", "RealPaths"},
    {"test_direct.py", "ScratchFiles"},
    {"test_servers.py", "DevShm"},
    {"test_habits.py", "LearnedNames"},
    {"test_prefetch.py", "AccessLists"},
    {"test_prefetch.py", "Relatives"},
    {"test_prefetch.py", "NewDirectories"},
    {"test_prefetch.py", "WritableLibraries"},
    {"test_prefetch.py", "LongLinks", "10"},
    {"test_trees.py", "Walks"},
    {"test_trees.py", "DirectoryDescriptors"},
    {"test_patterns.py", "ManyFiles"},
    {"test_patterns.py", "LargeFiles"},
    {"test_patterns.py", "SentBytes"},
    {"test_patterns.py", "RepeatedCalls"},
    {"test_patterns.py", "Watches"},
    {"test_outputs.py", "OwnOutputs"},
    {"test_outputs.py", "OtherWriters"},
    {"test_large_writes.py", "LargeWrites"},
    {"test_large_writes.py", "StreamWrites"},
    {"test_xattrs.py", "ExtendedAttributes"},
    {"test_copies.py", "Copies"},
    {"test_copies.py", "OutputFlags"},
    {"test_thread_pairs.py", "ThreadRaces"},
    {"test_thread_pairs.py", "RandomThreadPairs"},
    {"test_returns.py", "Returns"},
    {"test_runtimes.py", "KernelSettings"},
    {"test_runtimes.py", "JvmCounters"},
    {"test_runtimes.py", "Interpreters"},
    {"test_runtimes.py", "Services"},
    {"test_servers.py", "FileServers"},
    {"test_servers.py", "QuotaFree"},
    {"test_mfs.py", "Mfs"},
    {"test_mfs.py", "MfsReplacements"},
    {"test_mfs.py", "Dfsa"},
    {"test_signal_queue.py", "FullSignalQueue"},
    {"test_timers.py", "TimerSignals"},
    {"test_timers.py", "SlowHandlers", "4"},
    {"test_clones.py", "Clones"},
    {"test_limits.py", "TightLimits"},
    {"test_limits.py", "LimitsFromOutside"},
    {"test_limits.py", "HostLimits"},
    {"test_signals.py", "SignalTakers", "5"},
    {"test_signals.py", "KilledWriters", "5"},
    {"test_signals.py", "Stops", "5"},
    {"test_late_links.py", "LateLinks"},
    {"test_wakeups.py", "Wakeups"},
    {"test_probes.py", "Probes"},
    {"test_probes.py", "NullDevice"},
    {"test_probes.py", "Alarms"},
    {"test_mounts.py", "Mounts"},
    {"test_mappings.py", "GrownMappings"},
    {"test_mappings.py", "Refusals"},
    {"test_mappings.py", "Segments"},
    {"test_mappings.py", "Stacks"},
    {"test_exact.py", "HeldBackCalls", "5"},
    {"test_exact.py", "BesideThreads"},
    {"test_exact.py", "OtherWaysToLearn", "5"},
};

INSTANTIATE_TEST_SUITE_P(All, Cache, testing::ValuesIn(kCacheClasses),
                         [](const auto& each) { return std::string(each.param.name); });
// The quick tier leaves these out.
INSTANTIATE_TEST_SUITE_P(Slow, Cache,
                         testing::Values(CacheClass{"test_mfs.py", "MfsAndNodes"},
                                         CacheClass{"test_prefetch.py", "EvictedFiles"},
                                         CacheClass{"test_prefetch.py", "NewLibraries"},
                                         CacheClass{"test_late_links.py", "LongOutage"},
                                         CacheClass{"test_habits.py", "CrowdedHome"}),
                         [](const auto& each) { return std::string(each.param.name); });

}  // namespace

}  // namespace omig::test
