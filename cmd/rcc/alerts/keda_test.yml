# Tests the KEDA queries of keda.md. Run with: promtool test rules keda_test.yml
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
              clamp_max(rcc_group_readable_lag_records{group="billing"}, 1) and on (topic, partition) (
                max by (topic, partition) (rcc_group_described_lag_records{group="billing",partition!=""})
                  == last_over_time(max by (topic, partition) (rcc_group_described_lag_records{group="billing"})[10m:30s] offset 3m)
                unless max by (topic, partition) (rcc_group_committed_offset{group="billing"})
                  != last_over_time(max by (topic, partition) (rcc_group_committed_offset{group="billing"})[10m:30s] offset 3m)
                unless on () max(max_over_time(rcc_group_members{group="billing"}[3m])) == 0
              )
              or clamp_min((rcc_group_readable_lag_records{group="billing"} > 0) - rcc_group_described_lag_records, 1)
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
      - expr: &short |
          last_over_time(max(
            sum by (job, instance) (rcc_group_readable_lag_records{group="billing"})
            and on (job, instance) rcc_group_unknown_rows{group="billing"} == 0
          )[2m:10s])
        eval_time: 0m
        exp_samples: [{labels: "{}", value: 30}]
      - {expr: *short, eval_time: 1m, exp_samples: [{labels: "{}", value: 40}]}
      - {expr: *short, eval_time: 3m, exp_samples: [{labels: "{}", value: 40}]}
      - {expr: *short, eval_time: 4m, exp_samples: []}
      - {expr: *short, eval_time: 6m, exp_samples: [{labels: "{}", value: 0}]}
  - name: an exporter that has not started, or is gone, gives no value instead of 0
    interval: 1m
    input_series:
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",partition="0"}', values: _ 10 stale}
      - {series: 'rcc_group_unknown_rows{instance="a",group="billing"}', values: _ 0 stale}
    promql_expr_test:
      - {expr: *short, eval_time: 0m, exp_samples: []}
      - {expr: *short, eval_time: 3m, exp_samples: [{labels: "{}", value: 10}]}
      - {expr: *short, eval_time: 4m, exp_samples: []}
  - name: lag behind an unfinished key adds no member, but keeps one
    interval: 1m
    input_series:
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",partition="0"}', values: 20002x3 25003+1x3 25002x3}
      - {series: 'rcc_group_described_lag_records{instance="a",group="billing",partition="0"}', values: 20002x3 20003+1x3 stale}
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",partition="1"}', values: 0x3 30x7}
      - {series: 'rcc_group_described_lag_records{instance="a",group="billing",partition="1"}', values: 0x3 stale}
      - {series: 'rcc_group_unknown_rows{instance="a",group="billing"}', values: 0x11}
      - {series: 'rcc_group_described_lag_records{instance="a",group="other",partition="1"}', values: 30x11}
    promql_expr_test:
      - {expr: *query, eval_time: 3m, exp_samples: [{labels: "{}", value: 1}]}
      - {expr: *query, eval_time: 7m, exp_samples: [{labels: "{}", value: 5030}]}
      - {expr: *short, eval_time: 3m, exp_samples: [{labels: "{}", value: 20002}]} # why IsolateKeys needs the long query
      - {expr: *query, eval_time: 11m, exp_samples: [{labels: "{}", value: 25032}]}
  - name: a paused partition counts as 1 after 3 minutes, and in full as soon as its key is mended
    interval: 1m
    input_series:
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 200002x9 60000}
      - {series: 'rcc_group_described_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 131160x9 40}
      - {series: 'rcc_group_committed_offset{instance="a",group="billing",topic="orders",partition="0"}', values: 0x9 140002}
      - {series: 'rcc_group_unknown_rows{instance="a",group="billing"}', values: 0x20}
      - {series: 'rcc_group_members{instance="a",group="billing"}', values: 1x20}
    promql_expr_test:
      - {expr: *query, eval_time: 0m, exp_samples: [{labels: "{}", value: 68842}]}
      - {expr: *query, eval_time: 2m, exp_samples: [{labels: "{}", value: 68842}]}
      - {expr: *query, eval_time: 3m, exp_samples: [{labels: "{}", value: 1}]}
      - {expr: *query, eval_time: 9m, exp_samples: [{labels: "{}", value: 1}]}
      - {expr: *query, eval_time: 10m, exp_samples: [{labels: "{}", value: 59960}]}
  - name: aborted records after the described part add no member
    interval: 1m
    input_series:
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 2x20}
      - {series: 'rcc_group_described_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 2x20}
      - {series: 'rcc_group_committed_offset{instance="a",group="billing",topic="orders",partition="0"}', values: 0x20}
      - {series: 'rcc_group_unknown_rows{instance="a",group="billing"}', values: 0x20}
      - {series: 'rcc_group_members{instance="a",group="billing"}', values: 1x20}
    promql_expr_test:
      - {expr: *query, eval_time: 0m, exp_samples: [{labels: "{}", value: 1}]}
      - {expr: *query, eval_time: 10m, exp_samples: [{labels: "{}", value: 1}]}
  - name: a failing key that keeps getting records adds no member
    interval: 1m
    input_series:
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 2+1000x20}
      - {series: 'rcc_group_described_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 2x20}
      - {series: 'rcc_group_committed_offset{instance="a",group="billing",topic="orders",partition="0"}', values: 0x20}
      - {series: 'rcc_group_unknown_rows{instance="a",group="billing"}', values: 0x20}
      - {series: 'rcc_group_members{instance="a",group="billing"}', values: 1x20}
    promql_expr_test:
      - {expr: *query, eval_time: 3m, exp_samples: [{labels: "{}", value: 1}]}
      - {expr: *query, eval_time: 20m, exp_samples: [{labels: "{}", value: 1}]}
  - name: a slow group needs members, even if its commit stands still
    interval: 1m
    input_series:
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 50000+1000x20}
      - {series: 'rcc_group_committed_offset{instance="a",group="billing",topic="orders",partition="0"}', values: 0+100x9 900x10}
      - {series: 'rcc_group_unknown_rows{instance="a",group="billing"}', values: 0x20}
      - {series: 'rcc_group_members{instance="a",group="billing"}', values: 1x20}
    promql_expr_test:
      - {expr: *query, eval_time: 9m, exp_samples: [{labels: "{}", value: 59000}]}
      - {expr: *query, eval_time: 20m, exp_samples: [{labels: "{}", value: 70000}]}
  - name: a slow group with a failing key needs members
    interval: 1m
    input_series:
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 50000+1000x20}
      - {series: 'rcc_group_described_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 100+100x20}
      - {series: 'rcc_group_committed_offset{instance="a",group="billing",topic="orders",partition="0"}', values: 0x20}
      - {series: 'rcc_group_unknown_rows{instance="a",group="billing"}', values: 0x20}
      - {series: 'rcc_group_members{instance="a",group="billing"}', values: 1x20}
    promql_expr_test:
      - {expr: *query, eval_time: 0m, exp_samples: [{labels: "{}", value: 49900}]}
      - {expr: *query, eval_time: 10m, exp_samples: [{labels: "{}", value: 58900}]}
  - name: a slow group needs members if its described lag is constant, or comes and goes
    interval: 1m
    input_series:
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 50000x20}
      - {series: 'rcc_group_described_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 16x9 stale _ 16 stale _ 16}
      - {series: 'rcc_group_committed_offset{instance="a",group="billing",topic="orders",partition="0"}', values: 0+100x20}
      - {series: 'rcc_group_unknown_rows{instance="a",group="billing"}', values: 0x20}
      - {series: 'rcc_group_members{instance="a",group="billing"}', values: 1x20}
    promql_expr_test:
      - {expr: *query, eval_time: 0m, exp_samples: [{labels: "{}", value: 49984}]}
      - {expr: *query, eval_time: 9m, exp_samples: [{labels: "{}", value: 49984}]}
      - {expr: *query, eval_time: 11m, exp_samples: [{labels: "{}", value: 50000}]}
      - {expr: *query, eval_time: 12m, exp_samples: [{labels: "{}", value: 49984}]}
      - {expr: *query, eval_time: 15m, exp_samples: [{labels: "{}", value: 49984}]}
  - name: a description that has just appeared, or has gone, does not stand still
    interval: 1m
    input_series:
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 50000x20}
      - {series: 'rcc_group_described_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: _x10 16x4 stale}
      - {series: 'rcc_group_committed_offset{instance="a",group="billing",topic="orders",partition="0"}', values: 0x20}
      - {series: 'rcc_group_unknown_rows{instance="a",group="billing"}', values: 0x20}
      - {series: 'rcc_group_members{instance="a",group="billing"}', values: 1x20}
    promql_expr_test:
      - {expr: *query, eval_time: 10m, exp_samples: [{labels: "{}", value: 49984}]}
      - {expr: *query, eval_time: 12m, exp_samples: [{labels: "{}", value: 49984}]}
      - {expr: *query, eval_time: 13m, exp_samples: [{labels: "{}", value: 1}]}
      - {expr: *query, eval_time: 15m, exp_samples: [{labels: "{}", value: 50000}]}
  - name: a paused partition hides no other partition or topic, and other groups do not matter
    interval: 1m
    input_series:
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 200002x20}
      - {series: 'rcc_group_described_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 131160x20}
      - {series: 'rcc_group_committed_offset{instance="a",group="billing",topic="orders",partition="0"}', values: 0x20}
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",topic="orders",partition="1"}', values: 5016x20}
      - {series: 'rcc_group_described_lag_records{instance="a",group="billing",topic="orders",partition="1"}', values: 16x20}
      - {series: 'rcc_group_committed_offset{instance="a",group="billing",topic="orders",partition="1"}', values: 0+100x20}
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",topic="orders",partition="2"}', values: 0x20}
      - {series: 'rcc_group_described_lag_records{instance="a",group="billing",topic="orders",partition="2"}', values: 0x20}
      - {series: 'rcc_group_committed_offset{instance="a",group="billing",topic="orders",partition="2"}', values: 7x20}
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",topic="refunds",partition="0"}', values: 300x20}
      - {series: 'rcc_group_committed_offset{instance="a",group="billing",topic="refunds",partition="0"}', values: 0x20}
      - {series: 'rcc_group_readable_lag_records{instance="a",group="other",topic="orders",partition="0"}', values: 900000x20}
      - {series: 'rcc_group_described_lag_records{instance="a",group="other",topic="orders",partition="0"}', values: 200000+1x20}
      - {series: 'rcc_group_committed_offset{instance="a",group="other",topic="orders",partition="0"}', values: 0+1x20}
      - {series: 'rcc_group_unknown_rows{instance="a",group="billing"}', values: 0x20}
      - {series: 'rcc_group_members{instance="a",group="billing"}', values: 1x20}
    promql_expr_test:
      - {expr: *query, eval_time: 10m, exp_samples: [{labels: "{}", value: 5301}]}
  - name: a group without members has all its lag, but a restart of its member changes nothing
    interval: 1m
    input_series:
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 200002x20}
      - {series: 'rcc_group_described_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 131160x20}
      - {series: 'rcc_group_committed_offset{instance="a",group="billing",topic="orders",partition="0"}', values: 0x20}
      - {series: 'rcc_group_unknown_rows{instance="a",group="billing"}', values: 0x20}
      - {series: 'rcc_group_members{instance="a",group="billing"}', values: 1x4 0 1x3 0x10}
    promql_expr_test:
      - {expr: *query, eval_time: 5m, exp_samples: [{labels: "{}", value: 1}]}
      - {expr: *query, eval_time: 6m, exp_samples: [{labels: "{}", value: 1}]}
      - {expr: *query, eval_time: 14m, exp_samples: [{labels: "{}", value: 68842}]}
  - name: a second instance shares the history of the first
    interval: 1m
    input_series:
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 200002x20}
      - {series: 'rcc_group_described_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 131160x20}
      - {series: 'rcc_group_committed_offset{instance="a",group="billing",topic="orders",partition="0"}', values: 0x20}
      - {series: 'rcc_group_unknown_rows{instance="a",group="billing"}', values: 0x20}
      - {series: 'rcc_group_members{instance="a",group="billing"}', values: 1x20}
      - {series: 'rcc_group_readable_lag_records{instance="b",group="billing",topic="orders",partition="0"}', values: _x8 200002x12}
      - {series: 'rcc_group_described_lag_records{instance="b",group="billing",topic="orders",partition="0"}', values: _x8 131160x12}
      - {series: 'rcc_group_committed_offset{instance="b",group="billing",topic="orders",partition="0"}', values: _x8 0x12}
      - {series: 'rcc_group_unknown_rows{instance="b",group="billing"}', values: _x8 0x12}
      - {series: 'rcc_group_members{instance="b",group="billing"}', values: _x8 1x12}
    promql_expr_test:
      - {expr: *query, eval_time: 8m, exp_samples: [{labels: "{}", value: 1}]}
      - {expr: *query, eval_time: 12m, exp_samples: [{labels: "{}", value: 1}]}
  - name: an instance that is behind does not make a slow group stand still
    interval: 1m
    input_series:
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 50000x20}
      - {series: 'rcc_group_described_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 16x20}
      - {series: 'rcc_group_committed_offset{instance="a",group="billing",topic="orders",partition="0"}', values: 0x20}
      - {series: 'rcc_group_unknown_rows{instance="a",group="billing"}', values: 0x20}
      - {series: 'rcc_group_members{instance="a",group="billing"}', values: 1x20}
      - {series: 'rcc_group_readable_lag_records{instance="b",group="billing",topic="orders",partition="0"}', values: 50000x20}
      - {series: 'rcc_group_described_lag_records{instance="b",group="billing",topic="orders",partition="0"}', values: 16x20}
      - {series: 'rcc_group_committed_offset{instance="b",group="billing",topic="orders",partition="0"}', values: 0+100x20}
      - {series: 'rcc_group_unknown_rows{instance="b",group="billing"}', values: 0x20}
      - {series: 'rcc_group_members{instance="b",group="billing"}', values: 1x20}
    promql_expr_test:
      - {expr: *query, eval_time: 10m, exp_samples: [{labels: "{}", value: 49984}]}
  - name: after an outage, a new instance tells a paused partition from a slow one at once
    interval: 1m
    input_series:
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 200002x5 stale}
      - {series: 'rcc_group_described_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 131160x5 stale}
      - {series: 'rcc_group_committed_offset{instance="a",group="billing",topic="orders",partition="0"}', values: 0x5 stale}
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",topic="orders",partition="1"}', values: 5016x5 stale}
      - {series: 'rcc_group_described_lag_records{instance="a",group="billing",topic="orders",partition="1"}', values: 16x5 stale}
      - {series: 'rcc_group_committed_offset{instance="a",group="billing",topic="orders",partition="1"}', values: 0+100x5 stale}
      - {series: 'rcc_group_unknown_rows{instance="a",group="billing"}', values: 0x5 stale}
      - {series: 'rcc_group_members{instance="a",group="billing"}', values: 1x5 stale}
      - {series: 'rcc_group_readable_lag_records{instance="b",group="billing",topic="orders",partition="0"}', values: _x11 200002x9}
      - {series: 'rcc_group_described_lag_records{instance="b",group="billing",topic="orders",partition="0"}', values: _x11 131160x9}
      - {series: 'rcc_group_committed_offset{instance="b",group="billing",topic="orders",partition="0"}', values: _x11 0x9}
      - {series: 'rcc_group_readable_lag_records{instance="b",group="billing",topic="orders",partition="1"}', values: _x11 5016x9}
      - {series: 'rcc_group_described_lag_records{instance="b",group="billing",topic="orders",partition="1"}', values: _x11 16x9}
      - {series: 'rcc_group_committed_offset{instance="b",group="billing",topic="orders",partition="1"}', values: _x11 1100+100x9}
      - {series: 'rcc_group_unknown_rows{instance="b",group="billing"}', values: _x11 0x9}
      - {series: 'rcc_group_members{instance="b",group="billing"}', values: _x11 1x9}
    promql_expr_test:
      - {expr: *query, eval_time: 7m, exp_samples: [{labels: "{}", value: 5001}]}
      - {expr: *query, eval_time: 10m, exp_samples: []}
      - {expr: *query, eval_time: 11m, exp_samples: [{labels: "{}", value: 5001}]}
      - {expr: *query, eval_time: 13m, exp_samples: [{labels: "{}", value: 5001}]}
      - {expr: *query, eval_time: 15m, exp_samples: [{labels: "{}", value: 5001}]}
  - name: unknown lag is not 1, and does not start the 3 minutes again
    interval: 1m
    input_series:
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 200002x5 stale _x3 200002x9}
      - {series: 'rcc_group_described_lag_records{instance="a",group="billing",topic="orders",partition="0"}', values: 131160x5 stale _x3 131160x9}
      - {series: 'rcc_group_committed_offset{instance="a",group="billing",topic="orders",partition="0"}', values: 0x20}
      - {series: 'rcc_group_unknown_rows{instance="a",group="billing"}', values: 0x5 1x3 0x9}
      - {series: 'rcc_group_members{instance="a",group="billing"}', values: 1x20}
    promql_expr_test:
      - {expr: *query, eval_time: 7m, exp_samples: [{labels: "{}", value: 1}]}
      - {expr: *query, eval_time: 9m, exp_samples: []}
      - {expr: *query, eval_time: 10m, exp_samples: [{labels: "{}", value: 1}]}
      - {expr: *query, eval_time: 12m, exp_samples: [{labels: "{}", value: 1}]}
  - name: without partition labels, a paused partition does not hide its topic
    interval: 1m
    input_series:
      - {series: 'rcc_group_readable_lag_records{instance="a",group="billing",topic="orders"}', values: 205002x20}
      - {series: 'rcc_group_described_lag_records{instance="a",group="billing",topic="orders"}', values: 131160x20}
      - {series: 'rcc_group_unknown_rows{instance="a",group="billing"}', values: 0x20}
      - {series: 'rcc_group_members{instance="a",group="billing"}', values: 1x20}
    promql_expr_test:
      - {expr: *query, eval_time: 10m, exp_samples: [{labels: "{}", value: 73842}]}
