# SPDX-License-Identifier: Apache-2.0
# The engine against a real process, with a mover and a host of the tests' own (docs/internals/protocol.md is the contract).
subject = executable('engine-subject', 'subject.cpp', 'subject_spin.S', dependencies: thread_dep)
engine_test = executable('engine_test', 'mover.cpp', 'abandon_test.cpp', 'serve_test.cpp', 'family_test.cpp', 'signal_test.cpp', 'host.cpp', 'home_test.cpp', 'image_test.cpp', 'mend_test.cpp', 'library_test.cpp',
  include_directories: root_inc, dependencies: [gtest_dep, thread_dep, image_dep, link_dep, host_dep],
  cpp_args: ['-DOMIG_SUBJECT="' + subject.full_path() + '"', '-DOMIG_LIBRARY="' + libomig.full_path() + '"',
    '-DOMIG_ENGINE="' + engine.full_path() + '"'] + unity_args,
  override_options: unhurried + ['unity=on', 'unity_size=5'])
test('engine', engine_test, depends: [subject, libomig, engine], timeout: 300, priority: 2)
