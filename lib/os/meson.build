# SPDX-License-Identifier: Apache-2.0
ring_lib = static_library('omig_ring', 'ring.cpp', include_directories: root_inc, dependencies: uring_dep)
ring_dep = declare_dependency(link_with: ring_lib, include_directories: root_inc, dependencies: uring_dep)
