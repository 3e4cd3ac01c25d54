# SPDX-License-Identifier: Apache-2.0
# The pages, from what the programs say of their options and the prose beside this file (make_page.py). A new command
# of omctl needs a line here and its prose; tests/manual fails until it has both.
omctl_description = custom_target('omctl.json', output: 'omctl.json', command: [omctl_exe, '--describe'], capture: true)
homed_description = custom_target('homed.json', output: 'homed.json', command: [homed_exe, '--describe'], capture: true)
man_pages = []
program_descriptions = [omctl_description, homed_description]
pages_of_omigfs = []
if is_variable('omigfs_exe')
  omigfs_description = custom_target('omigfs.json', output: 'omigfs.json', command: [omigfs_exe, '--describe'], capture: true)
  program_descriptions += omigfs_description
  pages_of_omigfs = ['omigfs.8']
endif
foreach page : pages_of_omigfs + ['omctl.1', 'omctl-run.1', 'omctl-migrate.1', 'omctl-ps.1', 'omctl-where.1', 'omctl-why.1', 'omctl-nodes.1', 'omctl-set.1', 'omctl-bring.1', 'omctl-expel.1',
    'omctl-top.1', 'omctl-log.1', 'omctl-map.1', 'omctl-join.1', 'omctl-leave.1', 'omctl-cluster.1', 'omctl-allow.1', 'omctl-doctor.1', 'omctl-lab.1', 'omctl-sim.1', 'omctl-help.1', 'omctl-completion.1',
    'omctl-web.1', 'omctl-metrics.1', 'omctl-check.1', 'omctl-slurm.1',
    'omctl-drain.1', 'omctl-resume.1', 'omctl-stop.1', 'omctl-status.1', 'omctl-notify.1', 'omctl-jobs.1',
    'migrate.1', 'mosctl.1', 'mosmon.1', 'omdiscd.1', 'setpe.1', 'showmap.1', 'mosrun.1', 'cpujob.1', 'iojob.1', 'nomig.1', 'runhome.1', 'nunhome.1', 'runon.1',
    'omrunon.1', 'omsh.1', 'fastdecay.1', 'slowdecay.1', 'nodecay.1', 'homed.8', 'omig.7']
  prose = files(fs.stem(page) + '.mdoc')
  man_pages += custom_target(page, output: page, capture: true, depend_files: files('make_page.py'),
    input: [prose, program_descriptions],
    command: [find_program('make_page.py'), page, '@INPUT@'],
    install: true, install_dir: get_option('mandir') / 'man' + page[-1])
endforeach

# What bash and zsh complete omctl with, by the same description.
bash_completion = custom_target('omctl.bash', output: 'omctl', command: [omctl_exe, 'completion', 'bash'], capture: true,
  install: true, install_dir: get_option('datadir') / 'bash-completion/completions')
zsh_completion = custom_target('omctl.zsh', output: '_omctl', command: [omctl_exe, 'completion', 'zsh'], capture: true,
  install: true, install_dir: get_option('datadir') / 'zsh/site-functions')

subdir('api')
