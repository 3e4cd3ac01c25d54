# SPDX-License-Identifier: Apache-2.0
# libomig-client.so.0, for C programs. Not libomig: that name is the preload engine's (docs/internals/tools.md).
capi_version = '0.2.0'  # of the library: semantic; OMIG_VERSION of omig.h is the same (tests/manual/library_test.py)
capi_map = meson.current_source_dir() / 'omig.map'
capi_sources = files('conversation.cpp', 'nodes.cpp', 'processes.cpp', 'settings.cpp')
capi_lib = shared_library('omig-client', capi_sources, version: capi_version, include_directories: root_inc,
  gnu_symbol_visibility: 'default', dependencies: [client_dep, json_dep],
  # The program that loads it may have loaded an older libstdc++ than ours.
  link_args: ['-Wl,--version-script,' + capi_map, '-Wl,-z,defs', '-static-libstdc++'], link_depends: 'omig.map',
  override_options: unity + ['b_lundef=true'],
  cpp_args: unity_args,
  install: true)
install_headers('omig.h')
capi_dep = declare_dependency(link_with: capi_lib, include_directories: include_directories('.'))
import('pkgconfig').generate(name: 'omig', filebase: 'omig', description: 'what the tools of omig do, from C', version: capi_version,
  libraries: ['-L${libdir}', '-lomig-client'])
