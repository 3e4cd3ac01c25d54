# SPDX-License-Identifier: Apache-2.0
host_lib = static_library('omig_host', 'ptrace/proc.cpp', 'ptrace/trace.cpp', 'files/files.cpp', 'memory/source.cpp', 'memory/pages.cpp', 'memory/page_map.cpp', 'memory/segments.cpp', 'ptrace/freeze.cpp', 'ptrace/sleep_probe.cpp', 'signal/timed_wait.cpp', 'signal/waits.cpp', 'ptrace/freeze_guest.cpp', 'migrate/depart.cpp', 'net/messages.cpp', 'net/move_conversation.cpp', 'ptrace/inject.cpp', 'sandbox/cell.cpp', 'sandbox/walls.cpp',
  'memory/restore.cpp', 'net/channel.cpp', 'ptrace/tracer.cpp', 'signal/signals.cpp', 'syscall/forward.cpp', 'syscall/special.cpp', 'syscall/births.cpp', 'syscall/shared_calls.cpp', 'syscall/procfs.cpp', 'files/procfs_text.cpp', 'syscall/clocks.cpp', 'syscall/usage.cpp', 'log.cpp', 'migrate/moves.cpp', 'migrate/protect.cpp', 'migrate/commander.cpp', 'migrate/arrive.cpp',
  include_directories: root_inc,
  dependencies: [cluster_dep, syscalls_dep, image_dep, link_dep, reasons_dep, fmt_dep, json_dep, crypto_dep, seccomp_dep, thread_dep])
host_dep = declare_dependency(link_with: host_lib,
  dependencies: [cluster_dep, syscalls_dep, image_dep, link_dep, reasons_dep, fmt_dep, json_dep, crypto_dep, seccomp_dep, thread_dep])
omig_host = executable('omig-host', 'main.cpp', include_directories: root_inc, dependencies: [host_dep, cli_dep], install: true,
  install_dir: 'lib/omig')
# Executed inside a fresh user namespace by an unprivileged user: static, so that it needs nothing from the file system.
omig_stub = executable('omig-stub', 'sandbox/stub.cpp', include_directories: root_inc, link_args: ['-static'], install: true,
  install_dir: 'lib/omig', override_options: ['b_sanitize=none', 'b_pie=false'])
