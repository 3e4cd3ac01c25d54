# SPDX-License-Identifier: Apache-2.0
# The ways to a cluster: meson install, the packages, ssh, Slurm, the service and the live image. They change only
# namespaces and virtual machines of their own.
foreach name, timeout : {'package': 900, 'ssh': 900, 'slurm': 900, 'service': 1800, 'live': 3600, 'distributions': 3600}
  test('install-' + name, find_program(name + '_test.py'), protocol: 'tap', suite: ['system', 'slow'], timeout: timeout,
    env: monitoring_env, depends: monitoring_needs, is_parallel: name not in ['service', 'live', 'distributions'])
endforeach
