# The alerts whose incidents record.py cannot cause. These figures are made up.
rule_files: [../../Packaging/alerts.yml]
evaluation_interval: 1m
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
