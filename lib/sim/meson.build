# SPDX-License-Identifier: Apache-2.0
sim_lib = static_library('omig_sim', 'events.cpp', 'node.cpp', 'protocol.cpp', 'rumour.cpp', 'scenario.cpp', 'table.cpp',
  include_directories: root_inc, override_options: always_fast + unity, cpp_args: unity_args,
  dependencies: [cluster_dep, fmt_dep])
sim_dep = declare_dependency(link_with: sim_lib, include_directories: root_inc, dependencies: [cluster_dep])
