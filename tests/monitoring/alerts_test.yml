# SPDX-License-Identifier: Apache-2.0
# For `promtool test rules`. In each case node a is at fault and node b is just short of it.
rule_files: [../../tools/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - name: a daemon that is down, but not one that restarts or that belongs to another job
    interval: 1m
    input_series:
      - {series: 'up{job="omig",instance="a"}', values: "1 0 0 0"}
      - {series: 'up{job="omig",instance="b"}', values: "1 1 0 1"}
      - {series: 'up{job="other",instance="c"}', values: "0 0 0 0"}
    alert_rule_test:
      - {eval_time: 1m, alertname: OmigDaemonDown, exp_alerts: []}
      - eval_time: 2m
        alertname: OmigDaemonDown
        exp_alerts:
          - exp_labels: {severity: critical, job: omig, instance: a}
            exp_annotations:
              summary: homed on a does not answer.
              description: Check that the machine is up and that homed runs there.

  - name: a lost node is one alert, which ends when it is back
    interval: 1m
    input_series:
      - {series: 'omig_peer_lost{job="omig",instance="b",peer="a",peer_id="1"}', values: "1 1 1 stale"}
      - {series: 'omig_peer_lost{job="omig",instance="c",peer="a",peer_id="1"}', values: "1 1 1 stale"}
    alert_rule_test:
      - eval_time: 2m
        alertname: OmigNodeLost
        exp_alerts:
          - exp_labels: {severity: critical, job: omig, peer: a}
            exp_annotations:
              summary: Node a is lost to 2 of the other nodes.
              description: If it will not come back, run `omctl nodes --forget NODE` on those nodes.
      - {eval_time: 3m, alertname: OmigNodeLost, exp_alerts: []}

  - name: a lost guest, but not an old loss or a restart
    interval: 1m
    input_series:
      - {series: 'omig_guests_lost_total{instance="a"}', values: "0 0 1x20"}
      - {series: 'omig_guests_lost_total{instance="b"}', values: "3 3 0x20"}
    alert_rule_test:
      - eval_time: 3m
        alertname: OmigGuestLost
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: A process of a was lost while it was away.
              description: homed.log on that node names the process and the node that it was visiting.
      - {eval_time: 15m, alertname: OmigGuestLost, exp_alerts: []}

  - name: failing moves, unless more succeed or the processes have only ended
    interval: 1m
    input_series:
      - {series: 'omig_move_failures_total{instance="a",reason="unreachable"}', values: "0+2x30"}
      - {series: 'omig_moves_total{instance="a",reason="push"}', values: "0+1x30"}
      - {series: 'omig_move_failures_total{instance="b",reason="other"}', values: "0+2x30"}
      - {series: 'omig_move_failures_total{instance="b",reason="ended"}', values: "0+9x30"}
      - {series: 'omig_moves_total{instance="b",reason="push"}', values: "0+3x30"}
    alert_rule_test:
      - eval_time: 20m
        alertname: OmigMovesFailing
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: Most moves that a begins fail.
              description: "`omctl log` on that node gives the reasons."

  - name: long freezes
    interval: 1m
    input_series:
      - {series: 'omig_move_freeze_seconds_bucket{instance="a",le="5"}', values: "0+8x30"}
      - {series: 'omig_move_freeze_seconds_bucket{instance="a",le="10"}', values: "0+10x30"}
      - {series: 'omig_move_freeze_seconds_bucket{instance="a",le="+Inf"}', values: "0+10x30"}
      - {series: 'omig_move_freeze_seconds_bucket{instance="b",le="5"}', values: "0+19x30"}
      - {series: 'omig_move_freeze_seconds_bucket{instance="b",le="10"}', values: "0+20x30"}
      - {series: 'omig_move_freeze_seconds_bucket{instance="b",le="+Inf"}', values: "0+20x30"}
    alert_rule_test:
      - eval_time: 20m
        alertname: OmigLongFreezes
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: A tenth of the moves of a pause their process for more than 5 s.
              description: The network may be slow, or the kernel older than 6.7; see `omctl doctor`.

  - name: states that last
    interval: 1m
    input_series:
      - {series: 'omig_memory_available_bytes{instance="a"}', values: "4x20"}
      - {series: 'omig_memory_available_bytes{instance="b"}', values: "5x20"}
      - {series: 'omig_memory_size_bytes{instance="a"}', values: "100x20"}
      - {series: 'omig_memory_size_bytes{instance="b"}', values: "100x20"}
      - {series: 'omig_load{instance="a"}', values: "9x20"}
      - {series: 'omig_load{instance="b"}', values: "8x20"}
      - {series: 'omig_cpus{instance="a"}', values: "2x20"}
      - {series: 'omig_cpus{instance="b"}', values: "2x20"}
      - {series: 'omig_peers{instance="a",state="incompatible"}', values: "1x20"}
      - {series: 'omig_peers{instance="b",state="incompatible"}', values: "0x20"}
      - {series: 'omig_notifications_total{instance="a",result="failed"}', values: "0 1x20"}
      - {series: 'omig_notifications_total{instance="b",result="delivered"}', values: "0 1x20"}
    alert_rule_test:
      - {eval_time: 4m, alertname: OmigMemoryLow, exp_alerts: []}
      - eval_time: 6m
        alertname: OmigMemoryLow
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a has only 4% of its memory left.
              description: "`omctl why PID` on that node tells why a large process does not leave."
      - {eval_time: 14m, alertname: OmigOverloaded, exp_alerts: []}
      - eval_time: 16m
        alertname: OmigOverloaded
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a has 4.5 runnable threads per CPU.
              description: The cluster is full, or the programs cannot move; see `omctl why PID`.
      - eval_time: 16m
        alertname: OmigVersionMismatch
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, state: incompatible}
            exp_annotations:
              summary: a shares no protocol version with some of its peers.
              description: "`omctl nodes` lists them. Upgrade the older nodes."
      - eval_time: 5m
        alertname: OmigNotificationsFailing
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a could not deliver an event.
              description: homed.log on that node says whether notify_command or notify_url has failed, and why.
