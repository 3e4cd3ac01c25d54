# SPDX-License-Identifier: Apache-2.0
image_lib = static_library('image', 'layout.cpp', 'ledger.cpp', 'xsave.cpp', include_directories: root_inc, dependencies: os_dep)
image_dep = declare_dependency(link_with: image_lib, include_directories: root_inc)
