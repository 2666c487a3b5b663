# Alert rules for rcc exporter. Adjust the thresholds to your traffic.
#
# Instances that watch one cluster must differ only in the labels that the rules list: those that
# Prometheus, Kubernetes and Helm give each pod or release. The alerts about Kafka drop those, so
# each fires once and outlasts the instance that raised it. Add yours after pod_template_hash in each list.
#
# While no instance knows a value, its last one counts for 5 minutes, which is how long
# KafkaExporterBlind waits. Matching ALERTS keeps that from reviving an alert that has ended.
groups:
  - name: rcc-exporter
    rules:
      # Choose a threshold above your producers' transaction timeout.
      - alert: KafkaPartitionStuck
        expr: |
          (
            max without (instance, pod, node, pod_template_hash, controller_revision_hash, helm_sh_chart,
              app_kubernetes_io_version, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index
            ) (rcc_partition_held_back_seconds)
            or (
              max without (instance, pod, node, pod_template_hash, controller_revision_hash, helm_sh_chart,
                app_kubernetes_io_version, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index
              ) (last_over_time(rcc_partition_held_back_seconds[5m]))
              and on (topic, partition) ALERTS{alertname="KafkaPartitionStuck"}
            )
          ) > 300
        labels: {severity: critical}
        annotations:
          summary: An open transaction blocks {{ $labels.topic }}. Run `rcc txn blocked` to find its producer.
          runbook: docs/runbook.md#kafkapartitionstuck

      # The series also ends with a repair, which shows as a partition whose offsets and verdict are known.
      - alert: KafkaTransactionHanging
        expr: |
          max without (instance, pod, node, pod_template_hash, controller_revision_hash, helm_sh_chart,
            app_kubernetes_io_version, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index
          ) (rcc_partition_blocked{verdict="hanging"}) > 0
          or (
            max without (instance, pod, node, pod_template_hash, controller_revision_hash, helm_sh_chart,
              app_kubernetes_io_version, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index
            ) (last_over_time(rcc_partition_blocked{verdict="hanging"}[5m])) > 0
            and on (topic, partition) ALERTS{alertname="KafkaTransactionHanging"}
            unless ignoring (verdict, instance, pod, node, pod_template_hash, controller_revision_hash, helm_sh_chart,
              app_kubernetes_io_version, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index
            ) (
              rcc_partition_held_back_records unless ignoring (verdict) rcc_partition_blocked{verdict="unknown"}
            )
          )
        labels: {severity: critical}
        annotations:
          summary: A transaction in {{ $labels.topic }} will never end. Run `rcc txn blocked` for the repair.
          runbook: docs/runbook.md#kafkatransactionhanging

      # The group of rcworker.Replay runs only on demand, and its lag includes the dead letters of other groups.
      - alert: KafkaGroupFallingBehind
        expr: |
          max without (partition) (
            max without (instance, pod, node, pod_template_hash, controller_revision_hash, helm_sh_chart,
              app_kubernetes_io_version, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index
            ) (rcc_group_readable_lag_seconds{group!~".+[.]replay"})
            or (
              max without (instance, pod, node, pod_template_hash, controller_revision_hash, helm_sh_chart,
                app_kubernetes_io_version, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index
              ) (last_over_time(rcc_group_readable_lag_seconds[5m]))
              and on (group, topic) ALERTS{alertname="KafkaGroupFallingBehind"}
            )
          ) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The oldest unread record of {{ $labels.topic }} is over 5 minutes old.
          runbook: docs/runbook.md#kafkagroupfallingbehind

      # An exporter that starts after the deletion cannot tell whether the offsets were aborted.
      - alert: KafkaGroupMissedRecords
        expr: |
          max without (partition, instance, pod, node, pod_template_hash, controller_revision_hash, helm_sh_chart,
            app_kubernetes_io_version, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index
          ) (last_over_time(rcc_group_deleted_unread_records[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Retention has deleted offsets of {{ $labels.topic }} that {{ $labels.group }} had not read.
          runbook: docs/runbook.md#kafkagroupmissedrecords

      # The other alerts are silent about values that stay absent.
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
          runbook: docs/runbook.md#kafkaexporterblind

      # A target is an exporter if it has served these metrics, whatever its job is called. One that
      # leaves service discovery has no up series, so the second part counts the targets. Its last
      # comparison keeps a rollout quiet, whichever other labels it changes.
      - alert: KafkaExporterDown
        expr: |
          (up == 0 and last_over_time(rcc_exporter_collections_total[1w]))
          or (
            count without (instance, pod, node, pod_template_hash, controller_revision_hash, helm_sh_chart,
              app_kubernetes_io_version, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index
            ) (rcc_exporter_collections_total offset 1h)
            unless (
              count without (instance, pod, node, pod_template_hash, controller_revision_hash, helm_sh_chart,
                app_kubernetes_io_version, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index
              ) (up and last_over_time(rcc_exporter_collections_total[1w]))
              >= count without (instance, pod, node, pod_template_hash, controller_revision_hash, helm_sh_chart,
                app_kubernetes_io_version, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index
              ) (rcc_exporter_collections_total offset 1h)
            )
            unless on (job, namespace, cluster) (
              count by (job, namespace, cluster) (up and last_over_time(rcc_exporter_collections_total[1w]))
              >= count by (job, namespace, cluster) (rcc_exporter_collections_total offset 1h)
            )
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: An instance of rcc exporter cannot be scraped, or has gone.
          runbook: docs/runbook.md#kafkaexporterdown
