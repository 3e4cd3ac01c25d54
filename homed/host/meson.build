# SPDX-License-Identifier: Apache-2.0
host_lib = static_library('omig_host', 'proc.cpp', 'trace.cpp', 'files.cpp', 'source.cpp', 'pages.cpp', 'page_map.cpp', 'segments.cpp', 'freeze.cpp', 'sleep_probe.cpp', 'timed_wait.cpp', 'waits.cpp', 'freeze_guest.cpp', 'depart.cpp', 'messages.cpp', 'move_conversation.cpp', 'inject.cpp', 'cell.cpp', 'walls.cpp',
  'restore.cpp', 'channel.cpp', 'tracer.cpp', 'signals.cpp', 'forward.cpp', 'special.cpp', 'births.cpp', 'shared_calls.cpp', 'procfs.cpp', 'procfs_text.cpp', 'clocks.cpp', 'usage.cpp', 'log.cpp', 'moves.cpp', 'protect.cpp', 'commander.cpp', 'arrive.cpp',
  include_directories: root_inc,
  dependencies: [cluster_dep, syscalls_dep, image_dep, link_dep, reasons_dep, fmt_dep, json_dep, crypto_dep, seccomp_dep, thread_dep])
host_dep = declare_dependency(link_with: host_lib,
  dependencies: [cluster_dep, syscalls_dep, image_dep, link_dep, reasons_dep, fmt_dep, json_dep, crypto_dep, seccomp_dep, thread_dep])
omig_host = executable('omig-host', 'main.cpp', include_directories: root_inc, dependencies: [host_dep, cli_dep], install: true,
  install_dir: 'lib/omig')
# Executed inside a fresh user namespace by an unprivileged user: static, so that it needs nothing from the file system.
omig_stub = executable('omig-stub', 'stub/stub.cpp', include_directories: root_inc, link_args: ['-static'], install: true,
  install_dir: 'lib/omig', override_options: ['b_sanitize=none', 'b_pie=false'])
