# SPDX-License-Identifier: Apache-2.0
# Each source is one program, named AREA_NAME. Without red zone, because some of them push in inline assembly;
# without sanitizers, because they are ordinary programs to omig and have to stay that in a sanitized build. They are
# optimized alike in every build, so that CI moves the same code as everybody else.
programs = {
  'epoll': [
    'blocked_changed', 'blocked_exclusive', 'blocked_masks', 'blocked_timeouts', 'duplicates', 'edges', 'inherited',
    'kinds', 'many', 'one_shot', 'poll_conditions', 'select_high', 'select_same_set',
  ],
  'files': [
    'append', 'block_device', 'blocked_broken_pipe', 'blocked_deadlock', 'blocked_eventfd', 'blocked_fifo_writer',
    'blocked_flock', 'blocked_inotify', 'blocked_lease', 'blocked_lock', 'blocked_lock_signal', 'blocked_ofd_lock',
    'blocked_pipe_end', 'blocked_pipe_splice', 'blocked_read', 'blocked_sendfile', 'blocked_tee', 'blocked_write',
    'close_range', 'corners', 'cwd', 'deleted', 'descriptors', 'descriptors_full', 'directories', 'dup_high', 'eventfd',
    'fifo', 'flags', 'handles', 'holes', 'inotify', 'ioctls', 'job_control', 'large', 'leases', 'lock_owners', 'locks',
    'many_open', 'memfd', 'nameless', 'offset', 'openat2', 'packets', 'path_only', 'pipe_atomic', 'pipe_bulk',
    'pipe_sizes', 'private_place', 'small_reads',
    'raw_directory', 'rename_flags', 'sizes', 'standard_names', 'stdio', 'timerfd', 'tty', 'vectors', 'vmsplice',
    'generated_bytes',
  ],
  'identity': [
    'time_slice',
    'affinity', 'blocked_settings', 'capabilities', 'environment', 'host', 'ids', 'keys', 'limit_descriptors',
    'limit_cpu', 'limit_file_size', 'limit_memory', 'limit_of_child', 'limits', 'maps', 'namespaces', 'parent_death',
    'priorities', 'proc_descriptors', 'proc_kept_open', 'proc_of_child', 'proc_self', 'proc_tasks', 'proc_times', 'program_deleted',
    'random', 'rare_calls', 'seccomp_filter',
    'subreaper', 'switches', 'traced', 'users', 'service_filter',
  ],
  'memory': [
    'advice', 'blocked_bad_pieces', 'blocked_changed', 'blocked_read_fresh', 'brk', 'busy_writer', 'changing',
    'deep_stack', 'dlopen', 'file_over_memory', 'fixed_noreplace', 'generated_code', 'grows_down', 'guard_page', 'guard_region', 'heap',
    'layout', 'locked', 'madvise', 'map_at_once', 'map_file_away', 'map_what_changes', 'own_file', 'own_file_open', 'private_file', 'private_nameless',
    'mapping_model', 'partial_buffers', 'peak', 'protected_parts', 'released_file',
    'registers', 'remap_joined', 'remap_pieces', 'reservation', 'shared_alone', 'shared_anonymous',
    'shared_appears_away', 'shared_file', 'shared_joined', 'shared_posix', 'shared_reader', 'shared_reader_away',
    'shared_sysv', 'shared_views', 'shared_with_private', 'stays_file', 'tls', 'vectors', 'zeroed_file',
  ],
  'processes': [
    'blocked_pidfd', 'blocked_spawned', 'blocked_wait', 'blocked_wait_signals', 'blocked_waitid', 'clone_pidfd', 'deaths',
    'die_by_abort', 'die_by_kill', 'die_by_segv', 'exec', 'exec_script', 'exec_signal', 'exit_codes', 'exit_handlers', 'family',
    'fork_beside_threads', 'fork_storm', 'fork_threads', 'fork_wait', 'generations', 'groups', 'nohang', 'orphan',
    'pidfd', 'shell', 'spawn', 'usage', 'vfork',
    'wait_options', 'exec_overtaken', 'spawn_too_long', 'exit_in_fork', 'crash_while_stopped',
  ],
  'signals': [
    'altstack', 'before_results', 'blocked_masks', 'blocked_pause', 'blocked_partly_done', 'blocked_signalfd', 'blocked_sigsuspend',
    'blocked_sigtimedwait', 'blocked_sigwaitinfo', 'child_awaited', 'directed', 'dispositions', 'eintr', 'faults', 'ignored', 'nested',
    'pending', 'ppoll_threads', 'queued_codes', 'queued_order', 'raised', 'realtime_order', 'restart', 'sigchld', 'siginfo', 'signalfd', 'signalfd_late', 'sigpipe', 'sigsuspend', 'sigwait',
    'stop_again', 'stop_continue', 'stop_overtaken', 'stop_reported_late', 'stop_signalfd', 'storm', 'storm_eintr',
    'storm_restart', 'timers',
    'whole_transfers', 'signalfd_unblocked', 'sigpipe_vector',
  ],
  'sockets': [
    'accept_flags', 'ancillary', 'blocked_accept', 'blocked_connect', 'blocked_connect_tcp', 'blocked_epoll',
    'blocked_linger', 'blocked_poll', 'blocked_recv', 'blocked_recv_fds', 'blocked_recv_timeout', 'blocked_recvmmsg',
    'blocked_select', 'blocked_send', 'blocked_send_datagram', 'blocked_signals', 'blocked_splice',
    'blocked_together', 'blocked_urgent', 'blocked_wait_all', 'cork', 'credentials', 'denied', 'epoll', 'error_queue',
    'fds_between', 'fds_cut', 'fds_many', 'fds_nested', 'filter', 'ipv6', 'many_pieces', 'multicast', 'netlink',
    'options', 'peek', 'records', 'reset', 'reuse_port', 'signal_driven', 'tcp', 'udp', 'unix', 'unix_names',
    'zero_copy', 'discarded',
  ],
  'threads': [
    'arenas', 'barrier', 'barriers', 'blocked_barrier', 'blocked_condition', 'blocked_futex', 'blocked_futex_absolute',
    'blocked_futex_bitset', 'blocked_futex_relative', 'blocked_futex_waitv', 'blocked_join', 'blocked_pi_mutex',
    'blocked_requeue_pi', 'blocked_robust', 'blocked_rwlock', 'blocked_semaphore', 'blocked_timed_join', 'cancel',
    'change_ids', 'churn', 'condition', 'exec_from_thread', 'exit_group', 'fork_at_return', 'futex_requeue', 'identity',
    'join', 'main_exits', 'many',
    'mutex', 'names', 'parallel_calls', 'priority_inheritance', 'robust', 'rseq_section', 'rwlock', 'semaphore', 'timed_waits',
  ],
  'time': [
    'again', 'alarm_left', 'between_processes', 'blocked_absolute', 'blocked_alarm', 'blocked_left', 'clock_rights', 'clocks',
    'cpu_clocks', 'file_times', 'not_inherited', 'polls', 'sleep_interrupted', 'sleeps', 'timer_cpu', 'timer_none',
    'profiling', 'timer_directed', 'timer_signal', 'timer_thread', 'timerfd_flags', 'other_clock',
  ],
  'tty': [
    'background', 'background_write', 'blocked_hangup', 'blocked_master', 'blocked_raw_read', 'blocked_timed_read',
    'blocked_window_size', 'blocked_write', 'controlling', 'echo', 'line_editing', 'names', 'orphans', 'packet_mode',
    'proxy', 'queues', 'settings', 'background_vector', 'background_handler',
  ],
}

# Reading <atomic> is half of what a program costs to compile. Meson would precompile a header once for each program,
# so this target does it once for all. GCC reads the header itself if the flags of a build do not suit the result.
program_args = ['-mno-red-zone']
programs_pch = []
if precompile
  programs_pch = custom_target(input: '../../tools/pch/programs.h', output: 'programs.h.gch',
    command: [cpp.cmd_array(), cpp_standard, '-Wpedantic', '-O2', '-fPIE', '-pthread', '-D_FILE_OFFSET_BITS=64',
      program_args, '-x', 'c++-header', '@INPUT@', '-o', '@OUTPUT@'])
  programs_pch = declare_dependency(sources: programs_pch,
    compile_args: ['-include', 'programs.h', '-idirafter', meson.project_source_root() / 'tools/pch', '-Wno-invalid-pch'])
endif

test_programs = []
foreach area, names : programs
  foreach name : names
    test_programs += executable(area + '_' + name, area / name + '.cpp', include_directories: root_inc,
      dependencies: [thread_dep, programs_pch], cpp_args: program_args,
      override_options: ['b_sanitize=none', 'optimization=2'])
  endforeach
endforeach
test_programs += shared_library('plugin', 'memory/plugin.cpp', cpp_args: ['-fvisibility=hidden'],
  override_options: ['b_sanitize=none'])
