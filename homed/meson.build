# SPDX-License-Identifier: Apache-2.0
# What both the daemon and the mover (host/) ask of /proc; no Asio in it.
reasons_sources = files(
  'process/proc.cpp',
  'node/cache.cpp',
  'process/limits.cpp',
  'process/permission.cpp',
  'process/reasons.cpp',
  'process/shared_tables.cpp',
  'process/sharing.cpp',
  'process/locked_memory.cpp',
  'process/remote_mappings.cpp',
  'process/memory_users.cpp',
)
reasons_lib = static_library('omig_reasons', reasons_sources, include_directories: root_inc, dependencies: os_dep)
reasons_dep = declare_dependency(link_with: reasons_lib, include_directories: root_inc, dependencies: os_dep)

# What this node is made of; without Asio, for the unit tests too.
node_sources = files(
  'cluster/address.cpp',
  'process/bars.cpp',
  'node/directories.cpp',
  'process/guest_group.cpp',
  'cluster/map_file.cpp',
  'node/node.cpp',
  'process/onlooker.cpp',
  'process/pid_scanner.cpp',
  'migrate/reservations.cpp',
  'migrate/link_router.cpp',
  'cluster/round_trip.cpp',
  'node/speed.cpp',
  'node/utilisation.cpp',
  'cluster/overridden_flags.cpp',
  'node/service.cpp',
  'cluster/named_tokens.cpp',
  'lending/directory.cpp',
)
node_lib = static_library('omig_node', node_sources, include_directories: root_inc,
  override_options: unity, cpp_args: unity_args,
  dependencies: [boost_dep, cluster_dep, fmt_dep, json_dep, link_dep, reasons_dep])
node_dep = declare_dependency(link_with: node_lib, include_directories: root_inc, dependencies: [cluster_dep, fmt_dep, json_dep, link_dep, reasons_dep])

# GCC mistakes the coroutine frames' own operator delete for a mismatch.
coroutine_args = get_option('fuzz') ? [] : ['-Wno-mismatched-new-delete'] + unity_args
rooms_need = declare_dependency(compile_args: coroutine_args, include_directories: root_inc,
  dependencies: [boost_dep, fmt_dep, json_dep, thread_dep, link_dep, cluster_dep, confine_dep, image_dep, reasons_dep, node_dep, ring_dep,
    http_dep, monitor_dep])
# The daemon without its command line, for a fuzzer too.
rooms_sources = files(
  'process/allow.cpp',
  'node/capacity.cpp',
  'migrate/children.cpp',
  'migrate/commander.cpp',
  'api/control.cpp',
  'daemon.cpp',
  'api/decay.cpp',
  'migrate/emptying.cpp',
  'sched/call_forecast.cpp',
  'sched/child_watch.cpp',
  'sched/history.cpp',
  'cluster/identity.cpp',
  'api/job.cpp',
  'process/ledger.cpp',
  'cluster/credentials.cpp',
  'process/guest_limits.cpp',
  'migrate/movers.cpp',
  'migrate/moves.cpp',
  'cluster/admission.cpp',
  'cluster/peers.cpp',
  'process/processes.cpp',
  'process/sampling.cpp',
  'process/stay.cpp',
  'process/streams.cpp',
  'sched/scheduler.cpp',
  'sched/run_names.cpp',
  'sched/early_starts.cpp',
  'sched/visit_review.cpp',
  'sched/starts.cpp',
  'cluster/stream.cpp',
  'process/visitors.cpp',
  'api/operation_table.cpp',
  'api/control_socket.cpp',
  'cluster/members.cpp',
  'node/settings.cpp',
  'sched/usher.cpp',
  'api/announce_socket.cpp',
  'api/socket_file.cpp',
  'api/node_handlers.cpp',
  'api/process_handlers.cpp',
  'api/placement.cpp',
  'migrate/hosts.cpp',
  'migrate/callbacks.cpp',
  'cluster/file_sessions.cpp',
  'api/remote_admin.cpp',
  'cluster/secure.cpp',
  'monitor/collect.cpp',
  'monitor/monitor.cpp',
  'monitor/move_tracker.cpp',
  'monitor/network.cpp',
  'monitor/node_watch.cpp',
  'monitor/notifier.cpp',
  'monitor/stay_recorder.cpp',
  'monitor/metrics_endpoint.cpp',
  'cluster/neighbours.cpp',
  'migrate/pauses.cpp',
  'node/processors.cpp',
  'migrate/notices.cpp',
  'lending/group.cpp',
  'lending/lender.cpp',
  'api/remote_processes.cpp',
  'monitor/job_list.cpp',
  'monitor/job_obstacles.cpp',
  'monitor/job_watch.cpp',
  'monitor/report_reader.cpp',
  'api/mfs_exports.cpp',
  'api/mfs_use.cpp',
  'process/silent_starts.cpp',
  'api/broker.cpp',
  'migrate/stopped_guests.cpp',
  'process/stored_processes.cpp',
  'process/owner_use.cpp',
  'migrate/address_follower.cpp',
)
rooms_lib = static_library('omig_rooms', rooms_sources, override_options: unity, dependencies: rooms_need)
rooms_dep = declare_dependency(link_with: rooms_lib, dependencies: rooms_need)

homed_exe = executable('homed', 'main.cpp', dependencies: [rooms_dep, command_line_dep, cli_dep],
  install: true, install_dir: 'lib/omig')
install_symlink('homed', pointing_to: '../lib/omig/homed', install_dir: get_option('sbindir'))
install_symlink('homed', pointing_to: '../lib/omig/homed', install_dir: get_option('bindir'))  # users start their own
configure_file(input: 'omig.service.in', output: 'omig.service',
  configuration: {'homed': get_option('prefix') / get_option('sbindir') / 'homed', 'omctl': get_option('prefix') / get_option('bindir') / 'omctl'}, install_dir: 'lib/systemd/system')
install_data('omig-guests.service', install_dir: 'lib/systemd/system')
configure_file(input: 'apparmor.in', output: 'omig', install_dir: get_option('datadir') / 'omig/apparmor',
  configuration: {'host': get_option('prefix') / 'lib/omig/omig-host',
    'omctl': get_option('prefix') / get_option('bindir') / 'omctl'})

if fs.is_file('host/meson.build')
  subdir('host')
endif
