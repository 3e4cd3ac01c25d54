# SPDX-License-Identifier: Apache-2.0
host_sources = files(
  'files/files.cpp',
  'files/procfs_text.cpp',
  'log.cpp',
  'memory/page_map.cpp',
  'memory/pages.cpp',
  'memory/restore.cpp',
  'memory/segments.cpp',
  'memory/source.cpp',
  'migrate/arrive.cpp',
  'migrate/commander.cpp',
  'migrate/depart.cpp',
  'migrate/moves.cpp',
  'migrate/pipeline.cpp',
  'migrate/protect.cpp',
  'migrate/remote_destination.cpp',
  'net/channel.cpp',
  'net/connection_pool.cpp',
  'net/messages.cpp',
  'ptrace/freeze.cpp',
  'ptrace/freeze_guest.cpp',
  'ptrace/inject.cpp',
  'ptrace/proc.cpp',
  'ptrace/sleep_probe.cpp',
  'ptrace/trace.cpp',
  'ptrace/tracer.cpp',
  'sandbox/cell.cpp',
  'sandbox/walls.cpp',
  'signal/signals.cpp',
  'signal/timed_wait.cpp',
  'signal/waits.cpp',
  'syscall/births.cpp',
  'syscall/clocks.cpp',
  'syscall/forward.cpp',
  'syscall/procfs.cpp',
  'syscall/shared_calls.cpp',
  'syscall/special.cpp',
  'syscall/usage.cpp',
)
host_needs = [cluster_dep, syscalls_dep, image_dep, link_dep, ring_dep, reasons_dep, fmt_dep, json_dep, crypto_dep,
  seccomp_dep, thread_dep]
host_lib = static_library('omig_host', host_sources, include_directories: root_inc, dependencies: host_needs)
host_dep = declare_dependency(link_with: host_lib, dependencies: host_needs)
omig_host = executable('omig-host', 'main.cpp', include_directories: root_inc, dependencies: [host_dep, cli_dep], install: true,
  install_dir: 'lib/omig')
# Executed inside a fresh user namespace by an unprivileged user: static, so that it needs nothing from the file system.
omig_stub = executable('omig-stub', 'sandbox/stub.cpp', include_directories: root_inc, link_args: ['-static'], install: true,
  install_dir: 'lib/omig', override_options: ['b_sanitize=none', 'b_pie=false'])
