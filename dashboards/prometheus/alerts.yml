# Alerts. They need recording.yml, and jobs with "leasehold" in their names.
# Page on `critical`; a `warning` can wait for the morning.
#
# A cluster is a job in a namespace, because the Prometheus operator names a job after its Service.
# Outside Kubernetes `namespace` and `pod` are absent, and grouping by them changes nothing.
#
# A change of leader must neither raise nor clear an alert. So `for` outlasts the burst of errors in
# a rate, and a gauge of the leader is read by cluster, over at least a minute.
# Prometheus 3 leaves out the sample at a range's left edge, so it takes 90s to hold two samples that
# are a minute apart, as those of a recording rule are by default.

groups:
  - name: leasehold-cluster
    rules:
      # Looks back, because service discovery may drop the targets of a dead cluster.
      - alert: LeaseholdClusterDown
        expr: |
          group by (job, namespace) (last_over_time(up{job=~".*leasehold.*", job!~".*-resources"}[1d]))
          unless on (job, namespace) up{job=~".*leasehold.*"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No node of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} can be scraped.
          description: If clients cannot reach them either, no lock is granted or renewed.
          runbook_url: docs/runbooks.md#leaseholdclusterdown

      # A follower may know a leader that Prometheus cannot reach.
      - alert: LeaseholdNoLeader
        expr: |
          max by (job, namespace) (leasehold_leading) == 0
          unless on (job, namespace) leasehold_attention{code="no_leader"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} has no leader.
          description: No lock is granted, renewed or released.
          runbook_url: docs/runbooks.md#leaseholdnoleader

      - alert: LeaseholdTwoLeaders
        expr: sum by (job, namespace) (leasehold_leading) > 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: More than one node of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} leads.
          description: There are {{ $value | printf "%.0f" }} leaders. Separate clusters may grant the same lock.
          runbook_url: docs/runbooks.md#leaseholdtwoleaders

      # A rolling restart of five nodes can move the leader five times.
      - alert: LeaseholdLeaderFlapping
        expr: sum by (job, namespace) (increase(leasehold_leader_changes_total[15m])) > 6
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The leader of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} keeps changing.
          description: About {{ $value | printf "%.0f" }} changes in 15 minutes. Each interrupts requests.
          runbook_url: docs/runbooks.md#leaseholdleaderflapping

      # Only members that LeaseholdNodeDown does not explain.
      - alert: LeaseholdMemberUnreachable
        expr: |
          max by (job, namespace) (leasehold_members_unreachable)
          > sum by (job, namespace) (1 - up{job=~".*leasehold.*"})
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Members of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} cannot reach each other.
          description: A node gets no answer from {{ $value | printf "%.0f" }} of the others.
          runbook_url: docs/runbooks.md#leaseholdmemberunreachable

      - alert: LeaseholdMemberUnfit
        expr: max by (job, namespace) (leasehold_attention{code="members_unfit"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A voter of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} is reachable, but cannot help to form a quorum.
          description: The cluster survives fewer failures. `leasehold cluster status` names the node.
          runbook_url: docs/runbooks.md#leaseholdmemberunfit

      - alert: LeaseholdDuplicateNode
        expr: max by (job, namespace) (leasehold_attention{code="duplicate_node"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: A copy of a node of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} was started.
          description: Copies that reach each other grant the same locks. `leasehold attention` has the address.
          runbook_url: docs/runbooks.md#leaseholdduplicatenode

      # `pod` is dropped, since it is the leader's. The alert has the member's id in `node` too.
      - alert: LeaseholdMemberLagging
        expr: |
          label_join(
            max by (job, namespace, member) (max_over_time(leasehold_member_lag_entries[1m])),
            "node", "", "member"
          ) > 5000
          unless on (job, namespace) leasehold_members_unreachable > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Node {{ $labels.member }} of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} lags behind the leader.
          description: It lacks {{ $value | printf "%.0f" }} log entries.
          runbook_url: docs/runbooks.md#leaseholdmemberlagging

      - alert: LeaseholdTwoVoters
        expr: max by (job, namespace) (leasehold_voters) == 2
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} has two voters.
          description: The loss of either stops the service.
          runbook_url: docs/runbooks.md#leaseholdtwovoters

      - alert: LeaseholdVersionSkew
        expr: count by (job, namespace) (group by (job, namespace, version) (leasehold_build_info)) > 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: An upgrade of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} is unfinished.
          description: Its nodes run {{ $value | printf "%.0f" }} different releases.
          runbook_url: docs/runbooks.md#leaseholdversionskew

      # Looks back, because a node forgets the time when it restarts. A new cluster gets a day.
      - alert: LeaseholdBackupOld
        expr: |
          time() - max by (job, namespace) (max_over_time(leasehold_last_backup_timestamp_seconds[2d])) > 26 * 3600
          and time() - min by (job, namespace) (min_over_time(process_start_time_seconds{job=~".*leasehold.*"}[2d])) > 26 * 3600
          and on (job, namespace) leasehold_last_backup_timestamp_seconds
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} has had no backup for over a day.
          description: If most nodes were lost, its policies, credentials and history would be lost too.
          runbook_url: docs/runbooks.md#leaseholdbackupold

      - alert: LeaseholdNotMonitored
        expr: |
          absent(up{job=~".*leasehold.*", job!~".*-resources"})
          or group by (job, namespace) (leasehold_leading{job!~".*leasehold.*"})
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A Leasehold cluster could stop without an alert.
          description: Scrape each cluster in a job with "leasehold" in its name.
          runbook_url: docs/runbooks.md#leaseholdnotmonitored

  - name: leasehold-nodes
    rules:
      - alert: LeaseholdNodeDown
        expr: max by (job, namespace, instance, pod) (up{job=~".*leasehold.*", job!~".*-resources"}) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Node {{ or $labels.pod $labels.instance }} of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} cannot be scraped.
          description: The cluster serves only while a majority of its voters runs.
          runbook_url: docs/runbooks.md#leaseholdnodedown

      - alert: LeaseholdNodeRestarting
        expr: max by (job, namespace, instance, pod) (changes(process_start_time_seconds{job=~".*leasehold.*"}[30m])) >= 3
        labels: { severity: warning }
        annotations:
          summary: Node {{ or $labels.pod $labels.instance }} of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} keeps restarting.
          description: It restarted {{ $value | printf "%.0f" }} times in 30 minutes.
          runbook_url: docs/runbooks.md#leaseholdnoderestarting

      - alert: LeaseholdFsyncSlow
        expr: |
          (instance:leasehold_fsyncs_slow:increase5m >= 10)
          / sum by (job, namespace, instance, pod) (increase(leasehold_stage_seconds_count{stage="fsync"}[5m])) > 0.01
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The disk of {{ or $labels.pod $labels.instance }} in {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} is slow.
          description: Of its syncs, {{ $value | humanizePercentage }} take over 100 ms.
          runbook_url: docs/runbooks.md#leaseholdfsyncslow

      - alert: LeaseholdDiskLow
        expr: |
          min by (job, namespace, instance, pod) (
            leasehold_storage_free_bytes < 0.1 * leasehold_storage_size_bytes < 5 * 2^30
            or leasehold_storage_free_bytes and on (job, namespace, instance, pod) leasehold_attention{code="storage_low"} == 1
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The disk of {{ or $labels.pod $labels.instance }} in {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} is nearly full.
          description: It has {{ $value | humanize1024 }}B left.
          runbook_url: docs/runbooks.md#leaseholddisklow

      - alert: LeaseholdDiskFull
        expr: max by (job, namespace, instance, pod) (leasehold_storage_full) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The disk of {{ or $labels.pod $labels.instance }} in {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} is full.
          description: Acquires are refused unless a majority of the voters has space.
          runbook_url: docs/runbooks.md#leaseholddiskfull

      # Every critical concern, except those for which another alert pages.
      - alert: LeaseholdNeedsAttentionNow
        expr: |
          max by (job, namespace, code) (
            leasehold_attention{severity="critical", code!~"no_leader|duplicate_node|storage_full|policy_quarantined|job_overdue|.+_max|.+_max_bytes|tokens"}
            unless on (job, namespace, code) (
              leasehold_attention{code=~"policy_not_compiled|policy_unreadable", severity="critical"} == 1
              and on (job, namespace, instance, pod) leasehold_leading == 1
            )
          ) == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: A node of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} reports {{ $labels.code }}.
          description: Run `leasehold attention` for the node and the details.
          runbook_url: docs/runbooks.md#leaseholdneedsattentionnow

      # The warnings that no other alert covers.
      - alert: LeaseholdNeedsAttention
        expr: |
          max by (job, namespace, instance, pod, code) (leasehold_attention{
            severity!="critical",
            code=~"cluster_of_one|learners_waiting|dns_failing|round_trip_long|tokens_behind|on_hold|clock_jumped|stamps_ahead|backups_outrun|history_truncated|previous_dropped|journal_unsaved|handler_panicked|.+_refused|policy_not_compiled|node_open|reload_failed|issuer_unreachable|auth_overridden|credential_expires|team_quota|certificate_expires|certificate_names_lost"
          }) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Node {{ or $labels.pod $labels.instance }} of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} reports {{ $labels.code }}.
          description: Run `leasehold attention` against that node for the details.
          runbook_url: docs/runbooks.md#leaseholdneedsattention

  - name: leasehold-service
    rules:
      - alert: LeaseholdOperationsFailing
        # On a quiet cluster, one failure during a restart is already above the share.
        expr: |
          job:leasehold_operations_failed:ratio_rate2m > 0.05
          and (job:leasehold_operations_failed:rate2m * 120 >= 5 or job:leasehold_operations_failed:ratio_rate2m > 0.5)
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} is failing client requests.
          description: It is unavailable or out of capacity for {{ $value | humanizePercentage }} of the operations.
          runbook_url: docs/runbooks.md#leaseholdoperationsfailing

      # Six times the failures that an objective of 99.9 % allows, and not over yet.
      - alert: LeaseholdErrorBudgetBurn
        expr: |
          job:leasehold_operations_failed:ratio_rate1h > 6 * 0.001
          and max_over_time(job:leasehold_operations_failed:ratio_rate2m[5m]) > 6 * 0.001
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} keeps failing some operations.
          description: In the last hour {{ $value | humanizePercentage }} failed. The objective is 0.1%.
          runbook_url: docs/runbooks.md#leaseholderrorbudgetburn

      # Refusals for slow holders protect a slow database, and LeaseholdHoldersSlow reports that.
      - alert: LeaseholdShedding
        expr: sum by (job, namespace) (increase(leasehold_shed_total{reason!="holders"}[5m])) >= 100
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} sheds operations.
          description: It shed {{ $value | printf "%.0f" }} in 5 minutes.
          runbook_url: docs/runbooks.md#leaseholdshedding

      - alert: LeaseholdOverloaded
        expr: max by (job, namespace) (leasehold_gate_state{state="shedding"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} is overloaded.
          description: Its leader has refused acquires for 5 minutes.
          runbook_url: docs/runbooks.md#leaseholdoverloaded

      - alert: LeaseholdAcquireSlow
        expr: |
          (job:leasehold_acquires_slow:increase5m >= 10)
          / sum by (job, namespace) (increase(leasehold_operation_seconds_count{operation="acquire"}[5m])) > 0.01
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Acquires in {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} are slow.
          description: Without their wait in the queue, {{ $value | humanizePercentage }} take over 250 ms.
          runbook_url: docs/runbooks.md#leaseholdacquireslow

      - alert: LeaseholdBoundNear
        expr: max_over_time(job_bound:leasehold_bound_used:ratio[90s]) >= 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} is near its limit {{ $labels.bound }}.
          description: It uses {{ $value | humanizePercentage }} of it.
          runbook_url: docs/runbooks.md#leaseholdboundnear

      - alert: LeaseholdBoundReached
        expr: max_over_time(job_bound:leasehold_bound_used:ratio[90s]) >= 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} has reached its limit {{ $labels.bound }}.
          description: Requests that need more are refused.
          runbook_url: docs/runbooks.md#leaseholdboundreached

      # The leader judges the hold times, and exports this gauge only while they are slow.
      - alert: LeaseholdHoldersSlow
        expr: max by (job, namespace, domain) (max_over_time(leasehold_domain_holders_slowdown[90s]))
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: The holders in the domain {{ $labels.domain }} of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} are slow.
          description: >-
            Look at the database or service behind these locks.
            `leasehold attention` says whether a hold target limits their callers.
          runbook_url: docs/runbooks.md#leaseholdholdersslow

      - alert: LeaseholdOldWaiter
        expr: max by (job, namespace) (max_over_time(leasehold_oldest_waiter_age_seconds[1m])) > 900
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: A client of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} has waited a long time for a lock.
          description: It has waited for {{ $value | humanizeDuration }}.
          runbook_url: docs/runbooks.md#leaseholdoldwaiter

      - alert: LeaseholdExpiriesHigh
        expr: |
          (sum by (job, namespace) (increase(leasehold_grants_ended_total{how="expired"}[5m])) >= 10)
          / sum by (job, namespace) (increase(leasehold_grants_ended_total[5m])) > 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Holders in {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} lose their locks.
          description: Of the grants that end, {{ $value | humanizePercentage }} expire.
          runbook_url: docs/runbooks.md#leaseholdexpirieshigh

      # The leader judges each lock, client and domain, which would be too many series.
      - alert: LeaseholdWorkloadFailing
        expr: |
          max by (job, namespace, code) (
            max_over_time(leasehold_attention{code=~"grants_lost|policy_denies|always_shed|holder_stuck"}[1m])
          ) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: A workload of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} cannot get or keep its locks ({{ $labels.code }}).
          description: Overview and `leasehold attention` name the lock, client, domain or binding.
          runbook_url: docs/runbooks.md#leaseholdworkloadfailing

      # Only the leader exports the gauge, so `keep_firing_for` bridges a change of leader.
      - alert: LeaseholdJobOverdue
        expr: max by (job, namespace, resource) (leasehold_job_trouble{state="overdue"})
        for: 2m
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: The job {{ $labels.resource }} of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} is overdue.
          description: >-
            It has not succeeded in time. `leasehold jobs NAME` shows its last runs.
            If it was removed on purpose, run `leasehold jobs forget NAME`.
          runbook_url: docs/runbooks.md#leaseholdjoboverdue

      - alert: LeaseholdJobFailed
        expr: max by (job, namespace, resource) (leasehold_job_trouble{state="failed"})
        for: 15m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: The job {{ $labels.resource }} of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} has failed.
          description: Its last run failed or lost its lock. `leasehold jobs NAME` shows where and how.
          runbook_url: docs/runbooks.md#leaseholdjobfailed

      # Any share counts, since it may be all requests of one client.
      - alert: LeaseholdPolicyFailing
        expr: |
          sum by (job, namespace, policy) (rate(leasehold_policy_evaluations_total{mode="enforce", verdict="failed"}[5m]))
          / sum by (job, namespace, policy) (rate(leasehold_policy_evaluations_total{mode="enforce"}[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Policy {{ $labels.policy }} of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} fails.
          description: It gives no verdict on {{ $value | humanizePercentage }} of its requests.
          runbook_url: docs/runbooks.md#leaseholdpolicyfailing

      # A quarantine ends after 30 s, and begins again if the policy still fails. Traps start none, so
      # the last part finds a policy that fails on every request.
      - alert: LeaseholdPolicyDown
        expr: |
          max by (job, namespace, code) (
            max_over_time(leasehold_attention{code="policy_quarantined", severity="critical"}[1m])
            and on (job, namespace, instance, pod) rate(leasehold_policy_evaluations_total{mode="enforce", verdict="failed"}[150s]) > 0
            or
            leasehold_attention{code=~"policy_not_compiled|policy_unreadable", severity="critical"}
            and on (job, namespace, instance, pod) max_over_time(leasehold_leading[1m]) == 1
          ) == 1
          or on (job, namespace)
          label_replace(max by (job, namespace) (
            sum by (job, namespace, policy) (rate(leasehold_policy_evaluations_total{mode="enforce", verdict="failed"}[2m]))
            / sum by (job, namespace, policy) (rate(leasehold_policy_evaluations_total{mode="enforce"}[2m]))
          ) == 1, "code", "policy_failing", "", "")
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: An enforced policy of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} does not run ({{ $labels.code }}).
          description: The acquires that it covers are refused or pass unchecked.
          runbook_url: docs/runbooks.md#leaseholdpolicydown

      # The window is shorter than `for`, so that one pause or one forced release raises nothing.
      - alert: LeaseholdStaleHolders
        expr: sum by (job, namespace) (increase(leasehold_stale_uses_total[10m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Clients of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} keep using locks that they have lost.
          description: They may work at the same time as the next holder, and only a fence stops their writes.
          runbook_url: docs/runbooks.md#leaseholdstaleholders
