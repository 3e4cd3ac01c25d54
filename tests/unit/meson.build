# SPDX-License-Identifier: Apache-2.0
# One executable for all of lib's unit tests. A file is a line here; a room that does not exist yet is left out.
unit_sources = files(
  'capi_test.cpp',
  'client_test.cpp',
  'cluster_discovery_test.cpp',
  'cluster_explain_test.cpp',
  'cluster_map_test.cpp',
  'cluster_membership_test.cpp',
  'cluster_memory_test.cpp',
  'cluster_programs_test.cpp',
  'cluster_sim_test.cpp',
  'command_line_test.cpp',
  'confine_test.cpp',
  'image_layout_test.cpp',
  'image_xsave_test.cpp',
  'cluster_job_test.cpp',
  'cluster_window_test.cpp',
  'link_identity_test.cpp',
  'link_peer_test.cpp',
  'link_sealed_test.cpp',
  'node_test.cpp',
  'patience_test.cpp',
  'permission_test.cpp',
  'syscalls_filter_test.cpp',
  'syscalls_files_test.cpp',
  'syscalls_sockets_test.cpp',
  'syscalls_special_test.cpp',
  'cluster_meters_test.cpp',
  'cluster_placement_test.cpp',
  'syscalls_table_test.cpp',
  'tree_test.cpp',
  'host_files_test.cpp',
  'host_log_test.cpp',
  'usage_test.cpp',
  'walls_test.cpp',
  'page_map_test.cpp',
  '../../tools/omctl/top/top_model.cpp',
  'onlooker_test.cpp',
  'directories_test.cpp',
  'reservations_test.cpp',
  'cluster_start_test.cpp',
  'cluster_unfit_test.cpp',
  'cluster_load_test.cpp',
  'address_test.cpp',
  'turns_test.cpp',
  'host_pages_test.cpp',
  'host_doorway_test.cpp',
  '../../homed/process/ledger.cpp',
  'host_freeze_test.cpp',
  'host_holds_test.cpp',
  'host_messages_test.cpp',
  'host_remote_destination_test.cpp',
  'host_cell_test.cpp',
  'top_model_test.cpp',
  'host_event_loop_test.cpp',
  'host_handlers_test.cpp',
  'lending_directory_test.cpp',
  'link_router_test.cpp',
  'link_conversation_test.cpp',
  'cluster_refusal_test.cpp',
  'selection_test.cpp',
  '../system/selection.cpp',
  'pid_scanner_test.cpp',
  'os_test.cpp',
  'link_key_store_test.cpp',
  'host_file_layer_test.cpp',
  'host_names_test.cpp',
  'cluster_heartbeats_test.cpp',
  'host_page_batch_test.cpp',
  'host_platform_test.cpp',
  'host_block_pool_test.cpp',
  'host_delegation_window_test.cpp',
  'cluster_stagger_test.cpp',
  'cluster_short_runs_test.cpp',
  'cluster_move_balance_test.cpp',
  'host_pre_copy_test.cpp',
  'cluster_phases_test.cpp',
  'cluster_away_cost_test.cpp',
  'system_time_test.cpp',
  'host_confinement_test.cpp',
  'host_scan_predictor_test.cpp',
  'named_files_test.cpp',
)
unit_deps = [gtest_dep, thread_dep, fmt_dep, json_dep, bearssl_dep]
foreach room : ['syscalls_dep', 'image_dep', 'link_dep', 'cluster_dep', 'confine_dep', 'sim_dep', 'host_dep', 'node_dep', 'command_line_dep', 'client_dep', 'capi_dep', 'tree_dep']
  unit_deps += is_variable(room) ? get_variable(room) : []
endforeach

burglar = executable('burglar', 'burglar.cpp', include_directories: root_inc, link_args: ['-static'],
  override_options: ['b_sanitize=none', 'b_pie=false'])

unit_tests = executable('unit_tests', unit_sources, include_directories: root_inc, dependencies: unit_deps,
  link_depends: [burglar, omig_stub, engine],
  cpp_args: ['-DOMIG_SOURCE_ROOT="' + meson.project_source_root() + '"'] + unity_args + relative_file_names,
  cpp_pch: tests_pch, override_options: unhurried + unity)
# Not beside the system tests: every homed of root's would wait for the silent processes of OnlookerTest.
# They run first, beside the engine's tests, and 'unit-api' keeps all others waiting for both. The simulations only
# compute, so they run while the system tests wait.
test('unit', unit_tests, args: '--gtest_filter=-Simulation*', priority: 2, timeout: 900)
test('unit-simulation', unit_tests, args: '--gtest_filter=Simulation*', priority: -1, timeout: 900)

# The table of operations and admission need the whole daemon and Asio, which the other unit tests do without.
api_tests = executable('api_tests', 'api_table_test.cpp', 'admission_test.cpp', 'stay_test.cpp',
  'call_forecast_test.cpp',
  dependencies: [gtest_dep, rooms_dep],
  override_options: unhurried)
test('unit-api', api_tests, priority: 1, is_parallel: false)

monitor_tests = executable('monitor_tests', 'monitor_test.cpp', 'job_table_test.cpp',
  dependencies: [gtest_dep, monitor_dep, link_dep], override_options: unhurried)
test('unit-monitor', monitor_tests, protocol: 'gtest')
