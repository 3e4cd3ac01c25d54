# SPDX-License-Identifier: Apache-2.0
# Everything that takes bytes from a peer apart. In an ordinary build each target runs over its corpus, as a unit test;
# with -Dfuzz=true (tools/dev fuzz, clang) each is a fuzzer.
fuzz_deps = [host_dep, link_dep, cluster_dep, confine_dep, image_dep, reasons_dep, bearssl_dep, boost_dep, fmt_dep, json_dep, thread_dep]
deputy_sources = []
foreach part : ['access', 'account', 'call', 'deputy', 'describe', 'descriptors', 'directed', 'disk', 'free_memory', 'ear', 'family', 'home', 'journal', 'pages', 'pipes', 'posts', 'relink', 'rest', 'restart', 'stage', 'stop',
                'table_lock', 'broker']
  deputy_sources += files('../../preload/engine' / part + '.cpp')
endforeach
deputy_dep = declare_dependency(sources: deputy_sources,
  compile_args: ['-DOMIG_PRETEND_KERNEL', '-fno-strict-aliasing', '-include', 'cstring'])
decoder_dep = declare_dependency(sources: files('../../homed/host/shared/instruction.cpp'), dependencies: zydis_dep)
if get_option('fuzz')
  json_mutator = static_library('json_mutator', 'json_mutator.cpp', include_directories: root_inc, dependencies: json_dep)
else
  corpus_main = static_library('corpus_main', 'corpus_main.cpp', include_directories: root_inc, dependencies: json_dep,
    override_options: unhurried)
endif

foreach name : ['call', 'discovery', 'exports', 'files', 'frames', 'http', 'image', 'instruction', 'layout', 'link', 'map', 'marshal', 'messages', 'proc', 'records', 'requests']
  deps = fuzz_deps + {'frames': [deputy_dep], 'requests': [rooms_dep]}.get(name, [])
  # These need little of the product, and so are quick to build by themselves.
  deps = {'exports': [mfs_dep, link_dep, fmt_dep, json_dep],
    'http': [http_dep, fmt_dep, json_dep], 'instruction': [decoder_dep, fmt_dep, json_dep]}.get(name, deps)
  if get_option('fuzz')
    mutator = name in ['messages', 'requests'] ? [json_mutator] : []
    executable('fuzz_' + name, name + '.cpp', link_whole: mutator, include_directories: root_inc, dependencies: deps, link_args: '-fsanitize=fuzzer')
  else
    target = executable('fuzz_' + name, name + '.cpp', link_whole: corpus_main, include_directories: root_inc,
      dependencies: deps)
    test('fuzz ' + name, target, args: meson.current_source_dir() / 'corpus' / name, timeout: 120)
  endif
endforeach
