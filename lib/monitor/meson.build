# SPDX-License-Identifier: Apache-2.0
monitor_lib = static_library('omig_monitor', 'metrics.cpp', 'record_log.cpp', 'roster.cpp', 'series.cpp', 'timeline.cpp',
  'job_table.cpp', 'job_usage.cpp',
  include_directories: root_inc, override_options: ['unity=on', 'unity_size=5'],
  dependencies: [boost_dep, cluster_dep, fmt_dep, json_dep, os_dep])
monitor_dep = declare_dependency(link_with: monitor_lib, dependencies: [cluster_dep, fmt_dep, json_dep, os_dep])
