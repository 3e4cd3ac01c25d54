# SPDX-License-Identifier: Apache-2.0
storm_exe = executable('omig-storm', 'storm.cpp', include_directories: root_inc, link_with: harness_lib,
  dependencies: [fmt_dep, json_dep, cli_dep, thread_dep], override_options: unhurried)
test('storm', storm_exe, args: ['--seconds', '60'], suite: ['storm', 'slow'], is_parallel: false, timeout: 420,
  depends: [omctl_exe, homed_exe, omig_host, omig_stub, engine, libomig, test_programs])

# By hand: `build/tests/storm/omig-soak --seconds 1800`. Its programs are ordinary ones to omig.
executable('omig-resident', 'resident.cpp', dependencies: thread_dep, override_options: ['b_sanitize=none'])
executable('omig-soak', 'soak.cpp', include_directories: root_inc, link_with: harness_lib,
  dependencies: [fmt_dep, json_dep, cli_dep, thread_dep], override_options: unhurried)
