# SPDX-License-Identifier: Apache-2.0
# What users and administrators type and read: their files, the names and addresses of nodes, and omctl's output.
foreach name : ['files', 'nodes', 'output', 'unlike', 'tokens', 'admin', 'hosts', 'jobs']
  test('commands-' + name, find_program(name + '_test.py'), protocol: 'tap', suite: 'system', timeout: 600,
    env: monitoring_env, depends: monitoring_needs)
endforeach
