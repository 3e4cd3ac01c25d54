# SPDX-License-Identifier: Apache-2.0
# Protected programs whose nodes die.
test('recovery', find_program('recovery_test.py'), protocol: 'tap', suite: 'system',
  args: ['Steps.test_some', 'SmallCgroup', 'SmallHome.test_it_continues_on_another_node'],
  timeout: 300, env: monitoring_env, depends: monitoring_needs)
test('recovery-all', find_program('recovery_test.py'), protocol: 'tap', suite: ['system', 'slow'], timeout: 1800,
  env: monitoring_env, depends: monitoring_needs)
test('recovery-jobs', find_program('../../tools/dev.d/recovery'), args: ['--check', '--deaths', '2'],
  suite: ['system', 'slow'], timeout: 1800, is_parallel: false, env: ['OMIG_BUILD=' + meson.project_build_root()],
  depends: monitoring_needs)
