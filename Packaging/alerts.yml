# Alert rules for Prometheus. Scrape each deployment as a separate job whose name begins with "holdfast".
# The annotation `page` names the section of the manual that says what to do. The package installs the manual in
# /usr/share/doc/holdfast, and the repository has it in Documentation/.
#
# If a target has a label with the same name as a metric's, Prometheus renames the metric's label to exported_NAME. That
# is common for `region` in a cloud, and for `endpoint` with a ServiceMonitor, so the rules use label_replace to get
# those two back. Give the targets none of the labels `state`, `kind`, `member`, `path`, `table` and `range`, and give
# each target of a job its own `instance`.
groups:
  - name: holdfast-queues
    rules:
      - alert: HoldfastPrimarySilent
        expr: |
          max by (job, region) (
            label_replace(holdfast_region_state{state=~"suspect|failed"}, "region", "$1", "exported_region", "(.+)")
            and on (job, instance, region) label_replace(holdfast_acting_primary, "region", "$1", "exported_region", "(.+)") == 1
          ) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The acting primary {{ $labels.region }} sends no heartbeats, and no other region has taken over."
          page: Runbook.md#a-region-fails

      - alert: HoldfastPrimaryBlocked
        expr: max by (job, region) (label_replace(holdfast_primary_blocked_seconds, "region", "$1", "exported_region", "(.+)")) > 30
        labels: {severity: critical}
        annotations:
          summary: "The acting primary {{ $labels.region }} has been unable to confirm writes for {{ $value | humanizeDuration }}."
          page: Runbook.md#the-primary-is-blocked

      - alert: HoldfastRegionSilent
        expr: max by (job, region) (label_replace(holdfast_region_state{state=~"suspect|failed"}, "region", "$1", "exported_region", "(.+)")) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }} sends no heartbeats. Writes for it are queued."
          page: Runbook.md#a-secondary-is-silent

      - alert: HoldfastQueueOld
        expr: max by (job, region) (label_replace(holdfast_queue_oldest_seconds, "region", "$1", "exported_region", "(.+)")) > 240
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The oldest write in the queue of {{ $labels.region }} has been waiting for {{ $value | humanizeDuration }}."
          page: Runbook.md#a-queue-does-not-drain

      - alert: HoldfastQueueNearlyFull
        expr: max by (job, region) (label_replace(holdfast_queue_limit_ratio, "region", "$1", "exported_region", "(.+)")) > 0.8
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The queue of {{ $labels.region }} is at {{ $value | humanizePercentage }} of its limit. At the limit, new writes are rejected or old ones are dropped."
          page: Runbook.md#a-queue-is-nearly-full

      - alert: HoldfastTotalNearlyFull
        expr: max by (job) (holdfast_total_limit_ratio) > 0.8
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A queue is at {{ $value | humanizePercentage }} of what the total limit leaves it. At the limit, new writes are rejected or old ones are dropped."
          page: Runbook.md#a-queue-is-nearly-full

      - alert: HoldfastDeadLetters
        expr: max by (job, region) (label_replace(holdfast_dead_letters, "region", "$1", "exported_region", "(.+)")) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }} has {{ $value }} dead letters. These writes are not delivered. Read their reasons before you retry them."
          page: Runbook.md#a-region-refuses-a-write

      - alert: HoldfastNeedsResync
        expr: max by (job, region) (label_replace(holdfast_needs_resync, "region", "$1", "exported_region", "(.+)")) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.region }} needs a resynchronisation: it may be missing writes that are not in its queue. Follow the steps in 'holdfast help region clear-resync'."
          page: Runbook.md#a-region-needs-a-resync

      # A write for an unknown region marks no region, so HoldfastNeedsResync does not cover it.
      - alert: HoldfastWritesNotQueued
        expr: max by (job) (holdfast_unqueued_writes) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} could not queue {{ $value }} of its committed writes, which will not be delivered."
          page: Runbook.md#committed-writes-were-not-queued

      - alert: HoldfastRowsDiffer
        expr: max by (job, region, table, range) (label_replace(holdfast_rows_differ, "region", "$1", "exported_region", "(.+)")) == 1
        labels: {severity: critical}
        annotations:
          summary: "The rows of region {{ $labels.region }} differ from those of other regions{{ if $labels.table }} in table {{ $labels.table }} ({{ $labels.range }}){{ end }}."
          page: Runbook.md#the-databases-differ

      - alert: HoldfastReplayPaused
        expr: max by (job, region) (label_replace(holdfast_paused, "region", "$1", "exported_region", "(.+)")) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The replay to {{ $labels.region }} is paused. If the pause is for the region's resync, keep it until the copy is loaded and the mark is cleared."
          page: Runbook.md#a-replay-is-paused

      - alert: HoldfastAwaitsReadmission
        expr: max by (job, region) (label_replace(holdfast_awaits_readmission, "region", "$1", "exported_region", "(.+)")) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }} is back after a failover, and cannot become the primary until you readmit it."
          page: Runbook.md#a-region-returns

      - alert: HoldfastDown
        expr: max by (job) (up{job=~"holdfast.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape any process of {{ $labels.job }}."
          page: Runbook.md#the-process-does-not-start

      # With service discovery, a pod that has gone is no target, and so has no series that could be 0.
      - alert: HoldfastGone
        expr: max by (job) (max_over_time(up{job=~"holdfast.*"}[1d])) unless on (job) up
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus no longer discovers any process of {{ $labels.job }}."
          page: Runbook.md#the-process-does-not-start

  - name: holdfast-failover
    rules:
      # A member that lags still names an earlier primary, so only those with the highest recent epoch count. The result
      # belongs to the job, so its history survives the members that fail together with the old primary.
      - record: job_region:holdfast_acting_primary:max
        expr: |
          max by (job, region) (
            label_replace(holdfast_acting_primary, "region", "$1", "exported_region", "(.+)") and on (job, instance)
            holdfast_epoch >= on (job) group_left max by (job) (max_over_time(holdfast_epoch[15m]))
          )

      # A higher epoch would not prove a change, because the rollback of a plug also raises it.
      - alert: HoldfastPrimaryChanged
        expr: |
          job_region:holdfast_acting_primary:max == 1
          and min_over_time(job_region:holdfast_acting_primary:max[15m]) == 0
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }} has become the primary of {{ $labels.job }} within the last 15 minutes."
          page: Runbook.md#the-primary-has-changed

      # In a cluster, the leader chooses the successor, so the other members' counts are ignored.
      - alert: HoldfastNoSuccessor
        expr: |
          max by (job) (holdfast_successors unless on (job, instance) holdfast_replica_leading == 0) == 0
          and on (job) (holdfast_automatic_failover == 1 or holdfast_lease_granted)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "No region of {{ $labels.job }} could take over from the primary."
          page: Runbook.md#no-region-can-take-over

      # The second part covers a controller that is down, or that has lost its store and reports the epoch 0.
      # `for` must be longer than an ordinary failover, which takes suspectAfter plus 1.25 leases.
      - alert: HoldfastNoRegionCanWrite
        expr: |
          max by (job) (holdfast_lease_granted) == 0
          or max by (job) (last_over_time(holdfast_lease_granted[1d]))
            unless on (job) (holdfast_lease_granted or holdfast_epoch > 0)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No region can write, because {{ $labels.job }} has granted no usable lease for a minute."
          page: Runbook.md#no-region-can-write

  - name: holdfast-nodes
    rules:
      - alert: HoldfastFileInvalid
        expr: holdfast_problems{kind=~"configuration|credentials"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A {{ $labels.kind }} file of {{ $labels.instance }} is invalid. The node keeps running, but may not start again."
          page: Runbook.md#a-node-reports-a-problem

      # The lack of a deployment is normal for a new installation, but not for one that had an epoch and has lost it.
      - alert: HoldfastAppendsRejected
        expr: |
          holdfast_problems{kind=~"storeUnusable|diskFull"} > 0
          or holdfast_problems{kind="noDeployment"} > 0
            and on (job) max_over_time(holdfast_epoch[1d]) > 0 unless on (job) holdfast_epoch > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} rejects all appends: {{ $labels.kind }}."
          page: Runbook.md#a-node-reports-a-problem

      - alert: HoldfastDiskStalled
        expr: holdfast_problems{kind="diskStalled"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The status of {{ $labels.instance }} names a disk that hangs or is slow."
          page: Runbook.md#the-disk-hangs-or-is-slow

      - alert: HoldfastNeedsOperator
        expr: max by (job, kind) (holdfast_problems{kind=~"starting|noDeployment|awaitsPrimary|backlog|needsSnapshot|replicaUnreachable|urlsDiffer|noAddress|database|exposed"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The status of {{ $labels.job }} has shown the problem {{ $labels.kind }} for five minutes."
          page: Runbook.md#a-node-reports-a-problem

  - name: holdfast-replicas
    rules:
      - alert: HoldfastWriteRefused
        expr: max by (job, region) (label_replace(holdfast_replay_refused_position, "region", "$1", "exported_region", "(.+)")) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.region }} rejects the write at position {{ $value }}, which blocks all later writes."
          page: Runbook.md#a-region-refuses-a-write

      - alert: HoldfastReplicaStopped
        expr: holdfast_replica_stopped == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Replica {{ $labels.instance }} has stopped after an error. It queues and delivers nothing until it is restarted."
          page: Runbook.md#a-member-has-stopped

      - alert: HoldfastRestoreIgnored
        expr: holdfast_restore_ignored == 1
        labels: {severity: critical}
        annotations:
          summary: "The application on {{ $labels.instance }} has restored an older snapshot without a rollback. The regions may have different data."
          page: Runbook.md#a-restore-was-ignored

      - alert: HoldfastLogUnreachable
        expr: holdfast_log_reachable == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Replica {{ $labels.instance }} cannot write to the replicated log. It is cut off, or the log has no quorum."
          page: Runbook.md#the-log-is-unreachable

      - alert: HoldfastEtcdMemberDown
        expr: max by (job) (holdfast_problems{kind="etcdMember"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A member of etcd does not serve the replicas of {{ $labels.job }}, or has a slow disk."
          page: Runbook.md#etcd-is-unreachable

      - alert: HoldfastEtcdNearlyFull
        expr: max by (job, endpoint) (label_replace(holdfast_etcd_quota_ratio, "endpoint", "$1", "exported_endpoint", "(.+)")) >= 0.7
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The etcd member {{ $labels.endpoint }} is at {{ $value | humanizePercentage }} of its quota. At the quota, all changes fail."
          page: Runbook.md#etcd-is-full

      - alert: HoldfastClockWrong
        expr: max by (job, member) (abs(holdfast_replica_clock_error_seconds)) >= 5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The clock of replica {{ $labels.member }} differs from the others by {{ $value | humanizeDuration }}."
          page: Runbook.md#a-clock-is-wrong

      - alert: HoldfastNoLeader
        expr: max by (job) (holdfast_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No replica is the leader, so no queue is being delivered."
          page: Runbook.md#no-replica-is-the-leader

      - alert: HoldfastReplicaAway
        expr: max by (job, member) (holdfast_replica_silent_seconds unless on (job, instance) holdfast_log_reachable == 0) > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Replica {{ $labels.member }} has not reported for over a minute. It is down, stopped, frozen or cut off from the replicated log."
          page: Runbook.md#a-replica-is-down

      - alert: HoldfastLogNotTrimmed
        expr: max by (job) (holdfast_replica_trim_failing) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The replicated log cannot be trimmed, so etcd will fill up."
          page: Runbook.md#the-log-is-not-trimmed

      - alert: HoldfastDiskAlmostFull
        expr: min by (job, instance) (holdfast_disk_free_bytes / holdfast_disk_size_bytes) < 0.1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is more than 90 % full."
          page: Runbook.md#the-disk-is-full

      - alert: HoldfastReplicaReserveReached
        expr: max by (job, member) (holdfast_replica_disk_reserve_ratio) >= 0.8
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Replica {{ $labels.member }} has almost no free disk space beyond its reserve. Appends are being rejected, or soon will be."
          page: Runbook.md#the-disk-is-full

      - alert: HoldfastCertificateExpires
        expr: min by (job, instance, path) (holdfast_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The certificate {{ $labels.path }} of {{ $labels.instance }} expires within two weeks."
          page: Runbook.md#certificates-and-tokens
