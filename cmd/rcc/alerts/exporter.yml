# Alert rules for rcc exporter. Adjust the thresholds to your traffic.
groups:
  - name: rcc-exporter
    rules:
      # Choose a threshold above your producers' transaction timeout.
      - alert: KafkaPartitionStuck
        expr: rcc_partition_held_back_seconds > 300
        labels: {severity: critical}
        annotations:
          summary: An open transaction blocks {{ $labels.topic }}. Run `rcc txn blocked` to find its producer.

      - alert: KafkaTransactionHanging
        expr: rcc_partition_blocked{verdict="hanging"} > 0
        labels: {severity: critical}
        annotations:
          summary: A transaction in {{ $labels.topic }} will never end. Run `rcc txn blocked` for the repair.

      - alert: KafkaGroupFallingBehind
        expr: max without (partition) (rcc_group_readable_lag_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The oldest unread record of {{ $labels.topic }} is over 5 minutes old.

      # The other alerts are silent about values that are absent.
      - alert: KafkaExporterBlind
        expr: |
          rcc_exporter_unknown_rows > 0
          or rcc_exporter_acl_warnings > 0
          or time() - rcc_exporter_last_collection_timestamp_seconds > 300
          or rcc_exporter_collections_total == 0
          or absent(rcc_exporter_collections_total)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: rcc exporter cannot tell the lag of some groups. See its log.
