# SPDX-License-Identifier: Apache-2.0
# Also carries lib/base's hosted part (paths), which everybody who links needs.
link_lib = static_library('omig_link', 'bytes.cpp', 'peer.cpp', 'text.cpp', 'identity.cpp', 'key_store.cpp', 'conversation.cpp', 'ring_socket.cpp', 'sealed.cpp', 'sealed_stream.cpp', 'socket_bio.cpp', '../base/paths.cpp', '../base/cgroup.cpp',
  include_directories: root_inc, dependencies: [crypto_dep, ssl_dep, json_dep, ring_dep, os_dep])
link_dep = declare_dependency(link_with: link_lib, include_directories: root_inc, dependencies: [crypto_dep, ssl_dep, json_dep, os_dep])
