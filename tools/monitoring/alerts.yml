# SPDX-License-Identifier: Apache-2.0
# Prometheus' alert rules for omig. OmigDaemonDown expects the scrape job to be named "omig".
groups:
  - name: omig
    rules:
      - alert: OmigDaemonDown
        expr: up{job="omig"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "homed on {{ $labels.instance }} does not answer."
          description: "Check that the machine is up and that homed runs there."

      # Every other node reports the loss, and they are counted so that it is one alert.
      - alert: OmigNodeLost
        expr: count by (job, peer) (omig_peer_lost)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.peer }} is lost to {{ $value }} of the other nodes."
          description: "If it will not come back, run `omctl nodes --forget NODE` on those nodes."

      - alert: OmigGuestLost
        expr: increase(omig_guests_lost_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "A process of {{ $labels.instance }} was lost while it was away."
          description: "homed.log on that node names the process and the node that it was visiting."

      - alert: OmigMovesFailing
        expr: |
          sum without (reason) (increase(omig_move_failures_total{reason!~"busy|ended"}[15m])) > 10
          and
          sum without (reason) (increase(omig_move_failures_total{reason!~"busy|ended"}[15m]))
            > sum without (reason) (increase(omig_moves_total[15m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Most moves that {{ $labels.instance }} begins fail."
          description: "`omctl log` on that node gives the reasons."

      - alert: OmigLongFreezes
        expr: histogram_quantile(0.9, rate(omig_move_freeze_seconds_bucket[15m])) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A tenth of the moves of {{ $labels.instance }} pause their process for more than 5 s."
          description: "The network may be slow, or the kernel older than 6.7; see `omctl doctor`."

      - alert: OmigMemoryLow
        expr: omig_memory_available_bytes / omig_memory_size_bytes < 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanizePercentage }} of its memory left."
          description: "`omctl why PID` on that node tells why a large process does not leave."

      - alert: OmigOverloaded
        expr: omig_load / omig_cpus > 4
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize }} runnable threads per CPU."
          description: "The cluster is full, or the programs cannot move; see `omctl why PID`."

      - alert: OmigVersionMismatch
        expr: omig_peers{state="incompatible"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} shares no protocol version with some of its peers."
          description: "`omctl nodes` lists them. Upgrade the older nodes."

      - alert: OmigNotificationsFailing
        expr: sum without (result) (increase(omig_notifications_total{result!="delivered"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not deliver an event."
          description: "homed.log on that node says whether notify_command or notify_url has failed, and why."
