# SPDX-License-Identifier: Apache-2.0
# Rooms that are only headers (abi, base, wire, image) need no target; the others are static libraries.
fs = import('fs')
foreach room : ['os', 'syscalls', 'image', 'link', 'cluster', 'monitor', 'http', 'sim', 'confine', 'cli', 'client',
  'capi', 'mfs']
  if fs.is_file(room / 'meson.build')
    subdir(room)
  endif
endforeach
