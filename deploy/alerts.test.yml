# Tests for alerts.yml. Run: promtool test rules alerts.test.yml
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: a healthy cluster causes no alert
    interval: 15s
    input_series:
      - {series: 'up{job="baton", instance="a"}', values: 1x60}
      - {series: 'baton_ready{instance="a"}', values: 1x60}
      - {series: 'baton_disk_full{instance="a"}', values: 0x60}
      - {series: 'baton_stopped_shards{instance="a"}', values: 0x60}
      - {series: 'baton_diverged_replicas{instance="a"}', values: 0x60}
      - {series: 'baton_raft_has_quorum{instance="a", raft_group="meta"}', values: 1x60}
      - {series: 'baton_quarantined_groups{instance="a"}', values: 0x60}
      - {series: 'baton_log_dropped_lines_total{instance="a"}', values: 7x60}
      - {series: 'baton_problem_groups{instance="a"}', values: 0x60}
      - {series: 'baton_upstream_problems{instance="a"}', values: 0x60}
      - {series: 'baton_node_sick{instance="a", node_id="3"}', values: 1x4 0x56}
      - {series: 'baton_stalled_nodes{instance="a"}', values: 0x60}
      - {series: 'baton_clock_offset_seconds{instance="a"}', values: -1x60}
      # One burst of joins.
      - {series: 'baton_shed_total{instance="a", kind="join"}', values: 0x8 50 100x50}
      - {series: 'baton_state_bytes{instance="a"}', values: 7x60}
      - {series: 'baton_state_budget_bytes{instance="a"}', values: 10x60}
      - {series: 'baton_group_loading_partitions{instance="c", group="billing"}', values: 9x60}
      - {series: 'baton_group_suspended_keys{instance="c", group="billing", cause="manual"}', values: 1x60}
      - {series: 'baton_group_failing_partitions{instance="c", group="billing"}', values: 1x4 stale}
      # 40 days after the start of the test.
      - {series: 'baton_certificate_expiration_timestamp_seconds{instance="a", file="a.pem"}', values: 3456000x60}
    promql_expr_test:
      - {expr: 'count(ALERTS) or vector(0)', eval_time: 10m, exp_samples: [{labels: '{}', value: 0}]}

  - name: every alert fires
    interval: 15s
    input_series:
      - {series: 'up{job="baton", instance="a"}', values: 0x60}
      - {series: 'baton_ready{instance="b"}', values: 0x60}
      - {series: 'baton_disk_full{instance="b"}', values: 1x60}
      - {series: 'baton_disk_free_bytes{instance="b"}', values: 1x60}
      - {series: 'baton_disk_wanted_bytes{instance="b"}', values: 2x60}
      - {series: 'baton_stopped_shards{instance="b"}', values: 1x60}
      - {series: 'baton_diverged_replicas{instance="b"}', values: 1x60}
      - {series: 'baton_raft_has_quorum{instance="b", raft_group="shard-1"}', values: 0x60}
      - {series: 'baton_quarantined_groups{instance="b"}', values: 1x60}
      - {series: 'baton_node_sick{instance="b", node_id="3"}', values: 1x15 0 1x44}
      - {series: 'baton_shed_total{instance="b", kind="commit"}', values: 0+9x60}
      - {series: 'baton_stalled_nodes{instance="b"}', values: 1x60}
      - {series: 'baton_clock_offset_seconds{instance="b"}', values: -6x60}
      - {series: 'baton_state_bytes{instance="b"}', values: 9x60}
      - {series: 'baton_state_budget_bytes{instance="b"}', values: 10x60}
      - {series: 'baton_http_connections{instance="b"}', values: 10x60}
      - {series: 'baton_http_connections_max{instance="b"}', values: 10x60}
      # Leadership moves from one node to the other.
      - {series: 'baton_group_unowned_partitions{instance="b", group="billing"}', values: 3x4 stale}
      - {series: 'baton_group_unowned_partitions{instance="c", group="billing"}', values: _x5 3x60}
      - {series: 'baton_unowned_partitions{instance="c"}', values: 4x60}
      - {series: 'baton_group_failing_partitions{instance="c", group="fails"}', values: 1x60}
      - {series: 'baton_group_loading_partitions{instance="c", group="hangs"}', values: 1x60}
      - {series: 'baton_group_stalled_seconds{instance="c", group="hangs"}', values: 600+15x60}
      - {series: 'baton_group_suspended_keys{instance="c", group="crashes", cause="crashes"}', values: _x8 1x4 stale}
      - {series: 'baton_group_abandoned{instance="c", group="gone"}', values: 1x60}
      - {series: 'baton_group_abandoned{instance="c", group="billing"}', values: _x5 1x60}
      - {series: 'baton_file_refused{instance="b", file="ca.pem"}', values: 1x60}
      - {series: 'baton_log_dropped_lines_total{instance="b"}', values: 0+1x60}
      - {series: 'baton_problem_groups{instance="b"}', values: 1x60}
      - {series: 'baton_upstream_problems{instance="b"}', values: 1x60}
      - {series: 'baton_certificate_expiration_timestamp_seconds{instance="b", file="b.pem"}', values: 864000x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="BatonNodeDown"}', value: 2}
          - {labels: '{alertname="BatonClusterDown"}', value: 1}
          - {labels: '{alertname="BatonNoQuorum"}', value: 1}
          - {labels: '{alertname="BatonNodeNotReady"}', value: 1}
          - {labels: '{alertname="BatonNodeStalled"}', value: 1}
          - {labels: '{alertname="BatonNodeSick"}', value: 1}
          - {labels: '{alertname="BatonNodeSheddingLoad"}', value: 1}
          - {labels: '{alertname="BatonStateNearBudget"}', value: 1}
          - {labels: '{alertname="BatonConnectionsNearLimit"}', value: 1}
          - {labels: '{alertname="BatonClockWrong"}', value: 1}
          - {labels: '{alertname="BatonDiskFull"}', value: 1}
          - {labels: '{alertname="BatonDiskNearlyFull"}', value: 1}
          - {labels: '{alertname="BatonShardStopped"}', value: 1}
          - {labels: '{alertname="BatonReplicaDiverged"}', value: 1}
          - {labels: '{alertname="BatonGroupQuarantined"}', value: 1}
          - {labels: '{alertname="BatonPartitionsUnowned"}', value: 1}
          - {labels: '{alertname="BatonUnnamedGroupsUnowned"}', value: 1}
          - {labels: '{alertname="BatonPartitionsFailing"}', value: 2}
          - {labels: '{alertname="BatonKeySuspended"}', value: 1}
          - {labels: '{alertname="BatonGroupAbandoned"}', value: 1}
          - {labels: '{alertname="BatonGroupNeedsAttention"}', value: 1}
          - {labels: '{alertname="BatonFileRefused"}', value: 1}
          - {labels: '{alertname="BatonLogLinesDropped"}', value: 1}
          - {labels: '{alertname="BatonUpstreamProblem"}', value: 1}
          - {labels: '{alertname="BatonCertificateEnds"}', value: 1}
      - expr: count by (alertname, group) (ALERTS{alertstate="firing", group!~"|billing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="BatonPartitionsFailing", group="fails"}', value: 1}
          - {labels: '{alertname="BatonPartitionsFailing", group="hangs"}', value: 1}
          - {labels: '{alertname="BatonKeySuspended", group="crashes"}', value: 1}
          - {labels: '{alertname="BatonGroupAbandoned", group="gone"}', value: 1}
    alert_rule_test:
      - eval_time: 2m15s
        alertname: BatonPartitionsUnowned
        exp_alerts:
          - exp_labels: {severity: critical, group: billing}
            exp_annotations:
              summary: 3 partitions in group billing have no working owner
              action: "Run `baton group why billing` for the reason."
              runbook_url: "docs/operations/runbook.md#batonpartitionsunowned"

  - name: only partitions beyond the named groups count as unnamed
    interval: 15s
    input_series:
      - {series: 'baton_unowned_partitions{instance="a"}', values: 5x20 6x20}
      - {series: 'baton_group_unowned_partitions{instance="a", group="x"}', values: 2x41}
      - {series: 'baton_group_unowned_partitions{instance="a", group="y"}', values: 3x41}
      - {series: 'baton_unowned_partitions{instance="b"}', values: 0x41}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="BatonUnnamedGroupsUnowned"}', eval_time: 5m, exp_samples: []}
      - expr: count(ALERTS{alertname="BatonUnnamedGroupsUnowned", alertstate="firing"})
        eval_time: 8m
        exp_samples: [{labels: '{}', value: 1}]

  - name: a repeating outage fires, unlike one crash, a deployment, a cured key or scattered errors
    interval: 15s
    input_series:
      - {series: 'baton_group_unowned_partitions{group="loop"}', values: 4x2 stale 4x2 stale 4x2 stale 4x2 stale}
      - {series: 'baton_group_failing_partitions{group="flaps"}', values: 1x4 stale 1x4 stale 1x4 stale}
      - {series: 'baton_group_stalled_seconds{group="flaps"}', values: 15+15x4 stale 15+15x4 stale 15+15x4 stale}
      - {series: 'baton_group_unowned_partitions{group="crash"}', values: 4x2 stale}
      - {series: 'baton_group_unowned_partitions{group="deploys"}', values: 4 stale _ 4 stale _ 4 stale _ 4 stale _ 4 stale}
      - {series: 'baton_group_failing_partitions{group="cured"}', values: 1x6 stale}
      - {series: 'baton_group_stalled_seconds{group="cured"}', values: 15+15x6 stale}
      - {series: 'baton_group_failing_partitions{group="errors"}', values: 1x2 stale 1x2 stale 1x2 stale 1x2 stale}
    promql_expr_test:
      - expr: count by (alertname, group) (max_over_time(ALERTS{alertstate="firing", group!=""}[6m]))
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="BatonPartitionsUnowned", group="loop"}', value: 1}
          - {labels: '{alertname="BatonPartitionsFailing", group="flaps"}', value: 1}
      - {expr: 'ALERTS{group!=""}', eval_time: 6m, exp_samples: []}

  - name: failures are critical from a tenth of a group's keys on
    interval: 15s
    input_series:
      - {series: 'baton_group_keys{group="devices"}', values: 600x60}
      - {series: 'baton_group_failing_partitions{group="devices"}', values: 6x60}
      - {series: 'baton_group_stalled_seconds{group="devices"}', values: 15+15x60}
      - {series: 'baton_group_keys{group="outage"}', values: 600x60}
      - {series: 'baton_group_failing_partitions{group="outage"}', values: 60x60}
      - {series: 'baton_group_keys{group="small"}', values: 10x60}
      - {series: 'baton_group_failing_partitions{group="small"}', values: 1x60}
    promql_expr_test:
      - expr: count by (group) (max_over_time(ALERTS{alertname="BatonPartitionsFailing"}[10m]))
        eval_time: 10m
        exp_samples:
          - {labels: '{group="outage"}', value: 1}
          - {labels: '{group="small"}', value: 1}

  - name: a healthy cluster hides neither a crash loop nor targets that have vanished
    interval: 15s
    input_series:
      - {series: 'up{job="baton", cluster="healthy"}', values: 1x60}
      - {series: 'baton_raft_has_quorum{cluster="healthy"}', values: 1x60}
      - {series: 'up{job="baton", cluster="looping"}', values: 1 0 1 0 1 0 1 0 1}
      - {series: 'baton_raft_has_quorum{cluster="looping"}', values: 0 stale 0 stale 0 stale 0 stale 0}
      - {series: 'up{job="baton", namespace="gone"}', values: 1 stale}
      - {series: 'baton_raft_has_quorum{namespace="gone"}', values: 1 stale}
    promql_expr_test:
      - expr: count by (cluster, namespace) (ALERTS{alertname="BatonClusterDown", alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{cluster="looping"}', value: 1}
          - {labels: '{namespace="gone"}', value: 1}
  - name: the alert for a sick node names the reason
    interval: 1m
    input_series:
      - {series: 'baton_node_sick{cluster="c", instance="a", node_id="3"}', values: 1x9}
      - {series: 'baton_node_sickness{cluster="c", instance="a", node_id="3", reason="behind"}', values: 1x9}
      - {series: 'baton_node_sickness{cluster="d", instance="b", node_id="3", reason="slow_disk"}', values: 1x9}
    alert_rule_test:
      - eval_time: 5m
        alertname: BatonNodeSick
        exp_alerts:
          - exp_labels: {cluster: c, node_id: "3", severity: warning}
            exp_annotations:
              summary: "Baton node 3 is sick: behind"
              action: "Run `baton health` for the details."
              runbook_url: "docs/operations/runbook.md#batonnodesick"
