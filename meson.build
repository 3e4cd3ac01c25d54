# SPDX-License-Identifier: Apache-2.0
project('omig', 'cpp', 'c', version: '0.3.0', license: 'Apache-2.0', meson_version: '>=1.0',
  default_options: ['warning_level=3', 'buildtype=debugoptimized', 'b_pie=true'])

root_inc = include_directories('.')
cpp = meson.get_compiler('cpp')
# Only the fuzzers are built by another compiler, because libFuzzer comes with clang.
if not get_option('fuzz') and (cpp.get_id() != 'gcc' or cpp.version().version_compare('<16'))
  error('omig needs GCC 16 or later, and @0@ is @1@ @2@. Put a newer g++ first in PATH, or name it in CXX.'.format(
    ' '.join(cpp.cmd_array()), cpp.get_id(), cpp.version()))
endif
# These are arguments because the options cpp_std and c_std of Meson 1.0 do not know the standards.
cpp_standard = '-std=c++23'
add_project_arguments(cpp_standard, language: 'cpp')
add_project_arguments('-std=c23', language: 'c')
# Of debug information the lines: that takes a third less to compile. For gdb: meson configure build -Dcpp_args=-g2
add_project_arguments('-Wno-missing-field-initializers', '-g1', language: 'cpp')

# GCC 16.2 can swap two volatile loads when it folds one into a comparison. libomig.so depends on their order when it
# reads what a host changes meanwhile.
if cpp.get_id() == 'gcc'
  add_project_arguments('-fno-fuse-ops-with-volatile-access', language: ['c', 'cpp'])
endif

# At -Og GCC lacks the analysis that this warning needs, and reports what is initialised.
if get_option('optimization') == 'g'
  add_project_arguments('-Wno-maybe-uninitialized', language: 'cpp')
endif
# The simulator's tests compute for minutes unless it and the policy are optimised.
always_fast = get_option('b_sanitize') == 'none' ? ['optimization=2'] : []

thread_dep = dependency('threads')
fmt_dep = dependency('fmt')
json_dep = dependency('nlohmann_json')
seccomp_dep = dependency('libseccomp')
zydis_dep = meson.get_compiler('cpp').find_library('Zydis', has_headers: 'Zydis/Decoder.h')
uring_dep = dependency('liburing')
crypto_dep = dependency('libcrypto')
ssl_dep = dependency('libssl')
lz4_dep = dependency('liblz4')
# tools/dev unpacks newer headers here if the installed Boost is too old and cannot be replaced.
fs = import('fs')
unpacked_boost = meson.project_source_root() / 'build-boost/usr/include'
if fs.is_dir(unpacked_boost)
  add_project_arguments('-isystem' + unpacked_boost, language: 'cpp')
  boost_dep = declare_dependency(compile_args: '-DBOOST_ALL_NO_LIB')
else
  boost_dep = dependency('boost', version: '>=1.77')
endif
cli_dep = dependency('CLI11')
gtest_dep = dependency('gtest', main: true)

# Reading Asio's and JSON's headers takes longer than compiling what is ours, so twelve files in a row of a list are
# compiled as one. Two files with the same private name must be in different twelves. A coroutine's frame then holds
# types of an unnamed namespace that GCC takes for a header's.
unity = ['unity=on', 'unity_size=12']
unity_args = ['-Wno-subobject-linkage']

# A precompiled header saves each file about a quarter of what it costs, so only targets with many files have one. With
# ccache there are none, because they would keep it from sharing objects between checkouts.
precompile = cpp.get_id() == 'gcc' and not fs.name(cpp.cmd_array()[0]).contains('cache')
common_pch = precompile ? [meson.project_source_root() / 'tools/pch/common.h'] : []
tests_pch = precompile ? [meson.project_source_root() / 'tools/pch/tests.h'] : []

# Rooms in the order of their arrows (lib knows nobody, tests know everybody).
foreach room : ['lib', 'preload', 'homed', 'tools', 'docs', 'examples', 'tests']
  if fs.is_file(room / 'meson.build')
    subdir(room)
  endif
endforeach
