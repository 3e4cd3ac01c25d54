# SPDX-License-Identifier: Apache-2.0
executable('omig-bench-waits', 'waits.cpp', include_directories: root_inc, dependencies: thread_dep)
executable('omig-bench-probe', 'probe.cpp', include_directories: root_inc, dependencies: thread_dep)
executable('omig-bench-workload', 'workload.cpp', include_directories: root_inc, dependencies: thread_dep)
bench_sources = files(
  'bench.cpp',
  'idle.cpp',
  'io_uring.cpp',
  'metered_lab.cpp',
  'move_cpu.cpp',
  'round_trips.cpp',
  'sleeping.cpp',
)
executable('omig-bench', bench_sources, include_directories: root_inc, link_with: harness_lib,
  dependencies: [fmt_dep, json_dep, cli_dep, thread_dep, client_dep, node_dep], override_options: unhurried + ['unity=on', 'unity_size=8'])
