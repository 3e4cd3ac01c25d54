# SPDX-License-Identifier: Apache-2.0
# The pages keep their places relative to each other, so that their links work. `omctl help` finds them there.
doc_dir = get_option('datadir') / 'doc/omig'
install_data('../README.md', '../ARCHITECTURE.md', '../HACKING.md', install_dir: doc_dir)
foreach folder : ['guide', 'images', 'internals', 'reference']
  install_subdir(folder, install_dir: doc_dir / 'docs')
endforeach

subdir('man')
