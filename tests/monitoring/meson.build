# SPDX-License-Identifier: Apache-2.0
# The web page, the metrics and the alerts, from outside. The suite "slow" has what needs Chromium or Prometheus, and
# what waits for ten seconds of silence or history.
monitoring_env = ['OMCTL=' + meson.project_build_root() / 'tools/omctl']
monitoring_needs = [omctl_exe, homed_exe, omig_host, omig_stub, engine, libomig]
quick_monitoring = {'commands': [], 'server': [], 'terminal': [], 'daemon': ['Metrics', 'OtherNodes',
  'Events.test_a_guest_is_lost_but_a_program_that_ends_is_not', 'History.test_disclosure_levels_hold']}
foreach name, cases : quick_monitoring
  test('monitoring-' + name, find_program(name + '_test.py'), args: cases, protocol: 'tap', suite: 'system', timeout: 600,
    env: monitoring_env, depends: monitoring_needs)
endforeach
foreach name : ['daemon', 'prometheus', 'browser']
  test('monitoring-all-' + name, find_program(name + '_test.py'), protocol: 'tap', suite: ['system', 'slow'],
    timeout: 900, env: monitoring_env, depends: monitoring_needs)
endforeach
