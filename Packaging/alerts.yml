# Alert rules for Prometheus. Give each deployment a job of its own, whose name begins with "holdfast".
# Each `page` is in /usr/share/doc/holdfast, and in Holdfast's documentation.
groups:
  - name: holdfast-queues
    rules:
      - alert: HoldfastPrimarySilent
        expr: max by (job, region) (holdfast_region_state{state=~"suspect|failed"} and on (job, instance, region) holdfast_acting_primary == 1) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The acting primary {{ $labels.region }} is silent, and no other region has taken over."
          page: Runbook.md#a-region-fails

      - alert: HoldfastRegionSilent
        expr: max by (job, region) (holdfast_region_state{state=~"suspect|failed"}) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }} is silent. Its writes are queued."
          page: Runbook.md#a-secondary-is-silent

      - alert: HoldfastQueueOld
        expr: max by (job, region) (holdfast_queue_oldest_seconds) > 240
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }} has lacked a write for {{ $value | humanizeDuration }}."
          page: Runbook.md#a-queue-does-not-drain

      - alert: HoldfastQueueNearlyFull
        expr: max by (job, region) (holdfast_queue_limit_ratio) > 0.8
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The queue of {{ $labels.region }} has {{ $value | humanizePercentage }} of its limit. At the limit, writes are refused or dropped."
          page: Runbook.md#a-queue-is-nearly-full

      - alert: HoldfastDeadLetters
        expr: max by (job, region) (holdfast_dead_letters) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }} lacks {{ $value }} writes that were set aside. They are not sent until you retry them."
          page: Runbook.md#a-region-refuses-a-write

      - alert: HoldfastNeedsResync
        expr: max by (job, region) (holdfast_needs_resync) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.region }} lacks writes that no replay brings."
          page: Runbook.md#a-region-needs-a-resync

      - alert: HoldfastReplayPaused
        expr: max by (job, region) (holdfast_paused) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The replay to {{ $labels.region }} is paused."
          page: Runbook.md#a-replay-is-paused

      - alert: HoldfastAwaitsReadmission
        expr: max by (job, region) (holdfast_awaits_readmission) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }} is back after a failover, and cannot lead until you readmit it."
          page: Runbook.md#a-region-returns

      - alert: HoldfastDown
        expr: max by (job) (up{job=~"holdfast.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No process of {{ $labels.job }} answers."
          page: Runbook.md#the-process-does-not-start

  - name: holdfast-replicas
    rules:
      - alert: HoldfastWriteRefused
        expr: max by (job, region) (holdfast_replay_refused_position) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.region }} refuses the write at position {{ $value }}, and all later ones wait."
          page: Runbook.md#a-region-refuses-a-write

      - alert: HoldfastLogUnreachable
        expr: holdfast_log_reachable == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "etcd takes no writes from {{ $labels.instance }}."
          page: Runbook.md#etcd-is-unreachable

      - alert: HoldfastNoLeader
        expr: max by (job) (holdfast_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No replica leads, so no queue is sent."
          page: Runbook.md#no-replica-is-the-leader

      - alert: HoldfastReplicaAway
        expr: max by (job, member) (holdfast_replica_silent_seconds) > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Replica {{ $labels.member }} has stopped, or does not run."
          page: Runbook.md#a-replica-is-down

      - alert: HoldfastLogNotTrimmed
        expr: max by (job) (holdfast_replica_trim_failing) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The log cannot be trimmed, so etcd fills up."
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
          summary: "Replica {{ $labels.member }} has little more disk space than its reserve, so appends are refused now or soon."
          page: Runbook.md#the-disk-is-full

      - alert: HoldfastCertificateExpires
        expr: min by (job, instance, path) (holdfast_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The certificate {{ $labels.path }} of {{ $labels.instance }} expires within two weeks."
          page: Runbook.md#certificates-and-tokens
