# Run with `promtool test rules alerts.test.yml`. A value is one minute, and `1x9` is ten values.
# Each check lists all alerts that fire; one without `exp_samples` expects none.
# The nodes a, b and c form the cluster "leasehold"; x and y belong to a second one.
# tests/suites/monitoring/rules.test.js runs each test again with the labels of Kubernetes,
# and with the ranges of Prometheus 3.

rule_files: [recording.yml, alerts.yml]
group_eval_order: [leasehold-recording, leasehold-cluster, leasehold-nodes, leasehold-service]
evaluation_interval: 1m

tests:
  - name: a single node stops, and the other cluster does not hide it
    interval: 1m
    input_series:
      - { series: 'up{job="leasehold", instance="a"}', values: 1x4 0x9 1x9 }
      - { series: 'up{job="leasehold-eu", instance="x"}', values: 1x24 }
    promql_expr_test:
      - { eval_time: 5m, expr: &firing 'max without (alertstate, severity) (ALERTS{alertstate="firing"})' }
      - eval_time: 6m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdClusterDown", job="leasehold"}', value: 1 }
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdClusterDown", job="leasehold"}', value: 1 }
          - { labels: '{alertname="LeaseholdNodeDown", job="leasehold", instance="a"}', value: 1 }
      - { eval_time: 15m, expr: *firing }

  - name: service discovery drops a cluster
    interval: 1m
    input_series:
      - { series: 'up{job="leasehold", instance="a"}', values: 1x4 stale _x70 1x4 }
      - { series: 'up{job="leasehold-eu", instance="x"}', values: 1x80 }
    promql_expr_test:
      - { eval_time: 5m, expr: *firing }
      - eval_time: 75m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdClusterDown", job="leasehold"}', value: 1 }
      - { eval_time: 77m, expr: *firing }

  - name: a dead follower raises one alert
    interval: 1m
    input_series:
      - { series: 'up{job="leasehold", instance="a"}', values: 1x30 }
      - { series: 'up{job="leasehold", instance="c"}', values: 1x4 0x19 1x5 }
      - { series: 'up{job="leasehold-resources", instance="r"}', values: 1x4 0x19 1x5 }
      - { series: 'leasehold_members_unreachable{job="leasehold", instance="a"}', values: 0x4 1x19 0x5 }
      - { series: 'leasehold_member_lag_entries{job="leasehold", instance="a", member="3", node="3"}', values: 0x4 9000x19 0x5 }
    promql_expr_test:
      - { eval_time: 9m, expr: *firing }
      - eval_time: 24m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdNodeDown", job="leasehold", instance="c"}', value: 1 }
      - { eval_time: 25m, expr: *firing }

  - name: the quorum is lost
    interval: 1m
    input_series:
      - &up { series: 'up{job="leasehold", instance="a"}', values: 1x90 }
      - { series: 'leasehold_leading{job="leasehold", instance="a"}', values: 1x4 0x4 1x4 }
      - { series: 'leasehold_attention{job="leasehold", instance="a", code="no_leader"}', values: 0x4 1x4 0x4 }
      - { series: 'leasehold_leading{job="leasehold-eu", instance="x"}', values: 1x14 }
      - { series: 'leasehold_attention{job="leasehold-eu", instance="x", code="no_leader"}', values: 0x14 }
    promql_expr_test:
      - { eval_time: 5m, expr: *firing }
      - eval_time: 6m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdNoLeader", job="leasehold"}', value: 1 }
      - { eval_time: 10m, expr: *firing }

  - name: only Prometheus cannot reach the leader
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_leading{job="leasehold", instance="a"}', values: 0x40 }
      - { series: 'leasehold_attention{job="leasehold", instance="a", code="no_leader"}', values: 0x40 }
    promql_expr_test:
      - { eval_time: 40m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])' }

  - name: two nodes lead
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_leading{job="leasehold", instance="a"}', values: 1x14 }
      - { series: 'leasehold_leading{job="leasehold", instance="b"}', values: 0x4 1x4 0x4 }
      - { series: 'leasehold_leading{job="leasehold-eu", instance="x"}', values: 1x14 }
    promql_expr_test:
      - { eval_time: 6m, expr: *firing }
      - eval_time: 7m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdTwoLeaders", job="leasehold"}', value: 1 }
      - { eval_time: 10m, expr: *firing }

  - name: leadership moves back and forth
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_leader_changes_total{job="leasehold", instance="a"}', values: 0x14 1+1x3 4x20 }
      - { series: 'leasehold_leader_changes_total{job="leasehold", instance="b"}', values: 0x14 1+1x3 4x20 }
    promql_expr_test:
      - { eval_time: 17m, expr: *firing }
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdLeaderFlapping", job="leasehold"}', value: 1 }
      - { eval_time: 35m, expr: *firing }

  - name: running nodes are cut off from each other
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_members_unreachable{job="leasehold", instance="a"}', values: 0x4 1x9 0x4 }
      - { series: 'leasehold_members_unreachable{job="leasehold", instance="c"}', values: 0x4 2x9 0x4 }
    promql_expr_test:
      - { eval_time: 9m, expr: *firing }
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdMemberUnreachable", job="leasehold"}', value: 1 }
      - { eval_time: 15m, expr: *firing }

  - name: a voter catches up after a restart, and later stays unfit
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_attention{job="leasehold", instance="a", code="members_unfit"}', values: 1x3 0 1x9 0x4 }
    promql_expr_test:
      - { eval_time: 9m, expr: *firing }
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdMemberUnfit", job="leasehold"}', value: 1 }
      - { eval_time: 15m, expr: *firing }

  - name: two nodes turn a copy away
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_attention{job="leasehold", instance="a", code="duplicate_node"}', values: 0x4 1x14 0x4 }
      - { series: 'leasehold_attention{job="leasehold", instance="b", code="duplicate_node"}', values: 0x4 1x14 0x4 }
    promql_expr_test:
      - { eval_time: 4m, expr: *firing }
      - eval_time: 6m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdDuplicateNode", job="leasehold"}', value: 1 }
      - { eval_time: 20m, expr: *firing }

  - name: a member lags under two leaders
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_member_lag_entries{job="leasehold", instance="a", member="3", node="3"}', values: 5000x4 6000x4 stale }
      - { series: 'leasehold_member_lag_entries{job="leasehold", instance="b", member="3", node="3"}', values: _x10 6000x9 0x4 }
      - { series: 'leasehold_members_unreachable{job="leasehold-eu", instance="x"}', values: 1x24 }
    promql_expr_test:
      - { eval_time: 14m, expr: *firing }
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdMemberLagging", job="leasehold", member="3", node="3"}', value: 1 }
      - { eval_time: 22m, expr: *firing }

  - name: the third voter is promoted late
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_voters{job="leasehold", instance="a"}', values: 1x4 2x34 3x4 }
      - { series: 'leasehold_voters{job="leasehold-eu", instance="x"}', values: 3x44 }
    promql_expr_test:
      - { eval_time: 34m, expr: *firing }
      - eval_time: 35m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdTwoVoters", job="leasehold"}', value: 1 }
      - { eval_time: 40m, expr: *firing }

  - name: an upgrade stops halfway
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_build_info{job="leasehold", instance="a", version="2"}', values: 1x70 }
      - { series: 'leasehold_build_info{job="leasehold", instance="b", version="1"}', values: 1x64 stale }
      - { series: 'leasehold_build_info{job="leasehold-eu", instance="x", version="1"}', values: 1x70 }
    promql_expr_test:
      - { eval_time: 59m, expr: *firing }
      - eval_time: 60m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdVersionSkew", job="leasehold"}', value: 1 }
      - { eval_time: 65m, expr: *firing }

  - name: backups stop while the node that knows of the last one restarts, and a new cluster has none
    interval: 1m
    input_series:
      - { series: 'up{job="leasehold", instance="a"}', values: 1x30 }
      - { series: 'process_start_time_seconds{job="leasehold", instance="a"}', values: -200000x2 180x27 }
      - { series: 'leasehold_last_backup_timestamp_seconds{job="leasehold", instance="a"}', values: -93000x2 stale }
      - { series: 'leasehold_last_backup_timestamp_seconds{job="leasehold", instance="b"}', values: -200000x19 1200x10 }
      - { series: 'process_start_time_seconds{job="leasehold-eu", instance="x"}', values: 0x30 }
      - { series: 'leasehold_last_backup_timestamp_seconds{job="leasehold-eu", instance="x"}', values: -200000x30 }
    promql_expr_test:
      - { eval_time: 15m, expr: *firing }
      - eval_time: 17m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdBackupOld", job="leasehold"}', value: 1 }
      - { eval_time: 21m, expr: *firing }

  - name: the job has another name, and is renamed
    interval: 1m
    input_series:
      - { series: 'up{job="locks", instance="z"}', values: 1x9 stale }
      - { series: 'leasehold_leading{job="locks", instance="z"}', values: 1x9 stale }
      - { series: 'up{job="leasehold", instance="a"}', values: _x10 1x4 }
    promql_expr_test:
      - { eval_time: 4m, expr: *firing }
      - eval_time: 5m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdNotMonitored"}', value: 1 }
          - { labels: '{alertname="LeaseholdNotMonitored", job="locks"}', value: 1 }
      - { eval_time: 10m, expr: *firing }

  - name: a node crashes three times, and so does another program
    interval: 1m
    input_series:
      - *up
      - { series: 'process_start_time_seconds{job="leasehold", instance="a"}', values: 0x4 300x4 600x4 900x30 }
      - { series: 'process_start_time_seconds{job="locks", instance="z"}', values: 0+60x45 }
    promql_expr_test:
      - { eval_time: 14m, expr: *firing }
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdNodeRestarting", job="leasehold", instance="a"}', value: 1 }
      - { eval_time: 40m, expr: *firing }

  - name: 2 % of the syncs are slow, and 0.8 % in the other cluster
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_stage_seconds_count{job="leasehold", instance="a", stage="fsync"}', values: 0+1000x30 }
      - { series: 'leasehold_stage_seconds_bucket{job="leasehold", instance="a", stage="fsync", le="0.1"}', values: 0+980x15 15700+1000x14 }
      - { series: 'leasehold_stage_seconds_count{job="leasehold-eu", instance="x", stage="fsync"}', values: 0+1000x30 }
      - { series: 'leasehold_stage_seconds_bucket{job="leasehold-eu", instance="x", stage="fsync", le="0.1"}', values: 0+992x30 }
    promql_expr_test:
      - { eval_time: 10m, expr: *firing }
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdFsyncSlow", job="leasehold", instance="a"}', value: 1 }
      - { eval_time: 20m, expr: *firing }

  - name: 2 % of the acquires are slow, and 0.8 % in the other cluster
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_operation_seconds_count{job="leasehold", instance="a", operation="acquire"}', values: 0+1000x30 }
      - { series: 'leasehold_operation_seconds_bucket{job="leasehold", instance="a", operation="acquire", le="0.25"}', values: 0+980x15 15700+1000x14 }
      - { series: 'leasehold_operation_seconds_count{job="leasehold-eu", instance="x", operation="acquire"}', values: 0+1000x30 }
      - { series: 'leasehold_operation_seconds_bucket{job="leasehold-eu", instance="x", operation="acquire", le="0.25"}', values: 0+992x30 }
    promql_expr_test:
      - { eval_time: 10m, expr: *firing }
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdAcquireSlow", job="leasehold"}', value: 1 }
      - { eval_time: 20m, expr: *firing }

  - name: a disk fills, while a huge one and a small one have room
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_storage_size_bytes{job="leasehold", instance="a"}', values: 2e10x30 }
      - { series: 'leasehold_storage_free_bytes{job="leasehold", instance="a"}', values: 3e9x4 1e9x9 1e6x4 1e10x9 }
      - { series: 'leasehold_storage_full{job="leasehold", instance="a"}', values: 0x14 1x4 0x9 }
      - { series: 'leasehold_storage_size_bytes{job="leasehold-eu", instance="x"}', values: 1e12x30 }
      - { series: 'leasehold_storage_free_bytes{job="leasehold-eu", instance="x"}', values: 5e10x30 }
      - { series: 'leasehold_storage_size_bytes{job="leasehold-eu", instance="y"}', values: 1e9x30 }
      - { series: 'leasehold_storage_free_bytes{job="leasehold-eu", instance="y"}', values: 5e8x30 }
    promql_expr_test:
      - { eval_time: 9m, expr: *firing }
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdDiskLow", job="leasehold", instance="a"}', value: 1 }
      - eval_time: 16m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdDiskLow", job="leasehold", instance="a"}', value: 1 }
          - { labels: '{alertname="LeaseholdDiskFull", job="leasehold", instance="a"}', value: 1 }
      - { eval_time: 20m, expr: *firing }
    alert_rule_test:
      - eval_time: 10m
        alertname: LeaseholdDiskLow
        exp_alerts:
          - exp_labels: { job: leasehold, instance: a, severity: warning }
            exp_annotations:
              summary: The disk of a in leasehold is nearly full.
              description: It has 953.7MiB left.
              runbook_url: docs/runbooks.md#leaseholddisklow

  - name: a small disk cannot hold the reserve
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_storage_size_bytes{job="leasehold", instance="a"}', values: 5e8x14 }
      - { series: 'leasehold_storage_free_bytes{job="leasehold", instance="a"}', values: 1e8x9 4e8x4 }
      - { series: 'leasehold_attention{job="leasehold", instance="a", code="storage_low"}', values: 1x9 0x4 }
    promql_expr_test:
      - { eval_time: 4m, expr: *firing }
      - eval_time: 5m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdDiskLow", job="leasehold", instance="a"}', value: 1 }
      - { eval_time: 10m, expr: *firing }

  - name: critical concerns page, and warnings wait
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_attention{job="leasehold", instance="a", code="commit_stalled", severity="critical"}', values: 1x14 0x4 }
      - { series: 'leasehold_attention{job="leasehold", instance="a", code="other_cluster", severity="critical"}', values: 1x14 0x4 }
      - { series: 'leasehold_attention{job="leasehold", instance="a", code="certificate_expires", severity="critical"}', values: 1x14 0x4 }
      - { series: 'leasehold_attention{job="leasehold", instance="a", code="issuer_unreachable", severity="warning"}', values: 1x14 0x4 }
    promql_expr_test:
      - { eval_time: 1m, expr: *firing }
      - eval_time: 2m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdNeedsAttentionNow", job="leasehold", code="commit_stalled"}', value: 1 }
          - { labels: '{alertname="LeaseholdNeedsAttentionNow", job="leasehold", code="other_cluster"}', value: 1 }
          - { labels: '{alertname="LeaseholdNeedsAttentionNow", job="leasehold", code="certificate_expires"}', value: 1 }
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdNeedsAttentionNow", job="leasehold", code="commit_stalled"}', value: 1 }
          - { labels: '{alertname="LeaseholdNeedsAttentionNow", job="leasehold", code="other_cluster"}', value: 1 }
          - { labels: '{alertname="LeaseholdNeedsAttentionNow", job="leasehold", code="certificate_expires"}', value: 1 }
          - { labels: '{alertname="LeaseholdNeedsAttention", job="leasehold", instance="a", code="issuer_unreachable"}', value: 1 }
      - { eval_time: 15m, expr: *firing }

  - name: storage has seen a higher token
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_attention{job="leasehold", instance="a", code="tokens_behind"}', values: 1x14 0x4 }
      - { series: 'leasehold_attention{job="leasehold", instance="a", code="shedding"}', values: 1x19 }
    promql_expr_test:
      - { eval_time: 9m, expr: *firing }
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdNeedsAttention", job="leasehold", instance="a", code="tokens_behind"}', value: 1 }
      - { eval_time: 15m, expr: *firing }

  - name: a follower fails a tenth of the operations, beside a busier cluster
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_operations_total{job="leasehold", instance="a", outcome="ok"}', values: 0+900x20 }
      - { series: 'leasehold_operations_total{job="leasehold", instance="b", outcome="unavailable"}', values: 0+100x6 600x13 }
      - { series: 'leasehold_shed_total{job="leasehold", instance="b", reason="overloaded"}', values: 0x20 }
      - { series: 'leasehold_operations_total{job="leasehold-eu", instance="x", outcome="ok"}', values: 0+90000x20 }
    promql_expr_test:
      - { eval_time: 3m, expr: *firing }
      - eval_time: 4m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdOperationsFailing", job="leasehold"}', value: 1 }
      - { eval_time: 9m, expr: *firing }

  - name: a few failures on a quiet cluster do not page
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_operations_total{job="leasehold", instance="a", outcome="ok"}', values: 0+4x20 }
      - { series: 'leasehold_operations_total{job="leasehold", instance="a", outcome="unavailable"}', values: 0+1x4 4x15 }
      - { series: 'leasehold_shed_total{job="leasehold", instance="a", reason="overloaded"}', values: 0x20 }
    promql_expr_test:
      - { eval_time: 4m, expr: *firing }

  - name: an overloaded cluster pages
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_operations_total{job="leasehold", instance="a", outcome="shed"}', values: 0+100x4 400x15 }
      - { series: 'leasehold_operations_total{job="leasehold", instance="a", outcome="unavailable"}', values: 0x20 }
      - { series: 'leasehold_shed_total{job="leasehold", instance="a", reason="overloaded"}', values: 0+100x4 400x15 }
    promql_expr_test:
      - { eval_time: 3m, expr: *firing }
      - eval_time: 4m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdOperationsFailing", job="leasehold"}', value: 1 }
      - { eval_time: 7m, expr: *firing }

  - name: the gate sheds briefly, then for long under two leaders
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_gate_state{job="leasehold", instance="a", state="shedding"}', values: 1x3 0 1x2 stale }
      - { series: 'leasehold_gate_state{job="leasehold", instance="b", state="shedding"}', values: _x8 1x3 0x4 }
    promql_expr_test:
      - { eval_time: 9m, expr: *firing }
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdOverloaded", job="leasehold"}', value: 1 }
      - { eval_time: 13m, expr: *firing }

  - name: one full queue does not page
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_operations_total{job="leasehold", instance="a", outcome="shed"}', values: 0+100x15 1500x9 }
      - { series: 'leasehold_operations_total{job="leasehold", instance="a", outcome="unavailable"}', values: 0x25 }
      - { series: 'leasehold_shed_total{job="leasehold", instance="a", reason="queue_full"}', values: 0+100x15 1500x9 }
      - { series: 'leasehold_shed_total{job="leasehold-eu", instance="x", reason="queue_full"}', values: 0+19x25 }
    promql_expr_test:
      - { eval_time: 10m, expr: *firing }
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdShedding", job="leasehold"}', value: 1 }
      - { eval_time: 21m, expr: *firing }

  - name: 1 % of the operations fail for half an hour
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_operations_total{job="leasehold", instance="a", outcome="ok"}', values: 0+990x45 }
      - { series: 'leasehold_operations_total{job="leasehold", instance="a", outcome="unavailable"}', values: 0+10x30 300x14 }
      - { series: 'leasehold_shed_total{job="leasehold", instance="a", reason="overloaded"}', values: 0x45 }
    promql_expr_test:
      - { eval_time: 15m, expr: *firing }
      - eval_time: 16m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdErrorBudgetBurn", job="leasehold"}', value: 1 }
      - { eval_time: 38m, expr: *firing }

  - name: grants reach their bound under two leaders, and the history is always full
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_bound_used{job="leasehold", instance="a", bound="grants_max"}', values: 79x4 80x4 stale }
      - { series: 'leasehold_bound_max{job="leasehold", instance="a", bound="grants_max"}', values: 100x9 stale }
      - { series: 'leasehold_bound_used{job="leasehold", instance="b", bound="grants_max"}', values: _x11 80x8 100x4 10x4 }
      - { series: 'leasehold_bound_max{job="leasehold", instance="b", bound="grants_max"}', values: _x11 100x18 }
      - { series: 'leasehold_bound_used{job="leasehold-eu", instance="x", bound="history_max"}', values: 100x29 }
      - { series: 'leasehold_bound_max{job="leasehold-eu", instance="x", bound="history_max"}', values: 100x29 }
    promql_expr_test:
      - { eval_time: 14m, expr: *firing }
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdBoundNear", job="leasehold", bound="grants_max"}', value: 1 }
      - eval_time: 22m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdBoundNear", job="leasehold", bound="grants_max"}', value: 1 }
          - { labels: '{alertname="LeaseholdBoundReached", job="leasehold", bound="grants_max"}', value: 1 }
      - { eval_time: 27m, expr: *firing }

  - name: a waiter outlasts the leader
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_oldest_waiter_age_seconds{job="leasehold", instance="a"}', values: 0+60x19 stale }
      - { series: 'leasehold_oldest_waiter_age_seconds{job="leasehold", instance="b"}', values: _x20 1200+60x4 0x4 }
    promql_expr_test:
      - { eval_time: 17m, expr: *firing }
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdOldWaiter", job="leasehold"}', value: 1 }
      - { eval_time: 27m, expr: *firing }

  - name: a tenth of the grants expire, and 4 % in the other cluster
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_grants_ended_total{job="leasehold", instance="a", how="released"}', values: 0+90x25 }
      - { series: 'leasehold_grants_ended_total{job="leasehold", instance="a", how="expired"}', values: 0+10x15 150x9 }
      - { series: 'leasehold_grants_ended_total{job="leasehold-eu", instance="x", how="released"}', values: 0+96x25 }
      - { series: 'leasehold_grants_ended_total{job="leasehold-eu", instance="x", how="expired"}', values: 0+4x25 }
    promql_expr_test:
      - { eval_time: 10m, expr: *firing }
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdExpiriesHigh", job="leasehold"}', value: 1 }
      - { eval_time: 20m, expr: *firing }

  - name: a job loses every grant under two leaders, and a burst of denials passes
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_attention{job="leasehold", instance="a", code="grants_lost"}', values: 1x5 0x14 }
      - { series: 'leasehold_attention{job="leasehold", instance="b", code="grants_lost"}', values: 0x5 1x8 0x5 }
      - { series: 'leasehold_attention{job="leasehold", instance="b", code="policy_denies"}', values: 0x5 1x5 0x8 }
    promql_expr_test:
      - { eval_time: 9m, expr: *firing }
      - eval_time: 11m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdWorkloadFailing", job="leasehold", code="grants_lost"}', value: 1 }
      - { eval_time: 17m, expr: *firing }

  - name: shedding is added up over the nodes
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_shed_total{job="leasehold", instance="a", reason="policy"}', values: 0+15x20 }
      - { series: 'leasehold_shed_total{job="leasehold", instance="b", reason="policy"}', values: 0+15x20 }
    promql_expr_test:
      - eval_time: 16m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdShedding", job="leasehold"}', value: 1 }

  - name: refusals for slow holders are neither overload nor failures
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_operations_total{job="leasehold", instance="a", outcome="ok"}', values: 0+60x40 }
      - { series: 'leasehold_operations_total{job="leasehold", instance="a", outcome="shed"}', values: 0+6000x40 }
      - { series: 'leasehold_operations_total{job="leasehold", instance="a", outcome="unavailable"}', values: 0x40 }
      - { series: 'leasehold_shed_total{job="leasehold", instance="a", reason="holders"}', values: 0+6000x40 }
      - { series: 'leasehold_shed_total{job="leasehold", instance="a", reason="overloaded"}', values: 0x40 }
    promql_expr_test:
      - { eval_time: 40m, expr: "count_over_time(ALERTS[1h])" }
      - eval_time: 40m
        expr: sum by (job, namespace) (job:leasehold_operations_failed:ratio_rate1h)
        exp_samples:
          - { labels: '{job="leasehold"}', value: 0 }

  - name: refusals for slow holders do not hide an overload
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_operations_total{job="leasehold", instance="a", outcome="shed"}', values: 0+6600x20 }
      - { series: 'leasehold_operations_total{job="leasehold", instance="a", outcome="unavailable"}', values: 0x20 }
      - { series: 'leasehold_shed_total{job="leasehold", instance="a", reason="holders"}', values: 0+6000x20 }
      - { series: 'leasehold_shed_total{job="leasehold", instance="a", reason="overloaded"}', values: 0+600x20 }
    promql_expr_test:
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdOperationsFailing", job="leasehold"}', value: 1 }
          - { labels: '{alertname="LeaseholdErrorBudgetBurn", job="leasehold"}', value: 1 }
          - { labels: '{alertname="LeaseholdShedding", job="leasehold"}', value: 1 }

  - name: holders are slow under two leaders, for two minutes in a second domain, and briefly in a third
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_domain_holders_slowdown{job="leasehold", instance="a", domain="payments"}', values: 1x4 stale }
      - { series: 'leasehold_domain_holders_slowdown{job="leasehold", instance="b", domain="payments"}', values: _x6 1x3 stale }
      - { series: 'leasehold_domain_holders_slowdown{job="leasehold", instance="a", domain="orders"}', values: 1x2 stale }
      - { series: 'leasehold_domain_holders_slowdown{job="leasehold", instance="a", domain="mail"}', values: 1 stale }
      - { series: 'leasehold_attention{job="leasehold", instance="a", code="holders_slow", severity="warning"}', values: 1x4 0x9 }
    promql_expr_test:
      - { eval_time: 1m, expr: *firing }
      - eval_time: 2m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdHoldersSlow", job="leasehold", domain="payments"}', value: 1 }
          - { labels: '{alertname="LeaseholdHoldersSlow", job="leasehold", domain="orders"}', value: 1 }
      - eval_time: 6m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdHoldersSlow", job="leasehold", domain="payments"}', value: 1 }
      - { eval_time: 11m, expr: *firing }
    alert_rule_test:
      - eval_time: 2m
        alertname: LeaseholdHoldersSlow
        exp_alerts:
          - exp_labels: { severity: warning, job: leasehold, domain: payments }
            exp_annotations:
              summary: The holders in the domain payments of leasehold are slow.
              description: &slow >-
                Look at the database or service behind these locks.
                `leasehold attention` says whether a hold target limits their callers.
              runbook_url: docs/runbooks.md#leaseholdholdersslow
          - exp_labels: { severity: warning, job: leasehold, domain: orders }
            exp_annotations:
              summary: The holders in the domain orders of leasehold are slow.
              description: *slow
              runbook_url: docs/runbooks.md#leaseholdholdersslow

  - name: one job is overdue under two leaders, a second until it is forgotten, and a third briefly
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_job_trouble{job="leasehold", instance="a", resource="removed", state="overdue"}', values: 1x6 stale }
      - { series: 'leasehold_job_trouble{job="leasehold", instance="b", resource="removed", state="overdue"}', values: _x8 1x3 stale }
      - { series: 'leasehold_job_trouble{job="leasehold", instance="a", resource="retired", state="overdue"}', values: 1x2 stale }
      - { series: 'leasehold_job_trouble{job="leasehold", instance="a", resource="late", state="overdue"}', values: 1x1 stale }
      - { series: 'leasehold_attention{job="leasehold", instance="a", code="job_overdue", severity="critical"}', values: 1x6 0x9 }
    promql_expr_test:
      - { eval_time: 1m, expr: *firing }
      - eval_time: 2m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdJobOverdue", job="leasehold", resource="removed"}', value: 1 }
          - { labels: '{alertname="LeaseholdJobOverdue", job="leasehold", resource="retired"}', value: 1 }
      - eval_time: 7m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdJobOverdue", job="leasehold", resource="removed"}', value: 1 }
      - eval_time: 8m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdJobOverdue", job="leasehold", resource="removed"}', value: 1 }
      - { eval_time: 14m, expr: *firing }

  - name: one job has failed under two leaders, and a second succeeds at its next try
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_job_trouble{job="leasehold", instance="a", resource="broken", state="failed"}', values: 1x15 stale }
      - { series: 'leasehold_job_trouble{job="leasehold", instance="b", resource="broken", state="failed"}', values: _x17 1x2 stale }
      - { series: 'leasehold_job_trouble{job="leasehold", instance="a", resource="flaky", state="failed"}', values: 1x9 stale }
    promql_expr_test:
      - { eval_time: 14m, expr: *firing }
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdJobFailed", job="leasehold", resource="broken"}', value: 1 }
      - eval_time: 16m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdJobFailed", job="leasehold", resource="broken"}', value: 1 }
      - eval_time: 19m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdJobFailed", job="leasehold", resource="broken"}', value: 1 }
      - { eval_time: 22m, expr: *firing }

  - name: an enforced policy fails on few of its requests, and one in shadow mode
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_policy_evaluations_total{job="leasehold", instance="a", policy="p", mode="enforce", verdict="allow"}', values: 0+1000x25 }
      - { series: 'leasehold_policy_evaluations_total{job="leasehold", instance="a", policy="p", mode="enforce", verdict="failed"}', values: 0+2x15 30x9 }
      - { series: 'leasehold_policy_evaluations_total{job="leasehold", instance="a", policy="q", mode="shadow", verdict="failed"}', values: 0+100x25 }
    promql_expr_test:
      - { eval_time: 10m, expr: *firing }
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdPolicyFailing", job="leasehold", policy="p"}', value: 1 }
      - { eval_time: 20m, expr: *firing }

  - name: a policy is quarantined under two leaders, until its requests stop
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_attention{job="leasehold", instance="a", code="policy_quarantined", severity="critical"}', values: 1x14 }
      - { series: 'leasehold_policy_evaluations_total{job="leasehold", instance="a", policy="p", mode="enforce", verdict="failed"}', values: 0+9x2 18x11 }
      - { series: 'leasehold_policy_evaluations_total{job="leasehold", instance="b", policy="p", mode="enforce", verdict="failed"}', values: 0x2 9+9x2 27x8 }
      - { series: 'leasehold_attention{job="leasehold", instance="b", code="policy_quarantined", severity="critical"}', values: 0x2 1x11 }
    promql_expr_test:
      - { eval_time: 5m, expr: *firing }
      - eval_time: 6m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdPolicyDown", job="leasehold", code="policy_quarantined"}', value: 1 }
      - { eval_time: 12m, expr: *firing }

  - name: a policy traps on every request
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_policy_evaluations_total{job="leasehold", instance="a", policy="p", mode="enforce", verdict="failed"}', values: 0+9x9 }
    promql_expr_test:
      - { eval_time: 5m, expr: *firing }
      - eval_time: 7m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdPolicyDown", job="leasehold", code="policy_failing"}', value: 1 }

  - name: a follower cannot compile a policy, and then leads
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_attention{job="leasehold", instance="a", code="policy_not_compiled", severity="critical"}', values: 1x19 0x4 }
      - { series: 'leasehold_leading{job="leasehold", instance="a"}', values: 0x9 1x14 }
      - { series: 'leasehold_leading{job="leasehold", instance="b"}', values: 1x9 0x14 }
    promql_expr_test:
      - eval_time: 9m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdNeedsAttentionNow", job="leasehold", code="policy_not_compiled"}', value: 1 }
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdPolicyDown", job="leasehold", code="policy_not_compiled"}', value: 1 }
      - { eval_time: 20m, expr: *firing }

  - name: an idle node restarts
    interval: 1m
    input_series:
      - { series: 'up{job="leasehold", instance="a"}', values: 1x9 0 1x29 }
      - { series: 'leasehold_leading{job="leasehold", instance="a"}', values: 1x9 stale 1x29 }
      - { series: 'leasehold_voters{job="leasehold", instance="a"}', values: 1x9 stale 1x29 }
      - { series: 'process_start_time_seconds{job="leasehold", instance="a"}', values: 0x9 stale 600x29 }
      - { series: 'leasehold_operations_total{job="leasehold", instance="a", outcome="unavailable"}', values: 7x9 stale 0x29 }
      - { series: 'leasehold_shed_total{job="leasehold", instance="a", reason="overloaded"}', values: 500x9 stale 0x29 }
      - { series: 'leasehold_grants_ended_total{job="leasehold", instance="a", how="expired"}', values: 500x9 stale 0x29 }
      - { series: 'leasehold_policy_evaluations_total{job="leasehold", instance="a", policy="p", mode="enforce", verdict="failed"}', values: 9x9 stale 0x29 }
    promql_expr_test:
      - { eval_time: 40m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])' }
      - { eval_time: 40m, expr: "job:leasehold_operations_failed:ratio_rate2m" }
      - { eval_time: 40m, expr: "job:leasehold_operations_failed:ratio_rate1h" }

  - name: one slow lock a minute, left to expire, is too few to judge
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_stage_seconds_count{job="leasehold", instance="a", stage="fsync"}', values: 0+1x40 }
      - { series: 'leasehold_stage_seconds_bucket{job="leasehold", instance="a", stage="fsync", le="0.1"}', values: 0x40 }
      - { series: 'leasehold_operation_seconds_count{job="leasehold", instance="a", operation="acquire"}', values: 0+1x40 }
      - { series: 'leasehold_operation_seconds_bucket{job="leasehold", instance="a", operation="acquire", le="0.25"}', values: 0x40 }
      - { series: 'leasehold_grants_ended_total{job="leasehold", instance="a", how="expired"}', values: 0+1x40 }
    promql_expr_test:
      - { eval_time: 40m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])' }

  - name: a client is late every minute, and one in the other cluster only once
    interval: 1m
    input_series:
      - *up
      - { series: 'leasehold_stale_uses_total{job="leasehold", instance="a", kind="release"}', values: 0+1x17 17x12 }
      - { series: 'leasehold_stale_uses_total{job="leasehold-eu", instance="x", kind="release"}', values: 0 1x29 }
    promql_expr_test:
      - { eval_time: 10m, expr: *firing }
      - eval_time: 17m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdStaleHolders", job="leasehold"}', value: 1 }
      - { eval_time: 29m, expr: *firing }

  - name: the leader of a busy cluster crashes and comes back
    interval: 1m
    input_series:
      - { series: 'up{job="leasehold", instance="a"}', values: 1x9 0x2 1x27 }
      - { series: 'up{job="leasehold", instance="b"}', values: 1x40 }
      - { series: 'leasehold_leading{job="leasehold", instance="a"}', values: 1x9 stale _x2 0x27 }
      - { series: 'leasehold_leading{job="leasehold", instance="b"}', values: 0x10 1x29 }
      - { series: 'leasehold_leader_changes_total{job="leasehold", instance="b"}', values: 0x10 1x29 }
      - { series: 'leasehold_members_unreachable{job="leasehold", instance="b"}', values: 0x9 1x2 0x27 }
      - { series: 'leasehold_member_lag_entries{job="leasehold", instance="b", member="1", node="1"}', values: _x11 90000x3 0x25 }
      - { series: 'leasehold_operations_total{job="leasehold", instance="a", outcome="ok"}', values: 0+9000x9 stale _x2 0x27 }
      - { series: 'leasehold_operations_total{job="leasehold", instance="b", outcome="ok"}', values: 0x10 9000+9000x29 }
      - { series: 'leasehold_operations_total{job="leasehold", instance="b", outcome="unavailable"}', values: 0x9 5000 9000x29 }
      - { series: 'leasehold_shed_total{job="leasehold", instance="b", reason="overloaded"}', values: 0x10 500x29 }
      - { series: 'leasehold_grants_ended_total{job="leasehold", instance="b", how="expired"}', values: 0x10 500x29 }
      - { series: 'leasehold_policy_evaluations_total{job="leasehold", instance="b", policy="p", mode="enforce", verdict="failed"}', values: 0x10 50x29 }
    promql_expr_test:
      - { eval_time: 40m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])' }
