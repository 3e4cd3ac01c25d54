# SPDX-License-Identifier: Apache-2.0
client_lib = static_library('omig_client', 'client.cpp', 'facts.cpp', 'settings.cpp', include_directories: root_inc, override_options: unity, cpp_args: unity_args,
  dependencies: [json_dep, link_dep])
client_dep = declare_dependency(link_with: client_lib, include_directories: root_inc, dependencies: [json_dep, link_dep])
