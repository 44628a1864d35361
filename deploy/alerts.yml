# Prometheus alert rules. They assume that the scrape job is named `baton`. Each `runbook_url` is a
# path in this repository: prefix it with the URL at which you host the manual.
# Clusters are told apart by the target labels `cluster` and `namespace`; one cluster needs neither.
# In an action, a group name that a shell would interpret appears as GROUP.
# The tests are in alerts.test.yml.
groups:
  - name: baton
    rules:
      - alert: BatonClusterDown
        # Service discovery drops the targets of dead nodes, so this remembers a cluster for a day.
        expr: >-
          (group by (cluster, namespace) (last_over_time(up{job="baton"}[1d]))
          unless on (cluster, namespace) baton_raft_has_quorum == 1)
          or on () absent(baton_raft_has_quorum == 1)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No Baton node reports a quorum, so all workers stop"
          action: "Start the nodes that `baton health` lists. If it succeeds, check the scrape job."
          runbook_url: "docs/operations/runbook.md#batonclusterdown"
      - alert: BatonNodeDown
        # The node does not respond, is cut off from the others, or is no longer a target.
        expr: >-
          up{job="baton"} == 0
          or max without (raft_group) (baton_raft_has_quorum) == 0
          or (max by (cluster, namespace) (max_over_time(baton_nodes_alive{job="baton"}[1d])) >= 3
          unless count by (cluster, namespace) (up{job="baton"}) >= 3)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A Baton node is down or cut off{{ with $labels.instance }}: {{ . }}{{ end }}"
          action: "Restart it. `baton cluster` shows whether another node can fail."
          runbook_url: "docs/operations/runbook.md#batonnodedown"
      - alert: BatonNoQuorum
        expr: max by (cluster, namespace, raft_group) (baton_raft_has_quorum) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.raft_group }} has no quorum, so its groups cannot change"
          action: "Start the nodes that `baton health` lists. If they are lost permanently, see the runbook."
          runbook_url: "docs/operations/runbook.md#batonnoquorum"
      - alert: BatonNodeNotReady
        expr: baton_ready == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Baton node {{ $labels.instance }} is running but not ready"
          action: "Run `baton health` for the reason."
          runbook_url: "docs/operations/runbook.md#batonnodenotready"
      - alert: BatonNodeStalled
        expr: max by (cluster, namespace) (baton_stalled_nodes) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "A Baton node is stalled"
          action: "Run `baton cluster` for the node and the reason."
          runbook_url: "docs/operations/runbook.md#batonnodestalled"
      - alert: BatonNodeSick
        # The range bridges the moments in which the node looks well.
        expr: max by (cluster, namespace, node_id) (max_over_time(baton_node_sick[1m])) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: >-
            Baton node {{ $labels.node_id }} is sick:
            {{- range printf "max by (reason) (max_over_time(baton_node_sickness{cluster=%q, namespace=%q, node_id=%q}[1m]))" $labels.cluster $labels.namespace $labels.node_id | query }} {{ .Labels.reason }}{{ end }}
          action: "Run `baton health` for the details."
          runbook_url: "docs/operations/runbook.md#batonnodesick"
      - alert: BatonNodeSheddingLoad
        # A burst of joins can be refused for some seconds. The range must be shorter than the wait.
        expr: sum without (kind) (increase(baton_shed_total[1m])) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Baton node {{ $labels.instance }} is shedding load"
          action: "Give the node more CPU, or let workers commit less often."
          runbook_url: "docs/operations/runbook.md#batonnodesheddingload"
      - alert: BatonStateNearBudget
        expr: baton_state_bytes > 0.8 * baton_state_budget_bytes
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Baton node {{ $labels.instance }} has used more than 80 % of its state budget"
          action: "Delete unused groups, or give the nodes more memory."
          runbook_url: "docs/operations/runbook.md#batonstatenearbudget"
      - alert: BatonConnectionsNearLimit
        expr: baton_http_connections > 0.9 * baton_http_connections_max
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Baton node {{ $labels.instance }} is near its connection limit"
          action: "baton_http_largest_client_connections shows the client with the most connections."
          runbook_url: "docs/operations/runbook.md#batonconnectionsnearlimit"
      - alert: BatonClockWrong
        expr: abs(baton_clock_offset_seconds) > 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The clock on Baton node {{ $labels.instance }} is off by more than 5 s"
          action: "Synchronize the machine's clock. `baton cluster` shows the offset."
          runbook_url: "docs/operations/runbook.md#batonclockwrong"
      - alert: BatonDiskFull
        expr: baton_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk on Baton node {{ $labels.instance }} is full"
          action: "Free some space. The node resumes on its own."
          runbook_url: "docs/operations/runbook.md#batondiskfull"
      - alert: BatonShardStopped
        expr: baton_stopped_shards > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} shards have stopped on Baton node {{ $labels.instance }}"
          action: "Run `baton cluster`, and install the version that it names."
          runbook_url: "docs/operations/runbook.md#batonshardstopped"
      - alert: BatonReplicaDiverged
        expr: baton_diverged_replicas > 0
        labels: {severity: critical}
        annotations:
          summary: "The data of Baton node {{ $labels.instance }} differs from that of other nodes"
          action: "Run `baton health`. Keep its data directory: it may hold the only copy of a write."
          runbook_url: "docs/operations/runbook.md#batonreplicadiverged"
      - alert: BatonGroupQuarantined
        expr: sum by (cluster, namespace) (baton_quarantined_groups) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} groups are quarantined and assign no partitions"
          action: "`baton group list` names them. Report the bug, then run `baton group repair`."
          runbook_url: "docs/operations/runbook.md#batongroupquarantined"
      - alert: BatonPartitionsUnowned
        # Two minutes out of four: in a crash loop, each restart would reset a `for`.
        expr: >-
          max by (cluster, namespace, group) (max_over_time(baton_group_unowned_partitions[1m])) > 0
          and count_over_time((max by (cluster, namespace, group) (baton_group_unowned_partitions) > 0)[4m:5s]) >= 24
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions in group {{ $labels.group }} have no working owner"
          action: >-
            {{ $g := reReplaceAll "(?s)^(-|.*[^a-zA-Z0-9_.:/-]).*" "GROUP" $labels.group -}}
            Run `baton group why {{ $g }}` for the reason.
          runbook_url: "docs/operations/runbook.md#batonpartitionsunowned"
      - alert: BatonUnnamedGroupsUnowned
        # A node's total includes the groups beyond the 100 that it names.
        expr: >-
          sum by (cluster, namespace)
          (baton_unowned_partitions - sum without (group) (baton_group_unowned_partitions)) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no working owner, in groups that no other alert names"
          action: "Run `baton group list` to find the groups. Delete unused groups instead of silencing this alert."
          runbook_url: "docs/operations/runbook.md#batonunnamedgroupsunowned"
      - alert: BatonPartitionsFailing
        # Any failures for two minutes, or stalls that need attention for two minutes out of four.
        # If less than a tenth of a group's keys is affected, BatonGroupNeedsAttention warns instead.
        expr: >-
          max by (cluster, namespace, group) (max_over_time(baton_group_failing_partitions[1m])
          or (baton_group_loading_partitions and baton_group_stalled_seconds)) > 0
          and (count_over_time((max by (cluster, namespace, group) (baton_group_failing_partitions) > 0)[2m:5s]) >= 24
          or count_over_time((max by (cluster, namespace, group) (baton_group_stalled_seconds))[4m:5s]) >= 24)
          unless 10 * max by (cluster, namespace, group) (max_over_time(baton_group_failing_partitions[1m])
          or (baton_group_loading_partitions and baton_group_stalled_seconds))
          < max by (cluster, namespace, group) (max_over_time(baton_group_keys[1m]))
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions in group {{ $labels.group }} are failing or do not finish loading"
          action: >-
            {{ $g := reReplaceAll "(?s)^(-|.*[^a-zA-Z0-9_.:/-]).*" "GROUP" $labels.group -}}
            Run `baton group why {{ $g }}` to see the errors. If one key fails, run
            `baton keys suspend {{ $g }} KEY --wait`, fix its data or skip the record with
            `baton offsets reset {{ $g }} --key KEY --to OFFSET`, and then run
            `baton keys resume {{ $g }} KEY`.
          runbook_url: "docs/operations/runbook.md#batonpartitionsfailing"
      - alert: BatonKeySuspended
        # The first suspension lasts only a minute.
        expr: max by (cluster, namespace, group) (max_over_time(baton_group_suspended_keys{cause="crashes"}[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "Baton has suspended {{ $value }} keys in group {{ $labels.group }} after worker crashes"
          action: >-
            {{ $g := reReplaceAll "(?s)^(-|.*[^a-zA-Z0-9_.:/-]).*" "GROUP" $labels.group -}}
            Run `baton group why {{ $g }}` to see the keys. To stop the crashes while you repair a
            key, run `baton keys suspend {{ $g }} KEY`, and later `baton keys resume {{ $g }} KEY`.
          runbook_url: "docs/operations/runbook.md#batonkeysuspended"
      - alert: BatonGroupAbandoned
        # A group with keys raises BatonPartitionsUnowned instead.
        expr: max by (cluster, namespace, group) (baton_group_abandoned unless baton_group_unowned_partitions) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The last worker of group {{ $labels.group }} has stopped without leaving"
          action: "Start the group's workers, and check their logs."
          runbook_url: "docs/operations/runbook.md#batongroupabandoned"
      - alert: BatonGroupNeedsAttention
        expr: sum by (cluster, namespace) (baton_problem_groups) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} groups need attention"
          action: "Run `baton group list` for the reasons."
          runbook_url: "docs/operations/runbook.md#batongroupneedsattention"
      - alert: BatonUpstreamProblem
        expr: max by (cluster, namespace) (baton_upstream_problems) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Baton cannot use the Kafka cluster, so Kafka clients cannot work"
          action: "Run `baton status` for the reason."
          runbook_url: "docs/operations/runbook.md#batonupstreamproblem"
      - alert: BatonDiskNearlyFull
        expr: baton_disk_free_bytes < baton_disk_wanted_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk on Baton node {{ $labels.instance }} is nearly full"
          action: "Free some space, or enlarge the disk."
          runbook_url: "docs/operations/runbook.md#batondisknearlyfull"
      - alert: BatonFileRefused
        expr: baton_file_refused > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Baton node {{ $labels.instance }} cannot reload {{ $labels.file }}"
          action: "Fix the file before the node restarts. The node's log shows the reason."
          runbook_url: "docs/operations/runbook.md#batonfilerefused"
      - alert: BatonLogLinesDropped
        expr: increase(baton_log_dropped_lines_total[10m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Baton node {{ $labels.instance }} is dropping log lines"
          action: "Restart the program that reads the node's stderr."
          runbook_url: "docs/operations/runbook.md#batonloglinesdropped"
      - alert: BatonCertificateEnds
        expr: baton_certificate_expiration_timestamp_seconds - time() < 30 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.file }} on Baton node {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          action: "Renew the certificate. The node reloads the file within 5 s."
          runbook_url: "docs/operations/runbook.md#batoncertificateends"
