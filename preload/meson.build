# SPDX-License-Identifier: Apache-2.0
# The engine is a static program of its own at a fixed address (it runs as such on the visited node), and the same bytes
# travel inside libomig.so. Meson's own ideas (PIE, sanitizers, coverage) have no place in it.
engine_flags = ['-ffreestanding', '-fno-exceptions', '-fno-rtti', '-fno-stack-protector', '-fcf-protection=none',
  '-fvisibility=hidden', '-fvisibility-inlines-hidden', '-mgeneral-regs-only', '-fno-tree-loop-distribute-patterns',
  '-fno-asynchronous-unwind-tables', '-fno-unwind-tables', '-fno-threadsafe-statics', '-fno-strict-aliasing',
  '-fno-sanitize=all', '-O2', '-g0', '-U_FORTIFY_SOURCE']
engine_options = ['b_sanitize=none', 'b_coverage=false', 'b_lundef=false', 'b_lto=false', 'b_pgo=off', 'b_asneeded=false']

# Its static library: of what the engine takes of it nothing needs a C library (check_image.py proves it).
bearssl_dep = cpp.find_library('bearssl', static: true, has_headers: 'bearssl.h')
engine_lz4_dep = cpp.find_library('lz4', static: true, has_headers: 'lz4.h')
# See engine/bulk_gcm.h.
static_crypto = cpp.find_library('crypto', static: true, required: false)
bulk_gcm_dep = []
gcm_checked = []
gcm_trial = static_crypto.found() ? cpp.run(files('check_gcm.cpp'), args: [cpp_standard, '-I' + meson.project_source_root()],
  dependencies: static_crypto, name: 'known answers of OpenSSL\'s AES-GCM') : false
if static_crypto.found() and gcm_trial.compiled() and gcm_trial.returncode() == 0
  bulk_gcm_dep = declare_dependency(dependencies: static_crypto, compile_args: '-DOMIG_OPENSSL_GCM')
  # An update of the library links the engine again without a new setup.
  gcm_checked = custom_target(output: 'gcm.checked', capture: true, command: executable('check-gcm', 'check_gcm.cpp',
    include_directories: root_inc, dependencies: static_crypto, override_options: engine_options))
endif

engine_script = files('engine/engine.ld')
engine = executable('omig-engine',
  'engine/start.S', 'engine/batch.cpp', 'engine/mem.cpp', 'engine/link.cpp', 'engine/records.cpp', 'engine/seal.cpp', 'engine/deputy.cpp', 'engine/depart.cpp',
  'engine/call.cpp', 'engine/family.cpp', 'engine/home.cpp', 'engine/rest.cpp', 'engine/relink.cpp', 'engine/restart.cpp', 'engine/stage.cpp', 'engine/ear.cpp', 'engine/stop.cpp', 'engine/directed.cpp', 'engine/account.cpp', 'engine/descriptors.cpp', 'engine/describe.cpp', 'engine/posts.cpp', 'engine/pipes.cpp', 'engine/journal.cpp', 'engine/disk.cpp', 'engine/free_memory.cpp',
  'engine/table_lock.cpp',
  'engine/slice.cpp',
  'engine/access.cpp',
  'engine/fault_guard.cpp',
  'engine/pages.cpp',
  'engine/broker.cpp',
  include_directories: root_inc,
  cpp_args: engine_flags + ['-fPIC'],
  # no-relax: the linker would turn loads from the GOT into addresses of 32 bits, and fail.
  link_args: ['-nostdlib', '-static', '-no-pie', '-Wl,--no-relax', '-Wl,--build-id=none', '-Wl,-z,noseparate-code', '-Wl,-z,max-page-size=4096',
    '-Wl,--discard-all', '-Wl,--fatal-warnings', '-Wl,--no-eh-frame-hdr', '-Wl,-T,' + meson.current_source_dir() / 'engine/engine.ld'],
  dependencies: [bearssl_dep, engine_lz4_dep, bulk_gcm_dep], link_depends: engine_script, pie: false,
  override_options: engine_options,
  install: true, install_dir: 'lib/omig')

# The proof that it is freestanding, made at every build: libomig.so depends on its output.
python = find_program('python3')
check_image = files('check_image.py')
engine_checked = custom_target('engine-checked', input: engine, output: 'engine.checked', depends: gcm_checked,
  command: [python, check_image, 'engine', '@INPUT@', '--stamp', '@OUTPUT@'])

engine_blob = custom_target('engine-blob', input: ['engine_blob.S', engine, engine_checked], output: 'engine_blob.o',
  command: cpp.cmd_array() + ['-c', '-DOMIG_ENGINE_IMAGE="@INPUT1@"', '-o', '@OUTPUT@', '@INPUT0@'])

library_script = files('library.ld')
libomig = shared_library('omig', 'libomig.cpp', 'start.cpp', 'cpu_time.cpp', 'exec.cpp', 'peer_memory.cpp',
  'direct_calls.cpp', 'direct_raise.cpp', 'direct_stdio.cpp', 'real_path.cpp', 'libuv.cpp', 'delegated_calls.cpp',
  'searched_names.cpp', 'access_log.cpp', 'semaphores.cpp', 'select.cpp', 'next_function.cpp', 'engine/mem.cpp',
  engine_blob,
  include_directories: root_inc,
  # A thread that is cancelled in one of its functions must be able to unwind.
  cpp_args: engine_flags + ['-fPIC', '-fasynchronous-unwind-tables'],
  # RELRO would cost each start a page and a mapping, and protect nothing: the wrappers call through variables anyway.
  link_args: ['-nostdlib', '-Wl,-z,defs', '-Wl,-z,noseparate-code', '-Wl,--build-id=none', '-Wl,-z,max-page-size=4096', '-Wl,-z,noexecstack',
    '-Wl,--eh-frame-hdr', '-Wl,-s', '-Wl,--hash-style=gnu', '-Wl,-z,norelro',
    '-Wl,-T,' + meson.current_source_dir() / 'library.ld'],
  link_depends: library_script,
  override_options: ['b_sanitize=none', 'b_coverage=false', 'b_lto=false', 'b_pgo=off'],
  install: true, install_dir: 'lib/omig')
# This link lets LD_PRELOAD name the library without a path.
up_to_prefix = ''
foreach level : get_option('libdir').split('/')
  up_to_prefix += '../'
endforeach
install_symlink('libomig.so', install_dir: get_option('libdir'),
  pointing_to: (fs.is_absolute(get_option('libdir')) ? get_option('prefix') : up_to_prefix) / 'lib/omig/libomig.so')
meson.add_install_script('register_library.sh', get_option('prefix') / get_option('libdir'))

test('engine is freestanding', python, args: [check_image, 'engine', engine])
test('libomig.so is small and alone', python, args: [check_image, 'library', libomig])
