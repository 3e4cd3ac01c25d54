# SPDX-License-Identifier: Apache-2.0
# The ways to a cluster: meson install, the packages, ssh and Slurm. They change only namespaces of their own.
foreach name : ['package', 'ssh', 'slurm']
  test('install-' + name, find_program(name + '_test.py'), protocol: 'tap', suite: ['system', 'slow'], timeout: 900,
    env: monitoring_env, depends: monitoring_needs)
endforeach
