# Alert rules for Prometheus. They expect that the scrape job is called `baton`. `runbook_url` is a file
# of this repository: put the address at which you read it in front.
# alerts.test.yml tests them.
groups:
  - name: baton
    rules:
      - alert: BatonNodeDown
        expr: up{job="baton"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Baton node {{ $labels.instance }} does not answer"
          action: "Start it again, or run `baton cluster`: it says whether another node can fail."
          runbook_url: "docs/operations/runbook.md#batonnodedown"
      - alert: BatonNoQuorum
        expr: max by (raft_group) (baton_raft_has_quorum) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No quorum answers for {{ $labels.raft_group }}: its groups cannot change"
          action: "Start the missing nodes. `baton health` names them."
          runbook_url: "docs/operations/runbook.md#batonnoquorum"
      - alert: BatonNodeNotReady
        expr: baton_ready == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Baton node {{ $labels.instance }} runs but is not ready"
          action: "`baton health` has the reason."
          runbook_url: "docs/operations/runbook.md#batonnodenotready"
      - alert: BatonNodeStalled
        expr: max(baton_stalled_nodes) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "A Baton node runs but makes no progress"
          action: "`baton cluster` names the node and the reason."
          runbook_url: "docs/operations/runbook.md#batonnodestalled"
      - alert: BatonStateNearBudget
        expr: baton_state_bytes > 0.8 * baton_state_budget_bytes
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The state of Baton node {{ $labels.instance }} is near its budget"
          action: "Delete groups that nobody uses, or give the nodes more memory."
          runbook_url: "docs/operations/runbook.md#batonstatenearbudget"
      - alert: BatonConnectionsNearLimit
        expr: baton_http_connections > 0.9 * baton_http_connections_max
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Baton node {{ $labels.instance }} is near its limit of connections"
          action: "baton_http_largest_client_connections names the address with the most."
          runbook_url: "docs/operations/runbook.md#batonconnectionsnearlimit"
      - alert: BatonClockWrong
        expr: abs(baton_clock_offset_seconds) > 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The clock of Baton node {{ $labels.instance }} differs from the others"
          action: "Set the clock of its machine. `baton cluster` shows the difference."
          runbook_url: "docs/operations/runbook.md#batonclockwrong"
      - alert: BatonDiskFull
        expr: baton_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of Baton node {{ $labels.instance }} is full"
          action: "Free some space, then the node continues."
          runbook_url: "docs/operations/runbook.md#batondiskfull"
      - alert: BatonShardStopped
        expr: baton_stopped_shards > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} shards have stopped on Baton node {{ $labels.instance }}"
          action: "`baton cluster` has the reason. Install the version that the reason names."
          runbook_url: "docs/operations/runbook.md#batonshardstopped"
      - alert: BatonGroupQuarantined
        expr: sum(baton_quarantined_groups) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} quarantined groups assign no partitions"
          action: "`baton group list` names them. Report the fault, then run `baton group repair`."
          runbook_url: "docs/operations/runbook.md#batongroupquarantined"
      - alert: BatonPartitionsUnowned
        expr: max by (group) (baton_group_unowned_partitions) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of group {{ $labels.group }} stand still"
          action: "`baton group why {{ $labels.group }}` has the reason."
          runbook_url: "docs/operations/runbook.md#batonpartitionsunowned"
      - alert: BatonGroupNeedsAttention
        expr: sum(baton_problem_groups) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} groups need attention"
          action: "`baton group list` has the reasons."
          runbook_url: "docs/operations/runbook.md#batongroupneedsattention"
      - alert: BatonUpstreamProblem
        expr: max(baton_upstream_problems) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Kafka clients cannot work, because Baton has a problem with the Kafka cluster"
          action: "`baton status` has the reason."
          runbook_url: "docs/operations/runbook.md#batonupstreamproblem"
      - alert: BatonDiskNearlyFull
        expr: baton_disk_free_bytes < baton_disk_wanted_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of Baton node {{ $labels.instance }} is nearly full"
          action: "Free some space, or enlarge the disk."
          runbook_url: "docs/operations/runbook.md#batondisknearlyfull"
      - alert: BatonFileRefused
        expr: baton_file_refused > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Baton node {{ $labels.instance }} does not use the changed file {{ $labels.file }}"
          action: "Correct the file before the node restarts. The node's log has the reason."
          runbook_url: "docs/operations/runbook.md#batonfilerefused"
      - alert: BatonLogLinesDropped
        expr: increase(baton_log_dropped_lines_total[10m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Baton node {{ $labels.instance }} drops log lines"
          action: "Restart the program that reads the node's standard error."
          runbook_url: "docs/operations/runbook.md#batonloglinesdropped"
      - alert: BatonCertificateEnds
        expr: baton_certificate_expiration_timestamp_seconds - time() < 30 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.file }} of Baton node {{ $labels.instance }} ends in {{ $value | humanizeDuration }}"
          action: "Replace the file with a new certificate. The node reads it again within 5 s."
          runbook_url: "docs/operations/runbook.md#batoncertificateends"
