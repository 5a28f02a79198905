# The alerts whose incidents record.py cannot cause. These figures are made up.
rule_files: [../../Packaging/alerts.yml]
evaluation_interval: 15s
tests:
  - name: no replica leads, and then the new leader cannot trim the log
    interval: 1m
    input_series:
      - {series: 'holdfast_leader{job="holdfast",instance="r1",member="r1"}', values: '1 0x2 0x9'}
      - {series: 'holdfast_leader{job="holdfast",instance="r1",member="r2"}', values: '0 0x2 1x9'}
      - {series: 'holdfast_replica_trim_failing{job="holdfast",instance="r2"}', values: '0x4 1x8'}
    promql_expr_test:
      - expr: max by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{"labels": "{alertname=\"HoldfastNoLeader\"}", "value": 1}]
      - expr: max by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples: [{"labels": "{alertname=\"HoldfastLogNotTrimmed\"}", "value": 1}]
  - name: a total limit fills, a file is broken, a store is removed, and then a deployment is missing
    interval: 1m
    input_series:
      - {series: 'holdfast_total_limit_ratio{job="holdfast",instance="r1"}', values: '1x2 0.7x15'}
      - {series: 'holdfast_problems{job="holdfast",instance="r1",kind="configuration"}', values: '0x2 1x2 0x12'}
      - {series: 'holdfast_problems{job="holdfast",instance="r1",kind="storeUnusable"}', values: '0x5 1x2 0x9'}
      - {series: 'holdfast_problems{job="holdfast",instance="r1",kind="noDeployment"}', values: '0x8 1x9'}
    promql_expr_test:
      - expr: max by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: [{"labels": "{alertname=\"HoldfastTotalNearlyFull\"}", "value": 1}]
      - expr: max by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{"labels": "{alertname=\"HoldfastFileInvalid\"}", "value": 1}]
      - expr: max by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples: [{"labels": "{alertname=\"HoldfastAppendsRejected\"}", "value": 1}]
      - expr: max by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: [{"labels": "{alertname=\"HoldfastNeedsOperator\"}", "value": 1}]
  - name: a replica reaches its reserve, its disk fills up, and then its certificate has two weeks left
    interval: 1m
    input_series:
      - {series: 'holdfast_replica_disk_reserve_ratio{job="holdfast",instance="r1",member="r1"}', values: '0.7x2 0.9x2 0.1x9'}
      - {series: 'holdfast_disk_size_bytes{job="holdfast",instance="r1"}', values: '100x15'}
      - {series: 'holdfast_disk_free_bytes{job="holdfast",instance="r1"}', values: '11x5 5x2 50x6'}
      - {series: 'holdfast_certificate_expiry_timestamp_seconds{job="holdfast",instance="r1",path="r.pem"}', values: '1210200x15'}
    promql_expr_test:
      - expr: max by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - expr: max by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{"labels": "{alertname=\"HoldfastReplicaReserveReached\"}", "value": 1}]
      - expr: max by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples: [{"labels": "{alertname=\"HoldfastDiskAlmostFull\"}", "value": 1}]
      - expr: max by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 13m
        exp_samples: [{"labels": "{alertname=\"HoldfastCertificateExpires\"}", "value": 1}]
  - name: the primary runs a slow write, and later waits for a lock until that is released
    interval: 1m
    input_series:
      - {series: 'holdfast_primary_blocked_seconds{job="holdfast",instance="r1",region="us"}', values: '0 20 15 75 0'}
      - {series: 'holdfast_primary_blocked_seconds{job="holdfast",instance="r1",region="eu"}', values: '0x4'}
    alert_rule_test:
      - {alertname: HoldfastPrimaryBlocked, eval_time: 2m, exp_alerts: []}
      - alertname: HoldfastPrimaryBlocked
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: holdfast, region: us}
            exp_annotations:
              summary: "The acting primary us has been unable to confirm writes for 1m 15s."
              page: Runbook.md#the-primary-is-blocked
      - {alertname: HoldfastPrimaryBlocked, eval_time: 4m, exp_alerts: []}
    promql_expr_test:
      - expr: max by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{"labels": "{alertname=\"HoldfastPrimaryBlocked\"}", "value": 1}]
  - name: the rows of one region differ
    interval: 1m
    input_series:
      - {series: 'holdfast_rows_differ{job="holdfast",instance="r1",region="us"}', values: '0x5'}
      - {series: 'holdfast_rows_differ{job="holdfast",instance="r1",region="eu",table="seats",range="id > 7"}', values: '_x2 1x3'}
    alert_rule_test:
      - {alertname: HoldfastRowsDiffer, eval_time: 1m, exp_alerts: []}
      - alertname: HoldfastRowsDiffer
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: holdfast, region: eu, table: seats, range: "id > 7"}
            exp_annotations:
              summary: "The rows of region eu differ from those of other regions in table seats (id > 7)."
              page: Runbook.md#the-databases-differ
    promql_expr_test:
      - expr: max by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{"labels": "{alertname=\"HoldfastRowsDiffer\"}", "value": 1}]
  - name: a disk hangs, a clock falls behind, a member of etcd is lost, and then another one fills up
    interval: 1m
    input_series:
      - {series: 'holdfast_problems{job="holdfast",instance="r1",kind="diskStalled"}', values: '1x2 0x17'}
      - {series: 'holdfast_replica_clock_error_seconds{job="holdfast",instance="r1",member="r2"}', values: '0.9x2 -60x3 -0.9x13'}
      - {series: 'holdfast_problems{job="holdfast",instance="r1",kind="etcdMember"}', values: '0x6 1x6 0x6'}
      - {series: 'holdfast_etcd_quota_ratio{job="holdfast",instance="r1",endpoint="e1:2379"}', values: '0.6x14 0.75x5'}
    promql_expr_test:
      - expr: max by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: [{"labels": "{alertname=\"HoldfastDiskStalled\"}", "value": 1}]
      - expr: max by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{"labels": "{alertname=\"HoldfastClockWrong\"}", "value": 1}]
      - expr: max by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 13m
        exp_samples: [{"labels": "{alertname=\"HoldfastEtcdMemberDown\"}", "value": 1}]
      - expr: max by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 18m
        exp_samples: [{"labels": "{alertname=\"HoldfastEtcdNearlyFull\"}", "value": 1}]
  - name: the only pod is replaced within a minute, and later has no successor, while another deployment runs
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast-pods",instance="10.1.0.7:7002"}', values: '1x2 stale'}
      - {series: 'up{job="holdfast-pods",instance="10.1.0.8:7002"}', values: '_x4 1x3 stale'}
      - {series: 'up{job="holdfast-other",instance="10.1.0.9:7002"}', values: '1x60'}
    promql_expr_test:
      - expr: max_over_time(ALERTS{alertstate="firing"}[8m])
        eval_time: 8m
        exp_samples: []
      - expr: max by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples: [{"labels": "{alertname=\"HoldfastGone\", job=\"holdfast-pods\"}", "value": 1}]
  - name: one member stops until it is restarted, and another reports a stop only while it shuts down
    interval: 1m
    input_series:
      - {series: 'holdfast_replica_stopped{job="holdfast",instance="n1",shard="6"}', values: '0x8'}
      - {series: 'holdfast_replica_stopped{job="holdfast",instance="n1",shard="7"}', values: '0x1 1x3 0x2'}
      - {series: 'holdfast_replica_stopped{job="holdfast",instance="n2",shard="7"}', values: '0x2 1 0x4'}
    alert_rule_test:
      - alertname: HoldfastReplicaStopped
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: holdfast, instance: n1, shard: "7"}
            exp_annotations:
              summary: "Replica n1 has stopped after an error. It queues and delivers nothing until it is restarted."
              page: Runbook.md#a-member-has-stopped
      - {alertname: HoldfastReplicaStopped, eval_time: 6m, exp_alerts: []}
    promql_expr_test:
      - expr: max by (alertname, instance) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 8m
        exp_samples: [{"labels": "{alertname=\"HoldfastReplicaStopped\", instance=\"n1\"}", "value": 1}]
  - name: a plug ignores a restore, until the cluster is rolled back
    interval: 1m
    input_series:
      - {series: 'holdfast_restore_ignored{job="holdfast",instance="n1"}', values: '0x1 1x2 0x2'}
    alert_rule_test:
      - {alertname: HoldfastRestoreIgnored, eval_time: 1m, exp_alerts: []}
      - alertname: HoldfastRestoreIgnored
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: holdfast, instance: n1}
            exp_annotations:
              summary: "The application on n1 has restored an older snapshot without a rollback. The regions may have different data."
              page: Runbook.md#a-restore-was-ignored
      - {alertname: HoldfastRestoreIgnored, eval_time: 6m, exp_alerts: []}
    promql_expr_test:
      - expr: max by (alertname, instance) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 6m
        exp_samples: [{"labels": "{alertname=\"HoldfastRestoreIgnored\", instance=\"n1\"}", "value": 1}]
  - name: all members record the same unqueued writes, which cause one alert until an operator clears the record
    interval: 1m
    input_series:
      - {series: 'holdfast_unqueued_writes{job="holdfast",instance="n1"}', values: '0 2x3 0x1'}
      - {series: 'holdfast_unqueued_writes{job="holdfast",instance="n2"}', values: '0 2x3 0x1'}
      - {series: 'holdfast_unqueued_writes{job="holdfast-other",instance="n3"}', values: '0x6'}
    alert_rule_test:
      - alertname: HoldfastWritesNotQueued
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: holdfast}
            exp_annotations:
              summary: "holdfast could not queue 2 of its committed writes, which will not be delivered."
              page: Runbook.md#committed-writes-were-not-queued
      - {alertname: HoldfastWritesNotQueued, eval_time: 5m, exp_alerts: []}
    promql_expr_test:
      - expr: max by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{"labels": "{alertname=\"HoldfastWritesNotQueued\"}", "value": 1}]
  - name: the only member that has reported the old primary dies with it, shortly after the first scrape
    interval: 15s
    input_series:
      - {series: 'holdfast_epoch{job="holdfast",instance="c1"}', values: '1x1 stale'}
      - {series: 'holdfast_acting_primary{job="holdfast",instance="c1",region="us"}', values: '1x1 stale'}
      - {series: 'holdfast_acting_primary{job="holdfast",instance="c1",region="eu"}', values: '0x1 stale'}
      - {series: 'holdfast_epoch{job="holdfast",instance="c2"}', values: '_x4 2x80'}
      - {series: 'holdfast_acting_primary{job="holdfast",instance="c2",region="us"}', values: '_x4 0x80'}
      - {series: 'holdfast_acting_primary{job="holdfast",instance="c2",region="eu"}', values: '_x4 1x80'}
    alert_rule_test:
      - {alertname: HoldfastPrimaryChanged, eval_time: 45s, exp_alerts: []}
      - alertname: HoldfastPrimaryChanged
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: holdfast, region: eu}
            exp_annotations:
              summary: "Region eu has become the primary of holdfast within the last 15 minutes."
              page: Runbook.md#the-primary-has-changed
      - alertname: HoldfastPrimaryChanged
        eval_time: 14m
        exp_alerts:
          - exp_labels: {severity: warning, job: holdfast, region: eu}
            exp_annotations:
              summary: "Region eu has become the primary of holdfast within the last 15 minutes."
              page: Runbook.md#the-primary-has-changed
      - {alertname: HoldfastPrimaryChanged, eval_time: 16m, exp_alerts: []}
    promql_expr_test:
      - expr: max by (alertname, job) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 20m
        exp_samples:
          - {"labels": "{alertname=\"HoldfastPrimaryChanged\", job=\"holdfast\"}", "value": 1}
  - name: the primary moves and moves back, while a member that is cut off keeps naming the first one
    interval: 1m
    input_series:
      - {series: 'holdfast_epoch{job="holdfast",instance="c1"}', values: '1x1 2x1 3x2'}
      - {series: 'holdfast_acting_primary{job="holdfast",instance="c1",region="us"}', values: '1x1 0x1 1x2'}
      - {series: 'holdfast_acting_primary{job="holdfast",instance="c1",region="eu"}', values: '0x1 1x1 0x2'}
      - {series: 'holdfast_epoch{job="holdfast",instance="c2"}', values: '1x6'}
      - {series: 'holdfast_acting_primary{job="holdfast",instance="c2",region="us"}', values: '1x6'}
      - {series: 'holdfast_acting_primary{job="holdfast",instance="c2",region="eu"}', values: '0x6'}
    alert_rule_test:
      - alertname: HoldfastPrimaryChanged
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: holdfast, region: eu}
            exp_annotations:
              summary: "Region eu has become the primary of holdfast within the last 15 minutes."
              page: Runbook.md#the-primary-has-changed
      - alertname: HoldfastPrimaryChanged
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: holdfast, region: us}
            exp_annotations:
              summary: "Region us has become the primary of holdfast within the last 15 minutes."
              page: Runbook.md#the-primary-has-changed
  - name: all members restart, and the first one to return still has the primary of an earlier epoch
    interval: 1m
    input_series:
      - {series: 'holdfast_epoch{job="holdfast",instance="c1"}', values: '2x4 stale _x4 2x4'}
      - {series: 'holdfast_acting_primary{job="holdfast",instance="c1",region="us"}', values: '0x4 stale _x4 0x4'}
      - {series: 'holdfast_acting_primary{job="holdfast",instance="c1",region="eu"}', values: '1x4 stale _x4 1x4'}
      - {series: 'holdfast_epoch{job="holdfast",instance="c2"}', values: '_x7 1x4 2x2'}
      - {series: 'holdfast_acting_primary{job="holdfast",instance="c2",region="us"}', values: '_x7 1x4 0x2'}
      - {series: 'holdfast_acting_primary{job="holdfast",instance="c2",region="eu"}', values: '_x7 0x4 1x2'}
    promql_expr_test:
      - expr: max by (alertname, job) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 14m
        exp_samples: []
  - name: a deployment is created, and the outbox of an older host is rolled back
    interval: 1m
    input_series:
      - {series: 'holdfast_epoch{job="holdfast",instance="c1"}', values: '0x1 1x4'}
      - {series: 'holdfast_acting_primary{job="holdfast",instance="c1",region="us"}', values: '_x2 1x4'}
      - {series: 'holdfast_acting_primary{job="holdfast",instance="c1",region="eu"}', values: '_x2 0x4'}
      - {series: 'holdfast_epoch{job="holdfast-us",instance="us1"}', values: '1x2 9x3'}
      - {series: 'holdfast_acting_primary{job="holdfast-us",instance="us1",region="us"}', values: '1x6'}
      - {series: 'holdfast_acting_primary{job="holdfast-us",instance="us1",region="controller"}', values: '0x6'}
    promql_expr_test:
      - expr: max by (alertname, job) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 6m
        exp_samples: []
  - name: the lack of a successor matters only with automatic failover or leases
    interval: 1m
    input_series:
      - {series: 'holdfast_successors{job="holdfast-auto",instance="n"}', values: '1 0x3'}
      - {series: 'holdfast_automatic_failover{job="holdfast-auto",instance="n"}', values: '1x4'}
      - {series: 'holdfast_successors{job="holdfast-leases",instance="n"}', values: '1 0x3'}
      - {series: 'holdfast_automatic_failover{job="holdfast-leases",instance="n"}', values: '0x4'}
      - {series: 'holdfast_successors{job="holdfast-manual",instance="n"}', values: '1 0x3'}
      - {series: 'holdfast_automatic_failover{job="holdfast-manual",instance="n"}', values: '0x4'}
      - {series: 'holdfast_lease_granted{job="holdfast-leases",instance="n"}', values: '1x4'}
    promql_expr_test:
      - expr: max by (alertname, job) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 4m
        exp_samples:
          - {"labels": "{alertname=\"HoldfastNoSuccessor\", job=\"holdfast-auto\"}", "value": 1}
          - {"labels": "{alertname=\"HoldfastNoSuccessor\", job=\"holdfast-leases\"}", "value": 1}
  - name: the only secondary restarts, and later the leader has no successor although a follower counts one
    interval: 15s
    input_series:
      - {series: 'holdfast_automatic_failover{job="holdfast",instance="c1"}', values: '1x24'}
      - {series: 'holdfast_replica_leading{job="holdfast",instance="c1"}', values: '1x24'}
      - {series: 'holdfast_replica_leading{job="holdfast",instance="c2"}', values: '0x24'}
      - {series: 'holdfast_successors{job="holdfast",instance="c1"}', values: '1 0x2 1x7 0x12'}
      - {series: 'holdfast_successors{job="holdfast",instance="c2"}', values: '1x24'}
    alert_rule_test:
      - alertname: HoldfastNoSuccessor
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: warning, job: holdfast}
            exp_annotations:
              summary: "No region of holdfast could take over from the primary."
              page: Runbook.md#no-region-can-take-over
    promql_expr_test:
      - expr: max by (alertname, job) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 3m
        exp_samples: []
  - name: a failover interrupts the leases for 45 seconds, and later they end until an operator acts
    interval: 15s
    input_series:
      - {series: 'holdfast_epoch{job="holdfast",instance="c1"}', values: '1x30'}
      - {series: 'holdfast_lease_granted{job="holdfast",instance="c1"}', values: '1x3 0x26'}
      - {series: 'holdfast_lease_granted{job="holdfast",instance="c2"}', values: '0x6 1x8 0x7 1x6'}
    alert_rule_test:
      - alertname: HoldfastNoRegionCanWrite
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: holdfast}
            exp_annotations:
              summary: "No region can write, because holdfast has granted no usable lease for a minute."
              page: Runbook.md#no-region-can-write
      - {alertname: HoldfastNoRegionCanWrite, eval_time: 6m, exp_alerts: []}
    promql_expr_test:
      - expr: max by (alertname, job) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 4m45s
        exp_samples: []
      - expr: max by (alertname, job) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 7m
        exp_samples:
          - {"labels": "{alertname=\"HoldfastNoRegionCanWrite\", job=\"holdfast\"}", "value": 1}
  - name: a controller with leases dies, while another one turns its leases off
    interval: 1m
    input_series:
      - {series: 'holdfast_epoch{job="holdfast",instance="n"}', values: '1x1 stale'}
      - {series: 'holdfast_lease_granted{job="holdfast",instance="n"}', values: '1x1 stale'}
      - {series: 'holdfast_epoch{job="holdfast-other",instance="n"}', values: '1x30'}
      - {series: 'holdfast_lease_granted{job="holdfast-other",instance="n"}', values: '1x1 stale'}
    alert_rule_test:
      - alertname: HoldfastNoRegionCanWrite
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: holdfast}
            exp_annotations:
              summary: "No region can write, because holdfast has granted no usable lease for a minute."
              page: Runbook.md#no-region-can-write
      - alertname: HoldfastNoRegionCanWrite
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, job: holdfast}
            exp_annotations:
              summary: "No region can write, because holdfast has granted no usable lease for a minute."
              page: Runbook.md#no-region-can-write
  - name: an outbox, which reports no acting primary, cannot deliver to the controller
    interval: 1m
    input_series:
      - {series: 'holdfast_epoch{job="holdfast-us",instance="us1"}', values: '1x7'}
      - {series: 'holdfast_lease_held{job="holdfast-us",instance="us1"}', values: '0x7'}
      - series: 'holdfast_region_state{job="holdfast-us",instance="us1",region="controller",state="suspect"}'
        values: '1x7'
      - series: 'holdfast_queue_oldest_seconds{job="holdfast-us",instance="us1",region="controller"}'
        values: '0+60x7'
    promql_expr_test:
      - expr: max by (alertname, job) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 7m
        exp_samples:
          - {"labels": "{alertname=\"HoldfastQueueOld\", job=\"holdfast-us\"}", "value": 1}
          - {"labels": "{alertname=\"HoldfastRegionSilent\", job=\"holdfast-us\"}", "value": 1}
  - name: the targets have their own label `region`, while the primary changes and each region has its own problems
    interval: 1m
    input_series:
      - series: 'holdfast_epoch{job="holdfast",instance="c1",region="dc1"}'
        values: '1x1 2x8'
      - series: 'holdfast_acting_primary{job="holdfast",instance="c1",region="dc1",exported_region="us"}'
        values: '1x1 0x8'
      - series: 'holdfast_acting_primary{job="holdfast",instance="c1",region="dc1",exported_region="eu"}'
        values: '0x1 1x8'
      - series: 'holdfast_region_state{job="holdfast",instance="c1",region="dc1",exported_region="us",state="failed"}'
        values: '0x1 1x8'
      - series: 'holdfast_region_state{job="holdfast",instance="c1",region="dc1",exported_region="eu",state="suspect"}'
        values: '0x7 1x2'
      - series: 'holdfast_primary_blocked_seconds{job="holdfast",instance="c1",region="dc1",exported_region="eu"}'
        values: '60x10'
      - series: 'holdfast_queue_oldest_seconds{job="holdfast",instance="c1",region="dc1",exported_region="us"}'
        values: '300x10'
      - series: 'holdfast_queue_limit_ratio{job="holdfast",instance="c1",region="dc1",exported_region="us"}'
        values: '0.9x10'
      - series: 'holdfast_dead_letters{job="holdfast",instance="c1",region="dc1",exported_region="ap"}'
        values: '1x10'
      - series: 'holdfast_needs_resync{job="holdfast",instance="c1",region="dc1",exported_region="ap"}'
        values: '1x10'
      - series: 'holdfast_rows_differ{job="holdfast",instance="c1",region="dc1",exported_region="ap"}'
        values: '1x10'
      - series: 'holdfast_paused{job="holdfast",instance="c1",region="dc1",exported_region="ap"}'
        values: '1x10'
      - series: 'holdfast_awaits_readmission{job="holdfast",instance="c1",region="dc1",exported_region="us"}'
        values: '1x10'
      - series: 'holdfast_replay_refused_position{job="holdfast",instance="c1",region="dc1",exported_region="ap"}'
        values: '7x10'
    promql_expr_test:
      - expr: max by (alertname, region) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 7m
        exp_samples:
          - {"labels": "{alertname=\"HoldfastPrimaryChanged\", region=\"eu\"}", "value": 1}
          - {"labels": "{alertname=\"HoldfastPrimaryBlocked\", region=\"eu\"}", "value": 1}
          - {"labels": "{alertname=\"HoldfastRegionSilent\", region=\"us\"}", "value": 1}
          - {"labels": "{alertname=\"HoldfastQueueOld\", region=\"us\"}", "value": 1}
          - {"labels": "{alertname=\"HoldfastQueueNearlyFull\", region=\"us\"}", "value": 1}
          - {"labels": "{alertname=\"HoldfastAwaitsReadmission\", region=\"us\"}", "value": 1}
          - {"labels": "{alertname=\"HoldfastDeadLetters\", region=\"ap\"}", "value": 1}
          - {"labels": "{alertname=\"HoldfastNeedsResync\", region=\"ap\"}", "value": 1}
          - {"labels": "{alertname=\"HoldfastRowsDiffer\", region=\"ap\"}", "value": 1}
          - {"labels": "{alertname=\"HoldfastReplayPaused\", region=\"ap\"}", "value": 1}
          - {"labels": "{alertname=\"HoldfastWriteRefused\", region=\"ap\"}", "value": 1}
      - expr: max by (alertname, region) (ALERTS{alertname="HoldfastPrimarySilent", alertstate="firing"})
        eval_time: 9m
        exp_samples:
          - {"labels": "{alertname=\"HoldfastPrimarySilent\", region=\"eu\"}", "value": 1}
  - name: a ServiceMonitor gives the target the label `endpoint`, and a member of etcd fills up
    interval: 1m
    input_series:
      - series: 'holdfast_etcd_quota_ratio{job="holdfast",instance="r1",endpoint="http",exported_endpoint="e1:2379"}'
        values: '0.8x3'
    promql_expr_test:
      - expr: max by (alertname, endpoint) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {"labels": "{alertname=\"HoldfastEtcdNearlyFull\", endpoint=\"e1:2379\"}", "value": 1}
  - name: controllers with and without leases start again with empty stores, beside a new one and one empty replica
    interval: 1m
    input_series:
      - {series: 'holdfast_epoch{job="holdfast-leases",instance="n"}', values: '3x1 0x8'}
      - {series: 'holdfast_lease_granted{job="holdfast-leases",instance="n"}', values: '1x1 stale'}
      - {series: 'holdfast_problems{job="holdfast-leases",instance="n",kind="noDeployment"}', values: '0x1 1x8'}
      - {series: 'holdfast_epoch{job="holdfast-plain",instance="n"}', values: '1x1 0x8'}
      - {series: 'holdfast_problems{job="holdfast-plain",instance="n",kind="noDeployment"}', values: '0x1 1x8'}
      - {series: 'holdfast_epoch{job="holdfast-new",instance="n"}', values: '0x10'}
      - {series: 'holdfast_problems{job="holdfast-new",instance="n",kind="noDeployment"}', values: '1x10'}
      - {series: 'holdfast_epoch{job="holdfast-replicas",instance="r1"}', values: '1x1 0x8'}
      - {series: 'holdfast_problems{job="holdfast-replicas",instance="r1",kind="noDeployment"}', values: '0x1 1x8'}
      - {series: 'holdfast_epoch{job="holdfast-replicas",instance="r2"}', values: '1x10'}
      - {series: 'holdfast_lease_granted{job="holdfast-replicas",instance="r2"}', values: '1x10'}
    promql_expr_test:
      - expr: max by (alertname, job) (max_over_time(ALERTS{alertstate="firing", severity="critical"}[1h]))
        eval_time: 10m
        exp_samples:
          - {"labels": "{alertname=\"HoldfastNoRegionCanWrite\", job=\"holdfast-leases\"}", "value": 1}
          - {"labels": "{alertname=\"HoldfastAppendsRejected\", job=\"holdfast-leases\"}", "value": 1}
          - {"labels": "{alertname=\"HoldfastAppendsRejected\", job=\"holdfast-plain\"}", "value": 1}
