# Two clusters as the Prometheus operator labels them: one job, and the same names for their pods.
# Even the addresses are the same. The form is that of alerts.test.yml.

rule_files: [recording.yml, alerts.yml]
group_eval_order: [leasehold-recording, leasehold-cluster, leasehold-nodes, leasehold-service]
evaluation_interval: 1m

tests:
  - name: both are healthy, then prod loses its quorum, then its last node, and comes back
    interval: 1m
    input_series:
      - { series: 'up{job="leasehold", namespace="staging", pod="leasehold-0", instance="10.0.0.1:7070"}', values: 1x90 }
      - { series: 'up{job="leasehold", namespace="staging", pod="leasehold-1", instance="10.0.0.2:7070"}', values: 1x90 }
      - { series: 'up{job="leasehold", namespace="staging", pod="leasehold-2", instance="10.0.0.3:7070"}', values: 1x90 }
      - { series: 'leasehold_leading{job="leasehold", namespace="staging", pod="leasehold-0", instance="10.0.0.1:7070"}', values: 1x90 }
      - { series: 'leasehold_leading{job="leasehold", namespace="staging", pod="leasehold-1", instance="10.0.0.2:7070"}', values: 0x90 }
      - { series: 'leasehold_leading{job="leasehold", namespace="staging", pod="leasehold-2", instance="10.0.0.3:7070"}', values: 0x90 }
      - { series: 'leasehold_attention{job="leasehold", namespace="staging", pod="leasehold-0", instance="10.0.0.1:7070", code="no_leader"}', values: 0x90 }
      - { series: 'leasehold_build_info{job="leasehold", namespace="staging", pod="leasehold-0", instance="10.0.0.1:7070", version="2"}', values: 1x90 }
      - { series: 'up{job="leasehold", namespace="prod", pod="leasehold-0", instance="10.0.0.1:7070"}', values: 1x72 0x6 1x10 }
      - { series: 'up{job="leasehold", namespace="prod", pod="leasehold-1", instance="10.0.0.2:7070"}', values: 1x69 0x9 1x10 }
      - { series: 'up{job="leasehold", namespace="prod", pod="leasehold-2", instance="10.0.0.3:7070"}', values: 1x69 0x9 1x10 }
      - { series: 'leasehold_leading{job="leasehold", namespace="prod", pod="leasehold-0", instance="10.0.0.1:7070"}', values: 1x69 0x2 stale _x6 1x10 }
      - { series: 'leasehold_leading{job="leasehold", namespace="prod", pod="leasehold-1", instance="10.0.0.2:7070"}', values: 0x69 stale _x9 0x10 }
      - { series: 'leasehold_leading{job="leasehold", namespace="prod", pod="leasehold-2", instance="10.0.0.3:7070"}', values: 0x69 stale _x9 0x10 }
      - { series: 'leasehold_attention{job="leasehold", namespace="prod", pod="leasehold-0", instance="10.0.0.1:7070", code="no_leader"}', values: 0x69 1x2 stale _x6 0x10 }
      - { series: 'leasehold_build_info{job="leasehold", namespace="prod", pod="leasehold-0", instance="10.0.0.1:7070", version="1"}', values: 1x72 stale _x6 1x10 }
    promql_expr_test:
      - { eval_time: 69m, expr: "count_over_time(ALERTS[2h])" }
      - eval_time: 72m
        expr: &firing max without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - { labels: '{alertname="LeaseholdNoLeader", severity="critical", job="leasehold", namespace="prod"}', value: 1 }
      - eval_time: 75m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdClusterDown", severity="critical", job="leasehold", namespace="prod"}', value: 1 }
          - { labels: '{alertname="LeaseholdNodeDown", severity="warning", job="leasehold", namespace="prod", pod="leasehold-1", instance="10.0.0.2:7070"}', value: 1 }
          - { labels: '{alertname="LeaseholdNodeDown", severity="warning", job="leasehold", namespace="prod", pod="leasehold-2", instance="10.0.0.3:7070"}', value: 1 }
      - { eval_time: 80m, expr: *firing }
      - { eval_time: 90m, expr: 'count_over_time(ALERTS{namespace!="prod"}[2h])' }
    alert_rule_test:
      - eval_time: 72m
        alertname: LeaseholdNoLeader
        exp_alerts:
          - exp_labels: { job: leasehold, namespace: prod, severity: critical }
            exp_annotations:
              summary: Cluster prod/leasehold has no leader.
              description: No lock is granted, renewed or released.
              runbook_url: docs/runbooks.md#leaseholdnoleader

  - name: the pods of prod are deleted
    interval: 1m
    input_series:
      - { series: 'up{job="leasehold", namespace="staging", pod="leasehold-0", instance="10.0.0.1:7070"}', values: 1x20 }
      - { series: 'up{job="leasehold", namespace="prod", pod="leasehold-0", instance="10.0.0.1:7070"}', values: 1x4 stale }
    promql_expr_test:
      - { eval_time: 5m, expr: *firing }
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="LeaseholdClusterDown", severity="critical", job="leasehold", namespace="prod"}', value: 1 }

  - name: one pod's disk is full, and its namesake has room
    interval: 1m
    input_series:
      - { series: 'leasehold_storage_full{job="leasehold", namespace="staging", pod="leasehold-0", instance="10.0.0.1:7070"}', values: 0x5 }
      - { series: 'leasehold_storage_full{job="leasehold", namespace="prod", pod="leasehold-0", instance="10.0.0.1:7070"}', values: 1x5 }
    alert_rule_test:
      - eval_time: 5m
        alertname: LeaseholdDiskFull
        exp_alerts:
          - exp_labels: { job: leasehold, namespace: prod, pod: leasehold-0, instance: "10.0.0.1:7070", severity: critical }
            exp_annotations:
              summary: The disk of leasehold-0 in prod/leasehold is full.
              description: Acquires are refused unless a majority of the voters has space.
              runbook_url: docs/runbooks.md#leaseholddiskfull

  - name: a member lags while the targets have a label node
    interval: 1m
    input_series:
      - { series: 'leasehold_member_lag_entries{job="leasehold", namespace="prod", pod="leasehold-0", instance="10.0.0.1:7070", node="machine", exported_node="3", member="3"}', values: 6000x14 }
      - { series: 'leasehold_members_unreachable{job="leasehold", namespace="staging", pod="leasehold-0", instance="10.0.0.1:7070"}', values: 1x14 }
    alert_rule_test:
      - eval_time: 10m
        alertname: LeaseholdMemberLagging
        exp_alerts:
          - exp_labels: { job: leasehold, namespace: prod, member: "3", node: "3", severity: warning }
            exp_annotations:
              summary: Node 3 of prod/leasehold lags behind the leader.
              description: It lacks 6000 log entries.
              runbook_url: docs/runbooks.md#leaseholdmemberlagging
