# SPDX-License-Identifier: Apache-2.0
gtest_nomain_dep = dependency('gtest', main: false)

# What storm and bench use as well.
harness_sources = files(
  'child.cpp',
  'lab.cpp',
  'freezer.cpp',
  'moves.cpp',
  'mover.cpp',
  'other_homed.cpp',
  'table.cpp',
  'compare.cpp',
  'selection.cpp',
)
harness_lib = static_library('test_harness', harness_sources, include_directories: root_inc, dependencies: [fmt_dep, json_dep],
  override_options: unhurried + unity, cpp_args: unity_args)

system_sources = files(
  'main.cpp',
  'affinity_test.cpp',
  'allow_test.cpp',
  'programs_test.cpp',
  'real_test.cpp',
  'bad_input_test.cpp',
  'capacity_test.cpp',
  'cluster_test.cpp',
  'core_test.cpp',
  'discovery_test.cpp',
  'escape_test.cpp',
  'inject_test.cpp',
  'library_test.cpp',
  'main_exits_test.cpp',
  'map_test.cpp',
  'matrix_test.cpp',
  'mosrun_test.cpp',
  'clock_test.cpp',
  'network_test.cpp',
  'protect_test.cpp',
  'faults_test.cpp',
  'files_test.cpp',
  'flood_test.cpp',
  'guest_groups_test.cpp',
  'members_test.cpp',
  'multipath_test.cpp',
  'rootless_test.cpp',
  'scarce_test.cpp',
  'scheduling_test.cpp',
  'soak_test.cpp',
  'stall_test.cpp',
  'usher_test.cpp',
  'waits_test.cpp',
  'version_test.cpp',
  'tiles_test.cpp',
  'top_test.cpp',
  'omigfs_test.cpp',
  'early_start_test.cpp',
  'churn_test.cpp',
  'scheduler_test.cpp',
  'slow_away_test.cpp',
  'self_move_test.cpp',
  'upgrade_test.cpp',
  'why_test.cpp',
  'onlooker_test.cpp',
  'users_test.cpp',
  'doctor_test.cpp',
  'named_mapping_test.cpp',
  'keys_test.cpp',
  'host_test.cpp',
  'settings_test.cpp',
  'mover_process_test.cpp',
  'cache_test.cpp',
  'idle_processes_test.cpp',
  'ordinary_test.cpp',
  'shared_test.cpp',
)
system_tests = executable('system_tests', system_sources, include_directories: root_inc, link_with: harness_lib,
  cpp_args: ['-DOMIG_SOURCE_DIR="' + meson.project_source_root() + '"'] + unity_args + relative_file_names,
  dependencies: [fmt_dep, json_dep, gtest_nomain_dep, ring_dep], cpp_pch: tests_pch, override_options: unhurried + unity)

# Programs that are no use without what their own test makes for them: not in the table.
subjects = []
foreach name : ['crash', 'full_disk', 'held', 'pieces']
  subjects += executable('subject_' + name, 'subjects' / name + '.cpp', include_directories: root_inc,
    cpp_args: '-g2',  # gdb looks into one of them
    override_options: ['b_sanitize=none'])
endforeach

subjects += executable('subject_hostile', 'subjects/hostile.cpp', 'subjects/hostile_batches.cpp', 'subjects/hostile_births.cpp',
  'subjects/hostile_forge.cpp', include_directories: root_inc, dependencies: [syscalls_dep, link_dep, thread_dep], override_options: ['b_sanitize=none'])

subjects += executable('static_compute', 'subjects/compute.cpp', link_args: ['-static'], override_options: ['b_sanitize=none'])

if fuse_dep.found()
  subjects += executable('subject_silent_files', 'subjects/silent_files.cpp', dependencies: [fuse_dep], override_options: ['b_sanitize=none'])
endif

subjects += shared_library('set_clock', 'subjects/set_clock.cpp', override_options: ['b_sanitize=none'])

# Programs of the table that no preloaded library can reach.
foreach source : ['processes/family', 'processes/fork_wait', 'threads/mutex', 'threads/churn', 'signals/restart', 'files/blocked_read',
    'sockets/tcp', 'memory/heap', 'time/sleeps']
  subjects += executable('static_' + source.replace('/', '_'), '..' / 'programs' / source + '.cpp', include_directories: root_inc,
    dependencies: thread_dep, cpp_args: ['-mno-red-zone'], link_args: ['-static'],
    override_options: ['b_sanitize=none', 'b_pie=false'])
endforeach

fake_peer = executable('fake_peer', 'fake_peer.cpp', include_directories: root_inc,
  dependencies: [fmt_dep, json_dep, link_dep, thread_dep], override_options: unhurried)

system_omigfs = is_variable('omigfs_exe') ? [omigfs_exe] : []

# Shards of the list run side by side, each with a lab of its own: most of the time a test waits for its program.
system_needs = [omctl_exe, homed_exe, omig_host, omig_stub, engine, libomig, test_programs, subjects, fake_peer, jobs, cluster_example, system_omigfs]
foreach shard : ['0', '1', '2', '3']
  test('system-' + shard, system_tests, protocol: 'gtest', suite: 'system', timeout: 2600, depends: system_needs,
    env: ['GTEST_TOTAL_SHARDS=4', 'GTEST_SHARD_INDEX=' + shard])
endforeach

lab_tests = executable('lab_tests', 'lab_test.cpp', 'lab_realism_test.cpp', include_directories: root_inc, link_with: harness_lib,
  dependencies: [fmt_dep, json_dep, gtest_dep], override_options: unhurried)
test('lab', lab_tests, protocol: 'gtest', suite: ['system', 'slow'], is_parallel: false, timeout: 300,
  env: ['OMCTL=' + meson.project_build_root() / 'tools/omctl'], depends: [omctl_exe, homed_exe])
