# SPDX-License-Identifier: Apache-2.0
# The web page, the metrics and the alerts, from outside. Those in the suite "slow" need Chromium or Prometheus.
monitoring_env = ['OMCTL=' + meson.project_build_root() / 'tools/omctl']
foreach name, suites : {'commands': [], 'server': [], 'daemon': [], 'prometheus': ['slow'], 'browser': ['slow']}
  test('monitoring-' + name, find_program(name + '_test.py'), protocol: 'tap', suite: ['system'] + suites, timeout: 600,
    env: monitoring_env, depends: [omctl_exe, homed_exe, omig_host, omig_stub, engine, libomig])
endforeach
