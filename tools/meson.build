# SPDX-License-Identifier: Apache-2.0
# omctl is made here and not in tools/omctl/, so that it lies at BUILD/tools/omctl.
omctl_sources = files(
  'omctl/main.cpp',
  'omctl/table.cpp',
  'omctl/help/help.cpp',
  'omctl/help/completion.cpp',
  'omctl/help/completion_scripts.cpp',
  'omctl/cmd/allow.cpp',
  'omctl/client.cpp',
  'omctl/cmd/cluster.cpp',
  'omctl/cmd/commands.cpp',
  'omctl/cmd/join.cpp',
  'omctl/cmd/log.cpp',
  'omctl/compat/omdiscd.cpp',
  'omctl/cmd/launch.cpp',
  'omctl/cmd/map.cpp',
  'omctl/cmd/run.cpp',
  'omctl/compat/setpe.cpp',
  'omctl/cmd/settings.cpp',
  'omctl/cmd/doctor.cpp',
  'omctl/cmd/probes.cpp',
  'omctl/cmd/sim.cpp',
  'omctl/top/top_model.cpp',
  'omctl/lab/lab.cpp',
  'omctl/lab/lab_exec.cpp',
  'omctl/lab/lab_state.cpp',
  'omctl/top/top.cpp',
  'omctl/lab/lab_up.cpp',
  'omctl/lab/lab_down.cpp',
  'omctl/lab/lab_net.cpp',
  'omctl/lab/delay_switch.cpp',
  'omctl/lab/private_tmp.cpp',
  'omctl/cmd/preload.cpp',
  'omctl/cmd/check.cpp',
  'omctl/cmd/metrics.cpp',
  'omctl/progress.cpp',
  'omctl/web/api.cpp',
  'omctl/web/site.cpp',
  'omctl/web/web.cpp',
  'omctl/cmd/trial_moves.cpp',
  'omctl/deploy/child.cpp',
  'omctl/deploy/temporary_node.cpp',
  'omctl/deploy/bundle.cpp',
  'omctl/deploy/ssh_agent.cpp',
  'omctl/deploy/ssh_cluster.cpp',
  'omctl/deploy/slurm.cpp',
  'omctl/web/shell.cpp',
  'omctl/web/terminals.cpp',
  'omctl/web/xterm.cpp',
  'omctl/deploy/ssh.cpp',
  'omctl/deploy/host_list.cpp',
  'omctl/quantity.cpp',
  'omctl/cmd/setting_value.cpp',
  'omctl/cmd/set.cpp',
  'omctl/cmd/drain.cpp',
  'omctl/cmd/status.cpp',
  'omctl/cmd/why_tables.cpp',
  'omctl/cmd/jobs.cpp',
  'omctl/cmd/proxy_parent.cpp',
)

# The files of `omctl web` are part of the program.
web_assets = []
foreach name : ['index.html', 'icon.svg', 'base.css', 'views.css', 'actions.js', 'app.js', 'chart.js', 'cluster.js', 'dom.js',
    'drag.js', 'explain.js', 'format.js', 'history.js', 'jobs.js', 'map.js', 'model.js', 'nodes.js', 'process.js', 'processes.js',
    'shell.js', 'store.js', 'terminal.js', 'timeline.js', 'widgets.js']
  web_assets += files('omctl/web/assets' / name)
endforeach
web_assets_source = custom_target('web_assets.cpp', output: 'web_assets.cpp', input: web_assets, capture: true,
  command: [find_program('omctl/web/embed.py'), '@INPUT@'])
web_assets_lib = static_library('omig_web_assets', web_assets_source, include_directories: root_inc)

ncurses_dep = dependency('ncursesw')
omctl_args = ['-DOMIG_VERSION="' + meson.project_version() + '"']
omctl_args += '-DOMIG_HAVE_LAB'
omctl_exe = executable('omctl', omctl_sources, include_directories: root_inc, cpp_args: omctl_args + unity_args, override_options: unity,
  dependencies: [command_line_dep, cli_dep, fmt_dep, json_dep, thread_dep, client_dep, cluster_dep, confine_dep, link_dep, node_dep, ring_dep, sim_dep, ncurses_dep,
    http_dep, workers_dep], link_with: web_assets_lib, install: true)

# Nothing would apply relocations, so it has a fixed address.
executable('omig-launcher', 'launcher/launcher.cpp', '../preload/engine/mem.cpp', include_directories: root_inc,
  cpp_args: engine_flags + ['-U_GLIBCXX_ASSERTIONS'], link_args: ['-nostdlib', '-static', '-no-pie'], pie: false,
  override_options: engine_options, install: true, install_dir: 'lib/omig')

# What else it answers to (omctl/table.cpp). bash finds completions by the command's name.
other_names = ['migrate', 'mosctl', 'mosmon', 'omdiscd', 'setpe', 'showmap', 'mosrun', 'cpujob', 'iojob', 'nomig', 'runhome', 'nunhome', 'runon', 'omrunon', 'omsh', 'fastdecay',
  'slowdecay', 'nodecay']
foreach name : other_names
  custom_target(name, output: name, command: ['ln', '-sf', 'omctl', '@OUTPUT@'], depends: omctl_exe, build_by_default: true)
  install_symlink(name, pointing_to: 'omctl', install_dir: get_option('bindir'))
  install_symlink(name, pointing_to: 'omctl', install_dir: get_option('datadir') / 'bash-completion/completions')
endforeach

# openMosix' file tree, if libfuse3 is there. The tree itself knows nothing of FUSE and is tested without (tests/unit).
tree_lib = static_library('omig_tree', 'omigfs/tree.cpp', 'omigfs/caller.cpp', include_directories: root_inc,
  cpp_args: '-DOMIG_VERSION="' + meson.project_version() + '"', dependencies: [client_dep, json_dep, thread_dep])
tree_dep = declare_dependency(link_with: tree_lib, dependencies: [client_dep, json_dep, thread_dep])
fuse_dep = dependency('fuse3', version: '>=3.12', required: get_option('omigfs'))
if fuse_dep.found()
  omigfs_exe = executable('omigfs', 'omigfs/main.cpp', 'omigfs/mfs_nodes.cpp', 'omigfs/mfs_operations.cpp',
    'omigfs/inode_operations.cpp', 'omigfs/inode_table.cpp', include_directories: root_inc,
    dependencies: [tree_dep, command_line_dep, cli_dep, fmt_dep, link_dep, mfs_dep, fuse_dep], install: true)
endif
subdir('monitoring')
