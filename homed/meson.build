# SPDX-License-Identifier: Apache-2.0
# What both the daemon and the mover (host/) ask of /proc; no Asio in it.
reasons_lib = static_library('omig_reasons', 'proc.cpp', 'cache.cpp', 'permission.cpp', 'reasons.cpp', 'sharing.cpp', include_directories: root_inc)
reasons_dep = declare_dependency(link_with: reasons_lib, include_directories: root_inc)

# What this node is made of; without Asio, for the unit tests too.
node_lib = static_library('omig_node', 'address.cpp', 'bars.cpp', 'directories.cpp', 'guest_group.cpp', 'map_file.cpp', 'node.cpp', 'onlooker.cpp', 'reservations.cpp', 'round_trip.cpp', 'speed.cpp', 'utilisation.cpp', include_directories: root_inc,
  dependencies: [cluster_dep, fmt_dep, json_dep, link_dep, reasons_dep])
node_dep = declare_dependency(link_with: node_lib, include_directories: root_inc, dependencies: [cluster_dep, fmt_dep, json_dep, link_dep, reasons_dep])

# GCC 12 mistakes the coroutine frames' own operator delete for a mismatch; clang 14 cannot check their functions' types.
coroutine_args = get_option('fuzz') ? ['-fno-sanitize=function'] : ['-Wno-mismatched-new-delete'] + in_fours_args
rooms_need = declare_dependency(compile_args: coroutine_args, include_directories: root_inc,
  dependencies: [boost_dep, fmt_dep, json_dep, thread_dep, link_dep, cluster_dep, confine_dep, image_dep, reasons_dep, node_dep])
# The daemon without its command line and its log, for a fuzzer too.
rooms_lib = static_library('omig_rooms', 'allow.cpp', 'capacity.cpp', 'children.cpp', 'commander.cpp', 'control.cpp', 'credentials.cpp', 'daemon.cpp', 'decay.cpp', 'emptying.cpp', 'history.cpp', 'identity.cpp', 'job.cpp', 'ledger.cpp', 'guest_limits.cpp', 'members.cpp',
  'moves.cpp', 'peers.cpp', 'processes.cpp', 'scheduler.cpp', 'secure.cpp', 'settings.cpp', 'starts.cpp', 'stream.cpp', 'usher.cpp', 'visitors.cpp',
  override_options: in_fours, dependencies: rooms_need)
rooms_dep = declare_dependency(link_with: rooms_lib, dependencies: rooms_need)

homed_exe = executable('homed', 'main.cpp', 'log.cpp', dependencies: [rooms_dep, command_line_dep, cli_dep],
  install: true, install_dir: 'lib/omig')
install_symlink('homed', pointing_to: '../lib/omig/homed', install_dir: get_option('sbindir'))
install_symlink('homed', pointing_to: '../lib/omig/homed', install_dir: get_option('bindir'))  # users start their own
configure_file(input: 'omig.service.in', output: 'omig.service',
  configuration: {'homed': get_option('prefix') / get_option('sbindir') / 'homed', 'omctl': get_option('prefix') / get_option('bindir') / 'omctl'}, install_dir: 'lib/systemd/system')

if fs.is_file('host/meson.build')
  subdir('host')
endif
