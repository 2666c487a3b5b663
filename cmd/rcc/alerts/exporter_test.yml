# Run with: promtool test rules exporter_test.yml
rule_files: [exporter.yml]
tests:
  - name: a long transaction fires until it ends, and short ones do not
    interval: 1m
    input_series:
      - {series: 'rcc_partition_held_back_seconds{topic="orders",partition="0"}', values: 0+60x6 0}
      - {series: 'rcc_partition_held_back_seconds{topic="busy",partition="0"}', values: 2+0x7}
    alert_rule_test:
      - {alertname: KafkaPartitionStuck, eval_time: 5m}
      - alertname: KafkaPartitionStuck
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, topic: orders, partition: "0"}
            exp_annotations: {summary: An open transaction blocks orders. Run `rcc txn blocked` to find its producer.}
      - {alertname: KafkaPartitionStuck, eval_time: 7m}

  - name: only the verdict hanging fires
    interval: 1m
    input_series:
      - {series: 'rcc_partition_blocked{topic="orders",verdict="hanging"}', values: 2 2 stale}
      - {series: 'rcc_partition_blocked{topic="busy",verdict="running"}', values: 1 1 1}
    alert_rule_test:
      - alertname: KafkaTransactionHanging
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, topic: orders, verdict: hanging}
            exp_annotations: {summary: A transaction in orders will never end. Run `rcc txn blocked` for the repair.}
      - {alertname: KafkaTransactionHanging, eval_time: 2m}

  - name: one slow partition fires for its group, and conventional lag does not
    interval: 1m
    input_series:
      - {series: 'rcc_group_readable_lag_seconds{group="slow",topic="orders",partition="0"}', values: 0+60x11}
      - {series: 'rcc_group_readable_lag_seconds{group="slow",topic="orders",partition="1"}', values: 0+0x11}
      - {series: 'rcc_group_readable_lag_seconds{group="idle",topic="orders",partition="0"}', values: 0+0x11}
      - {series: 'rcc_group_conventional_lag_records{group="idle",topic="orders",partition="0"}', values: 9000+0x11}
    alert_rule_test:
      - {alertname: KafkaGroupFallingBehind, eval_time: 10m}
      - alertname: KafkaGroupFallingBehind
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, group: slow, topic: orders}
            exp_annotations: {summary: The oldest unread record of orders is over 5 minutes old.}

  - name: unknown rows, an old collection and no collection fire, and a short outage does not
    interval: 1m
    input_series:
      - {series: 'rcc_exporter_collections_total{instance="well"}', values: 1+2x11}
      - {series: 'rcc_exporter_last_collection_timestamp_seconds{instance="well"}', values: 0+60x11}
      - {series: 'rcc_exporter_unknown_rows{instance="well"}', values: 0+0x8 7 7 7}
      - {series: 'rcc_exporter_unknown_rows{instance="denied"}', values: 3+0x11}
      - {series: 'rcc_exporter_last_collection_timestamp_seconds{instance="frozen"}', values: 0+0x11}
      - {series: 'rcc_exporter_acl_warnings{instance="hidden"}', values: 1+0x11}
      - {series: 'rcc_exporter_collections_total{instance="new"}', values: 0+0x11}
    alert_rule_test:
      - alertname: KafkaExporterBlind
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, instance: denied}
            exp_annotations: &blind {summary: rcc exporter cannot tell the lag of some groups. See its log.}
          - {exp_labels: {severity: warning, instance: frozen}, exp_annotations: *blind}
          - {exp_labels: {severity: warning, instance: hidden}, exp_annotations: *blind}
          - {exp_labels: {severity: warning, instance: new}, exp_annotations: *blind}

  - name: a missing exporter fires
    interval: 1m
    input_series:
      - {series: rcc_exporter_collections_total, values: 1 2 stale}
    alert_rule_test:
      - {alertname: KafkaExporterBlind, eval_time: 6m}
      - alertname: KafkaExporterBlind
        eval_time: 7m
        exp_alerts:
          - {exp_labels: {severity: warning}, exp_annotations: *blind}
