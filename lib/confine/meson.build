# SPDX-License-Identifier: Apache-2.0
confine_lib = static_library('omig_confine', 'allow.cpp', 'confine.cpp', 'stored_allow.cpp', include_directories: root_inc, dependencies: [link_dep, fmt_dep])
confine_dep = declare_dependency(link_with: confine_lib, include_directories: root_inc, dependencies: link_dep)
