# SPDX-License-Identifier: Apache-2.0
# What people read and type: man pages, completions, and what all commands have in common. Each walks the tree of
# commands that omctl prints of itself, so a new one is tested without being named here.
manual_env = ['OMCTL=' + meson.project_build_root() / 'tools/omctl', 'PAGES=' + meson.project_build_root() / 'docs/man']
foreach name : ['pages', 'commands', 'completion']
  test('manual-' + name, find_program(name + '_test.py'), protocol: 'tap', suite: 'system', timeout: 300, env: manual_env,
    depends: [omctl_exe, homed_exe, libomig, engine, man_pages, omctl_description, homed_description])
endforeach

test('manual-links', find_program('links_test.py'), protocol: 'tap', suite: 'system')

test('manual-library', find_program('library_test.py'), protocol: 'tap', suite: 'system', timeout: 120, depends: capi_lib,
  env: manual_env + ['LIBRARY=' + capi_lib.full_path(), 'HEADER=' + meson.project_source_root() / 'lib/capi/omig.h',
    'PC=' + meson.project_build_root() / 'meson-private/omig.pc'])
