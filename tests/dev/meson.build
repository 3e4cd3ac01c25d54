# SPDX-License-Identifier: Apache-2.0
# The scripts behind tools/dev, each test in a scratch tree of its own.
foreach name : ['packages', 'lint']
  test('dev-' + name, find_program(name + '_test.py'), protocol: 'tap', timeout: 120)
endforeach
