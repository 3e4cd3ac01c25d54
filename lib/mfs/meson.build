# SPDX-License-Identifier: Apache-2.0
mfs_lib = static_library('omig_mfs', 'connection.cpp', 'exported_files.cpp', 'protocol.cpp', 'server.cpp',
  include_directories: root_inc, override_options: unity, cpp_args: unity_args,
  dependencies: [fmt_dep, json_dep, link_dep])
mfs_dep = declare_dependency(link_with: mfs_lib, include_directories: root_inc,
  dependencies: [fmt_dep, json_dep, link_dep])
