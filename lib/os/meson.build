# SPDX-License-Identifier: Apache-2.0
ring_lib = static_library('omig_ring', 'ring.cpp', include_directories: root_inc, dependencies: uring_dep)
ring_dep = declare_dependency(link_with: ring_lib, include_directories: root_inc, dependencies: uring_dep)

os_lib = static_library('omig_os', 'file.cpp', 'log.cpp', 'mounts.cpp', 'proc.cpp', 'cpu_features.cpp', 'open_descriptors.cpp',
  'cgroups.cpp', 'kernel_files.cpp', 'memory.cpp', include_directories: root_inc, dependencies: fmt_dep)
os_dep = declare_dependency(link_with: os_lib, include_directories: root_inc)
workers_lib = static_library('omig_workers', 'worker_pool.cpp', include_directories: root_inc, dependencies: thread_dep)
workers_dep = declare_dependency(link_with: workers_lib, include_directories: root_inc, dependencies: thread_dep)
