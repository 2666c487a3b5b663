# Example alert rules for the default namespace. Adjust the thresholds to your traffic.
#
# A rule on a counter fires for up to 15 minutes after an event, and has three parts:
#   1. The count has risen between two scrapes.
#   2. A process had a count in its first 5 minutes. That event may precede the first scrape, and the
#      previous process may have had the same labels and count. Both parts outlast the process.
#   3. The count is new after a long time without scrapes.
groups:
  - name: rcconsumer
    rules:
      # Choose a threshold above your producers' transaction timeout.
      - alert: KafkaStableOffsetStuck
        expr: rcconsumer_partition_held_back_seconds > 300
        labels: {severity: critical}
        annotations:
          summary: An open transaction blocks {{ $labels.topic }}. Run `rcc txn blocked` to find its producer.
          runbook: docs/runbook.md#kafkastableoffsetstuck

      # The range spans a rebalance, after which the next member is held there too.
      - alert: KafkaMarkerMissing
        expr: max_over_time(rcconsumer_partition_missing_marker[2m]) > 0
        labels: {severity: critical}
        annotations:
          summary: A partition of {{ $labels.topic }} is held at a missing transaction marker. Run `rcc count` to find the outcome.
          runbook: docs/runbook.md#kafkamarkermissing

      # This consumer is exact, so nothing is urgent.
      - alert: KafkaOutcomeFound
        expr: |
          increase(rcconsumer_outcomes_found_total[15m]) > 0
          or max_over_time((
            rcconsumer_outcomes_found_total > 0
            and ignoring (topic) time() - rcconsumer_start_timestamp_seconds < 300
          )[10m:5s])
          or (
            rcconsumer_outcomes_found_total > 0
            unless rcconsumer_outcomes_found_total == last_over_time(rcconsumer_outcomes_found_total[1h] offset 15m)
          )
        labels: {severity: warning}
        annotations:
          summary: A transaction of {{ $labels.topic }} has no marker. This consumer has found its outcome, but other clients may be wrong.
          runbook: docs/runbook.md#kafkaoutcomefound

      - alert: KafkaHeldBackHigh
        expr: sum without (partition) (rcconsumer_partition_held_back_records) > 100000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Open transactions hold back {{ $value | humanize }} offsets of {{ $labels.topic }}.
          runbook: docs/runbook.md#kafkaheldbackhigh

      # "for" exceeds the range, so that the jump after a large commit does not fire the alert.
      - alert: KafkaReadableLagRising
        expr: |
          sum without (partition) (rcconsumer_partition_readable_lag_records) > 1000
          and sum without (partition) (deriv(rcconsumer_partition_readable_lag_records[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The consumer is falling behind on {{ $labels.topic }}.
          runbook: docs/runbook.md#kafkareadablelagrising

      # Duplicates are harmless.
      - alert: KafkaTransactionAnomaly
        expr: |
          increase(rcconsumer_anomalies_total{rule!~"duplicate|missing"}[15m]) > 0
          or max_over_time((
            rcconsumer_anomalies_total{rule!~"duplicate|missing"} > 0
            and ignoring (rule) time() - rcconsumer_start_timestamp_seconds < 300
          )[10m:5s])
          or (
            rcconsumer_anomalies_total{rule!~"duplicate|missing"} > 0
            unless rcconsumer_anomalies_total == last_over_time(rcconsumer_anomalies_total[1h] offset 15m)
          )
        labels: {severity: critical}
        annotations:
          summary: A broker's aborted transactions or markers are wrong ({{ $labels.rule }}).
          runbook: docs/runbook.md#kafkatransactionanomaly

      # Apache Kafka can cause this after a replica has caught up. The consumer has dropped the records.
      - alert: KafkaAbortedTransactionOmitted
        expr: |
          increase(rcconsumer_anomalies_total{rule="missing"}[15m]) > 0
          or max_over_time((
            rcconsumer_anomalies_total{rule="missing"} > 0
            and ignoring (rule) time() - rcconsumer_start_timestamp_seconds < 300
          )[10m:5s])
          or (
            rcconsumer_anomalies_total{rule="missing"} > 0
            unless rcconsumer_anomalies_total == last_over_time(rcconsumer_anomalies_total[1h] offset 15m)
          )
        labels: {severity: warning}
        annotations:
          summary: A broker has omitted an aborted transaction, so other clients of the same topic may get aborted records.
          runbook: docs/runbook.md#kafkaabortedtransactionomitted

      - alert: KafkaConsumerUnhealthy
        expr: rcconsumer_health_cause_age_seconds{cause!~"blocked_by_transaction|table_undecodable"} > 300
        labels: {severity: critical}
        annotations:
          summary: The consumer reports {{ $labels.cause }}.
          runbook: docs/runbook.md#kafkaconsumerunhealthy

      # Only the lookups of those keys fail. If a handler needs one, KafkaHandlerStuck fires too.
      - alert: KafkaTableUndecodable
        expr: |
          rcconsumer_health_cause_resources{cause="table_undecodable"}
          and rcconsumer_health_cause_age_seconds{cause="table_undecodable"} > 300
        labels: {severity: warning}
        annotations:
          summary: The table of {{ $labels.table }} cannot decode {{ $value }} keys. The log has an example.
          runbook: docs/runbook.md#kafkatableundecodable

      # Choose a threshold above your slowest handler, including its retries.
      - alert: KafkaHandlerStuck
        expr: rcconsumer_worker_oldest_record_age_seconds > 300
        labels: {severity: critical}
        annotations:
          summary: A record of {{ $labels.topic }} has been in its handler for {{ $value | humanizeDuration }}. The log has its offset.
          runbook: docs/runbook.md#kafkahandlerstuck

      # A single offset at a start is usually a marker, before which another client has committed.
      - alert: KafkaRecordsLost
        expr: |
          increase(rcconsumer_loss_events_total{cause!="one_offset_at_start"}[15m]) > 0
          or max_over_time((
            rcconsumer_loss_events_total{cause!="one_offset_at_start"} > 0
            and ignoring (cause) time() - rcconsumer_start_timestamp_seconds < 300
          )[10m:5s])
          or (
            rcconsumer_loss_events_total{cause!="one_offset_at_start"} > 0
            unless rcconsumer_loss_events_total == last_over_time(rcconsumer_loss_events_total[1h] offset 15m)
          )
        labels: {severity: critical}
        annotations:
          summary: The consumer may have lost records ({{ $labels.cause }}). Its log has the details.
          runbook: docs/runbook.md#kafkarecordslost

      # The members of a service must differ only in the listed labels: those that Prometheus, Kubernetes and
      # Helm give each pod or release. Add yours. Consumers of different clusters must differ in another label.
      - alert: KafkaClusterSplit
        expr: |
          count without (reported_id) (
            count without (instance, pod, node, pod_template_hash, controller_revision_hash, helm_sh_chart,
              app_kubernetes_io_version, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index
            ) (rcconsumer_cluster_info)
          ) > 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The members of one service read {{ $value }} Kafka clusters, and may handle each record twice.
          runbook: docs/runbook.md#kafkaclustersplit

      - alert: KafkaRecordsGivenUp
        expr: |
          increase(rcconsumer_worker_records_finished_total{result=~"dead_lettered|accepted"}[15m]) > 0
          or max_over_time((
            rcconsumer_worker_records_finished_total{result=~"dead_lettered|accepted"} > 0
            and ignoring (result) time() - rcconsumer_start_timestamp_seconds < 300
          )[10m:5s])
          or (
            rcconsumer_worker_records_finished_total{result=~"dead_lettered|accepted"} > 0
            unless rcconsumer_worker_records_finished_total == last_over_time(rcconsumer_worker_records_finished_total[1h] offset 15m)
          )
        labels: {severity: warning}
        annotations:
          summary: The worker has given up records ({{ $labels.result }}).
          runbook: docs/runbook.md#kafkarecordsgivenup

      # The value is the backlog in seconds of work. Unfinished records count only while a handler runs half of
      # the time, because a batch in its BatchWait is no backlog. The floor of 20 records keeps a trickle quiet.
      # With last_over_time, a failed scrape does not restart the 10 minutes.
      - alert: KafkaWorkerBacklog
        expr: |
          (
            (
              sum without (topic, partition) (last_over_time(rcconsumer_partition_readable_lag_records[2m]))
              or 0 * last_over_time(rcconsumer_worker_unfinished_records[2m])
            )
            + last_over_time(rcconsumer_worker_unfinished_records[2m]) * (rate(rcconsumer_worker_handler_seconds_total[5m]) > bool 0.5)
            > 20
          ) / sum without (result) (rate(rcconsumer_worker_records_finished_total[5m])) > 300
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The worker needs over 5 minutes for its backlog.
          runbook: docs/runbook.md#kafkaworkerbacklog
