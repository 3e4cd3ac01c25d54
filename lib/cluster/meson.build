# SPDX-License-Identifier: Apache-2.0
cluster_lib = static_library('omig_cluster', 'away_cost.cpp', 'discovery.cpp', 'doors.cpp', 'explain.cpp', 'gossip.cpp', 'heartbeats.cpp', 'job.cpp', 'links.cpp',
  'load.cpp', 'map.cpp', 'membership.cpp', 'placement.cpp', 'policy.cpp', 'move_balance.cpp', 'short_runs.cpp', 'start.cpp', 'memory.cpp', 'statistics.cpp', 'refusal.cpp', 'unfit.cpp', 'window.cpp', 'programs.cpp', 'classic.cpp',
  'processor.cpp',
  'ip_address.cpp',
  'stored_programs.cpp',
  'phases.cpp',
  include_directories: root_inc, override_options: always_fast + unity, cpp_args: unity_args,
  dependencies: [link_dep, json_dep, fmt_dep])
cluster_dep = declare_dependency(link_with: cluster_lib, include_directories: root_inc, dependencies: [link_dep, json_dep])
