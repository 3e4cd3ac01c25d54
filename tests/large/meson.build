# SPDX-License-Identifier: Apache-2.0
# Programs with much memory, which run on while it travels. The same subject serves tools/dev bench large.
large_writer = executable('large-writer', 'writer.c', dependencies: thread_dep, override_options: ['b_sanitize=none', 'optimization=2'])
large_env = monitoring_env + ['OMIG_WRITER=' + large_writer.full_path()]
test('large', find_program('moves_test.py'), args: ['Rounds.test_in_all_directions', 'Rounds.test_only_changed_pages_return_home',
  'Rounds.test_common_pages_of_children_travel_once_and_are_shared_there',
  'Rounds.test_a_child_keeps_the_heap_that_it_has_added_to_its_parents'],
  protocol: 'tap', suite: 'system', timeout: 300, env: large_env, depends: [monitoring_needs, large_writer])
test('large-all', find_program('moves_test.py'), protocol: 'tap', suite: ['system', 'slow'], timeout: 900, env: large_env,
  depends: [monitoring_needs, large_writer])
test('forks', find_program('forks_test.py'), protocol: 'tap', suite: ['system', 'slow'], timeout: 900, env: large_env,
  depends: monitoring_needs)
stack_guards = executable('stack-guards', 'stack_guards.c', dependencies: thread_dep, override_options: ['b_sanitize=none'])
test('guards', find_program('guards_test.py'), protocol: 'tap', suite: 'system', timeout: 300,
  env: monitoring_env + ['OMIG_STACK_GUARDS=' + stack_guards.full_path()], depends: [monitoring_needs, stack_guards])
