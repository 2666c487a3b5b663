# Tests the KEDA query of docs/exporter.md. Run with: promtool test rules keda_test.yml
evaluation_interval: 1m
tests:
  - name: instances do not add up, an incomplete sum never counts, and a short gap keeps the value
    interval: 1m
    input_series:
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",partition="0"}', values: 10 10 10 10 10 10 0}
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",partition="1"}', values: 20 stale _ _ _ _ 0}
      - {series: 'rcc_group_unknown_rows{instance="a",group="billing"}', values: 0 1 1 1 1 1 0}
      - {series: 'rcc_group_readable_lag_records{instance="b",group="billing",partition="0"}', values: 10 10 stale}
      - {series: 'rcc_group_readable_lag_records{instance="b",group="billing",partition="1"}', values: 20 30 stale}
      - {series: 'rcc_group_unknown_rows{instance="b",group="billing"}', values: 0 0 stale}
      - {series: 'rcc_group_readable_lag_records{instance="a",group="other",partition="0"}', values: 900+0x6}
      - {series: 'rcc_group_unknown_rows{instance="a",group="other"}', values: 0+0x6}
    promql_expr_test:
      - expr: &query |
          last_over_time(max(
            sum by (job, instance) (
              clamp_min((rcc_group_readable_lag_records{group="billing"} > 0) - rcc_group_described_lag_records, 1)
              or rcc_group_readable_lag_records{group="billing"}
            )
            and on (job, instance) rcc_group_unknown_rows{group="billing"} == 0
          )[2m:10s])
        eval_time: 0m
        exp_samples: [{labels: "{}", value: 30}]
      - {expr: *query, eval_time: 1m, exp_samples: [{labels: "{}", value: 40}]}
      - {expr: *query, eval_time: 3m, exp_samples: [{labels: "{}", value: 40}]}
      - {expr: *query, eval_time: 4m, exp_samples: []}
      - {expr: *query, eval_time: 6m, exp_samples: [{labels: "{}", value: 0}]}
  - name: lag behind an unfinished key adds no member, but keeps one
    interval: 1m
    input_series:
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",partition="0"}', values: 20002x3 25002x3 25002x3}
      - {series: 'rcc_group_described_lag_records{instance="a",group="billing",partition="0"}', values: 20002x7 stale}
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",partition="1"}', values: 0x3 30x7}
      - {series: 'rcc_group_described_lag_records{instance="a",group="billing",partition="1"}', values: 0x11}
      - {series: 'rcc_group_unknown_rows{instance="a",group="billing"}', values: 0x11}
      - {series: 'rcc_group_described_lag_records{instance="a",group="other",partition="1"}', values: 30x11}
    promql_expr_test:
      - {expr: *query, eval_time: 3m, exp_samples: [{labels: "{}", value: 1}]}
      - {expr: *query, eval_time: 7m, exp_samples: [{labels: "{}", value: 5030}]}
      - {expr: *query, eval_time: 11m, exp_samples: [{labels: "{}", value: 25032}]}
