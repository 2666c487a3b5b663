# Run with: promtool test rules alerts_test.yml
rule_files: [alerts.yml]
tests:
  - name: a long transaction fires until it ends, and short ones do not
    interval: 1m
    input_series:
      - {series: 'rcconsumer_partition_held_back_seconds{topic="orders",partition="0"}', values: 0+60x6 0}
      - {series: 'rcconsumer_partition_held_back_seconds{topic="busy",partition="0"}', values: 2+0x7}
    alert_rule_test:
      - {alertname: KafkaStableOffsetStuck, eval_time: 5m}
      - alertname: KafkaStableOffsetStuck
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, topic: orders, partition: "0"}
            exp_annotations:
              summary: An open transaction blocks orders. Run `rcc txn blocked` to find its producer.
              runbook: docs/runbook.md#kafkastableoffsetstuck
      - {alertname: KafkaStableOffsetStuck, eval_time: 7m}

  - name: a hold fires at once, and outlasts a rebalance
    interval: 1m
    input_series:
      - {series: 'rcconsumer_partition_missing_marker{topic="orders",partition="1"}', values: 0 1 stale 1 0 0 0}
    alert_rule_test:
      - {alertname: KafkaMarkerMissing, eval_time: 0m}
      - alertname: KafkaMarkerMissing
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, topic: orders, partition: "1"}
            exp_annotations:
              summary: A partition of orders is held at a missing transaction marker. Run `rcc count` to find the outcome.
              runbook: docs/runbook.md#kafkamarkermissing
      - {alertname: KafkaMarkerMissing, eval_time: 6m}

  - name: a found outcome is a warning, also before the first scrape
    interval: 1m
    input_series:
      - {series: 'rcconsumer_outcomes_found_total{topic="orders"}', values: 0+0x19 1+0x30}
      - {series: 'rcconsumer_outcomes_found_total{topic="early"}', values: 1+0x50}
      - {series: 'rcconsumer_start_timestamp_seconds', values: 0+0x50}
    alert_rule_test:
      - alertname: KafkaOutcomeFound
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, topic: early}
            exp_annotations:
              summary: A transaction of early has no marker. This consumer has found its outcome, but other clients may be wrong.
              runbook: docs/runbook.md#kafkaoutcomefound
      - alertname: KafkaOutcomeFound
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: warning, topic: orders}
            exp_annotations:
              summary: A transaction of orders has no marker. This consumer has found its outcome, but other clients may be wrong.
              runbook: docs/runbook.md#kafkaoutcomefound
      - {alertname: KafkaOutcomeFound, eval_time: 40m}

  - name: held-back offsets are summed by topic, with or without partition labels
    interval: 1m
    input_series:
      - {series: 'rcconsumer_partition_held_back_records{topic="orders",partition="0"}', values: 60000+0x5}
      - {series: 'rcconsumer_partition_held_back_records{topic="orders",partition="1"}', values: 60000+0x5}
      - {series: 'rcconsumer_partition_held_back_records{topic="wide"}', values: 200000+0x5}
      - {series: 'rcconsumer_partition_held_back_records{topic="small"}', values: 60000+0x5}
    alert_rule_test:
      - {alertname: KafkaHeldBackHigh, eval_time: 4m}
      - alertname: KafkaHeldBackHigh
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, topic: orders}
            exp_annotations:
              summary: Open transactions hold back 120k offsets of orders.
              runbook: docs/runbook.md#kafkaheldbackhigh
          - exp_labels: {severity: warning, topic: wide}
            exp_annotations:
              summary: Open transactions hold back 200k offsets of wide.
              runbook: docs/runbook.md#kafkaheldbackhigh

  - name: rising lag fires, and a backlog that drains does not
    interval: 1m
    input_series:
      - {series: 'rcconsumer_partition_readable_lag_records{topic="orders",partition="0"}', values: 0+2000x15}
      - {series: 'rcconsumer_partition_readable_lag_records{topic="draining",partition="0"}', values: 0 90000-100x14}
      - {series: 'rcconsumer_partition_readable_lag_records{topic="small",partition="0"}', values: 0+1x15}
    alert_rule_test:
      - {alertname: KafkaReadableLagRising, eval_time: 3m}
      - alertname: KafkaReadableLagRising
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, topic: orders}
            exp_annotations:
              summary: The consumer is falling behind on orders.
              runbook: docs/runbook.md#kafkareadablelagrising

  - name: a transaction without a marker fires
    interval: 1m
    input_series:
      - {series: 'rcconsumer_anomalies_total{rule="unmarked"}', values: 0+0x19 1+0x20}
    alert_rule_test:
      - alertname: KafkaTransactionAnomaly
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: critical, rule: unmarked}
            exp_annotations:
              summary: A broker's aborted transactions or markers are wrong (unmarked).
              runbook: docs/runbook.md#kafkatransactionanomaly

  - name: harmful anomalies fire, even before the first scrape
    interval: 1m
    input_series:
      - {series: 'rcconsumer_anomalies_total{rule="missing"}', values: 1+0x40}
      - {series: 'rcconsumer_anomalies_total{rule="contradicted"}', values: 1+0x40}
      - {series: 'rcconsumer_anomalies_total{rule="leaked"}', values: 0+0x19 1+0x20}
      - {series: 'rcconsumer_anomalies_total{rule="duplicate"}', values: 1+1x40}
    alert_rule_test:
      - alertname: KafkaTransactionAnomaly
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, rule: contradicted}
            exp_annotations:
              summary: A broker's aborted transactions or markers are wrong (contradicted).
              runbook: docs/runbook.md#kafkatransactionanomaly
      - alertname: KafkaAbortedTransactionOmitted
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, rule: missing}
            exp_annotations:
              summary: A broker has omitted an aborted transaction, so other clients of the same topic may get aborted records.
              runbook: docs/runbook.md#kafkaabortedtransactionomitted
      - {alertname: KafkaAbortedTransactionOmitted, eval_time: 20m}
      - alertname: KafkaTransactionAnomaly
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, rule: leaked}
            exp_annotations:
              summary: A broker's aborted transactions or markers are wrong (leaked).
              runbook: docs/runbook.md#kafkatransactionanomaly
      - {alertname: KafkaTransactionAnomaly, eval_time: 40m}

  - name: a lasting health problem fires, unless it is an open transaction
    interval: 1m
    input_series:
      - {series: 'rcconsumer_health_cause_age_seconds{cause="commit_failing"}', values: 0+60x6 stale}
      - {series: 'rcconsumer_health_cause_age_seconds{cause="blocked_by_transaction"}', values: 0+60x7}
    alert_rule_test:
      - {alertname: KafkaConsumerUnhealthy, eval_time: 5m}
      - alertname: KafkaConsumerUnhealthy
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, cause: commit_failing}
            exp_annotations:
              summary: The consumer reports commit_failing.
              runbook: docs/runbook.md#kafkaconsumerunhealthy
      - {alertname: KafkaConsumerUnhealthy, eval_time: 7m}

  - name: keys that a table cannot decode have an alert of their own
    interval: 1m
    input_series:
      - {series: 'rcconsumer_health_cause_age_seconds{cause="table_undecodable",table="prices"}', values: 0+60x6 stale}
      - {series: 'rcconsumer_health_cause_resources{cause="table_undecodable",table="prices"}', values: 3x6 stale}
    alert_rule_test:
      - {alertname: KafkaTableUndecodable, eval_time: 5m}
      - alertname: KafkaTableUndecodable
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, cause: table_undecodable, table: prices}
            exp_annotations:
              summary: The table of prices cannot decode 3 keys. The log has an example.
              runbook: docs/runbook.md#kafkatableundecodable
      - {alertname: KafkaConsumerUnhealthy, eval_time: 6m}
      - {alertname: KafkaTableUndecodable, eval_time: 7m}

  - name: a stuck handler fires until it ends, and a busy one does not
    interval: 1m
    input_series:
      - {series: 'rcconsumer_worker_oldest_record_age_seconds{topic="orders",partition="0"}', values: 0+60x6 stale}
      - {series: 'rcconsumer_worker_oldest_record_age_seconds{topic="busy",partition="0"}', values: 2+0x7}
    alert_rule_test:
      - {alertname: KafkaHandlerStuck, eval_time: 5m}
      - alertname: KafkaHandlerStuck
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, topic: orders, partition: "0"}
            exp_annotations:
              summary: A record of orders has been in its handler for 6m 0s. The log has its offset.
              runbook: docs/runbook.md#kafkahandlerstuck
      - {alertname: KafkaHandlerStuck, eval_time: 7m}

  - name: all four counter alerts outlast an exit just after the event
    interval: 1m
    input_series:
      - {series: 'rcconsumer_loss_events_total{cause="deleted"}', values: 0+0x19 1 stale}
      - {series: 'rcconsumer_worker_records_finished_total{result="dead_lettered"}', values: 0+0x19 1 stale}
      - {series: 'rcconsumer_anomalies_total{rule="leaked"}', values: 0+0x19 1 stale}
      - {series: 'rcconsumer_anomalies_total{rule="missing"}', values: 0+0x19 1 stale}
      - {series: 'rcconsumer_start_timestamp_seconds', values: 0+0x20 stale}
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 19m
        exp_samples: []
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{}', value: 4}
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 36m
        exp_samples: []

  - name: they fire if a restarted process reaches the same count, and outlast the next restart
    interval: 1m
    input_series:
      - {series: 'rcconsumer_loss_events_total{cause="deleted"}', values: 1+0x30 0+0x20}
      - {series: 'rcconsumer_worker_records_finished_total{result="dead_lettered"}', values: 1+0x30 0+0x20}
      - {series: 'rcconsumer_anomalies_total{rule="leaked"}', values: 1+0x30 0+0x20}
      - {series: 'rcconsumer_anomalies_total{rule="missing"}', values: 1+0x30 0+0x20}
      - {series: 'rcconsumer_start_timestamp_seconds', values: 0+0x29 1790 1850+0x20}
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 0m
        exp_samples:
          - {labels: '{}', value: 4}
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 29m
        exp_samples: []
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{}', value: 4}
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 39m
        exp_samples:
          - {labels: '{}', value: 4}
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 46m
        exp_samples: []

  - name: they ignore an old count after a missed scrape, and a clean restart
    interval: 1m
    input_series:
      - {series: 'rcconsumer_loss_events_total{cause="deleted"}', values: 1+0x19 stale 1+0x19 0+0x9}
      - {series: 'rcconsumer_worker_records_finished_total{result="dead_lettered"}', values: 1+0x19 stale 1+0x19 0+0x9}
      - {series: 'rcconsumer_anomalies_total{rule="leaked"}', values: 1+0x19 stale 1+0x19 0+0x9}
      - {series: 'rcconsumer_anomalies_total{rule="missing"}', values: 1+0x19 stale 1+0x19 0+0x9}
      - {series: 'rcconsumer_start_timestamp_seconds', values: 0+0x19 stale 0+0x19 2390+0x9}
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 21m
        exp_samples: []
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples: []
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 41m
        exp_samples: []

  - name: they fire after a long time without scrapes only if the count has changed
    interval: 1m
    input_series:
      - {series: 'rcconsumer_loss_events_total{cause="deleted"}', values: 0+0x4 stale _x19 1+0x19 stale _x19 1+0x5}
      - {series: 'rcconsumer_worker_records_finished_total{result="dead_lettered"}', values: 0+0x4 stale _x19 1+0x19 stale _x19 1+0x5}
      - {series: 'rcconsumer_anomalies_total{rule="leaked"}', values: 0+0x4 stale _x19 1+0x19 stale _x19 1+0x5}
      - {series: 'rcconsumer_anomalies_total{rule="missing"}', values: 0+0x4 stale _x19 1+0x19 stale _x19 1+0x5}
      - {series: 'rcconsumer_start_timestamp_seconds', values: 0+0x4 stale _x19 0+0x19 stale _x19 0+0x5}
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{}', value: 4}
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 66m
        exp_samples: []

  - name: only harmful causes and results fire
    interval: 1m
    input_series:
      - {series: 'rcconsumer_loss_events_total{cause="deleted"}', values: 0 1}
      - {series: 'rcconsumer_loss_events_total{cause="skipped"}', values: 0 1}
      - {series: 'rcconsumer_loss_events_total{cause="truncated"}', values: 0 1}
      - {series: 'rcconsumer_loss_events_total{cause="topic_recreated"}', values: 0 1}
      - {series: 'rcconsumer_loss_events_total{cause="cluster_changed"}', values: 0 1}
      - {series: 'rcconsumer_loss_events_total{cause="one_offset_at_start"}', values: 0 1}
      - {series: 'rcconsumer_worker_records_finished_total{result="handled"}', values: 0 1}
      - {series: 'rcconsumer_worker_records_finished_total{result="accepted"}', values: 0 1}
    promql_expr_test:
      - expr: count by (cause) (ALERTS{alertname="KafkaRecordsLost"})
        eval_time: 1m
        exp_samples:
          - {labels: '{cause="deleted"}', value: 1}
          - {labels: '{cause="skipped"}', value: 1}
          - {labels: '{cause="truncated"}', value: 1}
          - {labels: '{cause="topic_recreated"}', value: 1}
          - {labels: '{cause="cluster_changed"}', value: 1}
      - expr: count by (result) (ALERTS{alertname="KafkaRecordsGivenUp"})
        eval_time: 1m
        exp_samples:
          - {labels: '{result="accepted"}', value: 1}

  - name: members on two clusters fire, unlike a planned move or two consumers of one process
    interval: 1m
    input_series:
      - {series: 'rcconsumer_cluster_info{job="split",instance="a",pod="a",reported_id="old"}', values: 1+0x9}
      - {series: 'rcconsumer_cluster_info{job="split",instance="b",pod="b",reported_id="new"}', values: 1+0x9}
      - {series: 'rcconsumer_cluster_info{job="same",instance="a",pod="a",reported_id="old"}', values: 1+0x9}
      - {series: 'rcconsumer_cluster_info{job="same",instance="b",pod="b",reported_id="old"}', values: 1+0x9}
      - {series: 'rcconsumer_cluster_info{job="moved",instance="a",pod="a",reported_id="old"}', values: 1+0x3 stale}
      - {series: 'rcconsumer_cluster_info{job="moved",instance="b",pod="b",reported_id="new"}', values: _x3 1+0x6}
      - {series: 'rcconsumer_cluster_info{job="bridge",instance="a",consumer="east",reported_id="old"}', values: 1+0x9}
      - {series: 'rcconsumer_cluster_info{job="bridge",instance="a",consumer="west",reported_id="new"}', values: 1+0x9}
    promql_expr_test:
      - expr: count by (job) (count_over_time(ALERTS{alertname="KafkaClusterSplit",alertstate="firing"}[1h]))
        eval_time: 9m
        exp_samples:
          - {labels: '{job="split"}', value: 1}

  - name: only a lasting backlog fires, in the worker or in Kafka
    interval: 1m
    input_series:
      - {series: 'rcconsumer_partition_readable_lag_records{job="third",topic="orders",partition="0"}', values: 0+0x20}
      - {series: 'rcconsumer_worker_unfinished_records{job="third"}', values: 0+240x20}
      - {series: 'rcconsumer_worker_handler_seconds_total{job="third"}', values: 0+60x20}
      - {series: 'rcconsumer_worker_records_finished_total{job="third",result="handled"}', values: 0+120x20}
      - {series: 'rcconsumer_partition_readable_lag_records{job="by-topic",topic="orders"}', values: 7000+0x20}
      - {series: 'rcconsumer_worker_unfinished_records{job="by-topic"}', values: 200+0x20}
      - {series: 'rcconsumer_worker_handler_seconds_total{job="by-topic"}', values: 0+60x20}
      - {series: 'rcconsumer_worker_records_finished_total{job="by-topic",result="handled"}', values: 0+120x20}
      - {series: 'rcconsumer_partition_readable_lag_records{job="slow-fetch",topic="orders",partition="0"}', values: 7000+0x20}
      - {series: 'rcconsumer_worker_unfinished_records{job="slow-fetch"}', values: 0+0x20}
      - {series: 'rcconsumer_worker_handler_seconds_total{job="slow-fetch"}', values: 0+1x20}
      - {series: 'rcconsumer_worker_records_finished_total{job="slow-fetch",result="handled"}', values: 0+120x20}
      - {series: 'rcconsumer_worker_unfinished_records{job="missed-scrape"}', values: 7000+0x9 stale 7000+0x9}
      - {series: 'rcconsumer_worker_handler_seconds_total{job="missed-scrape"}', values: 0+60x9 stale 660+60x9}
      - {series: 'rcconsumer_worker_records_finished_total{job="missed-scrape",result="handled"}', values: 0+120x9 stale 1320+120x9}
      - {series: 'rcconsumer_partition_readable_lag_records{job="batch-wait",topic="orders",partition="0"}', values: 0+0x20}
      - {series: 'rcconsumer_worker_unfinished_records{job="batch-wait"}', values: 0+300x20}
      - {series: 'rcconsumer_worker_handler_seconds_total{job="batch-wait"}', values: 0+0x20}
      - {series: 'rcconsumer_worker_records_finished_total{job="batch-wait",result="handled"}', values: 0+0x20}
      - {series: 'rcconsumer_partition_readable_lag_records{job="trickle",topic="orders",partition="0"}', values: 2+0x20}
      - {series: 'rcconsumer_worker_unfinished_records{job="trickle"}', values: 1+0x20}
      - {series: 'rcconsumer_worker_handler_seconds_total{job="trickle"}', values: 0+0x20}
      - {series: 'rcconsumer_worker_records_finished_total{job="trickle",result="handled"}', values: 0+0x20}
      - {series: 'rcconsumer_partition_readable_lag_records{job="burst",topic="orders",partition="0"}', values: 0+0x20}
      - {series: 'rcconsumer_worker_unfinished_records{job="burst"}', values: 0 3000 6000-500x12 0+0x5}
      - {series: 'rcconsumer_worker_handler_seconds_total{job="burst"}', values: 0+60x20}
      - {series: 'rcconsumer_worker_records_finished_total{job="burst",result="handled"}', values: 0+600x20}
      - {series: 'rcconsumer_partition_readable_lag_records{job="fast",topic="orders",partition="0"}', values: 9000+0x20}
      - {series: 'rcconsumer_worker_unfinished_records{job="fast"}', values: 9000+0x20}
      - {series: 'rcconsumer_worker_handler_seconds_total{job="fast"}', values: 0+600x20}
      - {series: 'rcconsumer_worker_records_finished_total{job="fast",result="handled"}', values: 0+60000x20}
    promql_expr_test:
      - expr: count by (job) (count_over_time(ALERTS{alertname="KafkaWorkerBacklog",alertstate="firing"}[1h]))
        eval_time: 20m
        exp_samples:
          - {labels: '{job="third"}', value: 1}
          - {labels: '{job="by-topic"}', value: 1}
          - {labels: '{job="slow-fetch"}', value: 1}
          - {labels: '{job="missed-scrape"}', value: 1}
