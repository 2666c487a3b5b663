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
            exp_annotations: {summary: An open transaction blocks orders. Run `rcc txn blocked` to find its producer.}
      - {alertname: KafkaStableOffsetStuck, eval_time: 7m}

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
            exp_annotations: {summary: Open transactions hold back 120k offsets of orders.}
          - exp_labels: {severity: warning, topic: wide}
            exp_annotations: {summary: Open transactions hold back 200k offsets of wide.}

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
            exp_annotations: {summary: The consumer is falling behind on orders.}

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
            exp_annotations: {summary: A broker's aborted transactions contradict its log (contradicted).}
      - alertname: KafkaAbortedTransactionOmitted
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, rule: missing}
            exp_annotations:
              summary: A broker has omitted an aborted transaction, so other clients of the same topic may get aborted records.
      - {alertname: KafkaAbortedTransactionOmitted, eval_time: 20m}
      - alertname: KafkaTransactionAnomaly
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, rule: leaked}
            exp_annotations: {summary: A broker's aborted transactions contradict its log (leaked).}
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
            exp_annotations: {summary: The consumer reports commit_failing.}
      - {alertname: KafkaConsumerUnhealthy, eval_time: 7m}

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
            exp_annotations: {summary: A record of orders has been in its handler for 6m 0s. The log has its offset.}
      - {alertname: KafkaHandlerStuck, eval_time: 7m}
