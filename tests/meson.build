# SPDX-License-Identifier: Apache-2.0
# What drives the tests waits more than it computes, and is half of all that is compiled.
unhurried = ['optimization=0']
# Unity files include their sources by absolute path, which GoogleTest's macros would put into every object through
# __FILE__. With relative paths, ccache can share the objects between checkouts.
relative_file_names = ['-fmacro-prefix-map=' + meson.project_build_root() + '/=']

foreach room : ['unit', 'fuzz', 'engine', 'programs', 'system', 'manual', 'monitoring', 'commands', 'large', 'dev',
    'install', 'storm', 'protect', 'bench']
  if fs.is_file(room / 'meson.build')
    subdir(room)
  endif
endforeach
