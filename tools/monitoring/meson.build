# SPDX-License-Identifier: Apache-2.0
install_data('alerts.yml', 'grafana-dashboard.json', install_dir: get_option('datadir') / 'omig/monitoring')
