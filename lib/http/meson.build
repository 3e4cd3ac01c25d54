# SPDX-License-Identifier: Apache-2.0
http_lib = static_library('omig_http', 'server.cpp', include_directories: root_inc,
  dependencies: [boost_dep, crypto_dep, ssl_dep, thread_dep])
http_dep = declare_dependency(link_with: http_lib, dependencies: [boost_dep, crypto_dep, ssl_dep, thread_dep])
