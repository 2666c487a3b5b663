# Example alert rules for the default namespace. Adjust the thresholds to your traffic.
groups:
  - name: rcconsumer
    rules:
      # Choose a threshold above your producers' transaction timeout.
      - alert: KafkaStableOffsetStuck
        expr: rcconsumer_partition_held_back_seconds > 300
        labels: {severity: critical}
        annotations:
          summary: An open transaction blocks {{ $labels.topic }}. Run `rcc txn blocked` to find its producer.

      - alert: KafkaHeldBackHigh
        expr: sum without (partition) (rcconsumer_partition_held_back_records) > 100000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Open transactions hold back {{ $value | humanize }} offsets of {{ $labels.topic }}.

      # "for" exceeds the range, so that the jump after a large commit does not fire the alert.
      - alert: KafkaReadableLagRising
        expr: |
          sum without (partition) (rcconsumer_partition_readable_lag_records) > 1000
          and sum without (partition) (deriv(rcconsumer_partition_readable_lag_records[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The consumer is falling behind on {{ $labels.topic }}.

      # The second half catches anomalies that precede the first scrape. Duplicates are harmless.
      - alert: KafkaTransactionAnomaly
        expr: |
          increase(rcconsumer_anomalies_total{rule!~"duplicate|missing"}[15m]) > 0
          or (rcconsumer_anomalies_total{rule!~"duplicate|missing"} > 0 unless rcconsumer_anomalies_total offset 15m)
        labels: {severity: critical}
        annotations:
          summary: A broker's aborted transactions contradict its log ({{ $labels.rule }}).

      # Apache Kafka can cause this after a replica has caught up. The consumer has dropped the records.
      # To find and repair the replica, see docs/kafka-faults.md#omitted-transactions.
      - alert: KafkaAbortedTransactionOmitted
        expr: |
          increase(rcconsumer_anomalies_total{rule="missing"}[15m]) > 0
          or (rcconsumer_anomalies_total{rule="missing"} > 0 unless rcconsumer_anomalies_total offset 15m)
        labels: {severity: warning}
        annotations:
          summary: A broker has omitted an aborted transaction, so other clients of the same topic may get aborted records.

      - alert: KafkaConsumerUnhealthy
        expr: rcconsumer_health_cause_age_seconds{cause!="blocked_by_transaction"} > 300
        labels: {severity: critical}
        annotations:
          summary: The consumer reports {{ $labels.cause }}.

      # Choose a threshold above your slowest handler, including its retries.
      - alert: KafkaHandlerStuck
        expr: rcconsumer_worker_oldest_record_age_seconds > 300
        labels: {severity: critical}
        annotations:
          summary: A record of {{ $labels.topic }} has been in its handler for {{ $value | humanizeDuration }}. The log has its offset.
