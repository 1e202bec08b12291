# Series that alerts.yml reads. A cluster is a job in a namespace, if it has one.
# Without traffic a ratio is absent, not NaN.

groups:
  - name: leasehold-recording
    rules:
      - record: job:leasehold_operations:rate2m
        expr: sum by (job, namespace) (rate(leasehold_operations_total[2m]))

      # Shedding by a policy, or at the bound of one queue or one client, protects the other
      # clients as configured. Shedding for slow holders protects their database. Neither must
      # page anybody.
      - record: job:leasehold_operations_failed:rate2m
        expr: |
          sum by (job, namespace) (rate(leasehold_operations_total{outcome="unavailable"}[2m]))
          + sum by (job, namespace) (rate(leasehold_shed_total{reason=~"capacity|connections|overloaded|timeout"}[2m]))

      - record: job:leasehold_operations_failed:ratio_rate2m
        expr: job:leasehold_operations_failed:rate2m / (job:leasehold_operations:rate2m > 0)

      - record: job:leasehold_operations_failed:ratio_rate1h
        expr: |
          sum_over_time(job:leasehold_operations_failed:rate2m[1h])
          / (sum_over_time(job:leasehold_operations:rate2m[1h]) > 0)

      - record: job:leasehold_acquires_slow:increase5m
        expr: |
          sum by (job, namespace) (increase(leasehold_operation_seconds_count{operation="acquire"}[5m]))
          - sum by (job, namespace) (increase(leasehold_operation_seconds_bucket{operation="acquire", le="0.25"}[5m]))

      - record: instance:leasehold_fsyncs_slow:increase5m
        expr: |
          sum by (job, namespace, instance, pod) (increase(leasehold_stage_seconds_count{stage="fsync"}[5m]))
          - sum by (job, namespace, instance, pod) (increase(leasehold_stage_seconds_bucket{stage="fsync", le="0.1"}[5m]))

      # The two bounds that are left out are meant to be reached.
      - record: job_bound:leasehold_bound_used:ratio
        expr: |
          max by (job, namespace, bound) (
            leasehold_bound_used{bound!~"history_max|remembered_max"} / (leasehold_bound_max > 0)
          )
