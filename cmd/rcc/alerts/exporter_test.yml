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
            exp_annotations:
              summary: An open transaction blocks orders. Run `rcc txn blocked` to find its producer.
              runbook: docs/runbook.md#kafkapartitionstuck
      - {alertname: KafkaPartitionStuck, eval_time: 7m}

  - name: only the verdict hanging fires
    interval: 1m
    input_series:
      - {series: 'rcc_partition_blocked{topic="orders",verdict="hanging"}', values: 2 2 stale}
      - {series: 'rcc_partition_held_back_records{topic="orders"}', values: 9 9 0}
      - {series: 'rcc_partition_blocked{topic="busy",verdict="running"}', values: 1 1 1}
    alert_rule_test:
      - alertname: KafkaTransactionHanging
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, topic: orders, verdict: hanging}
            exp_annotations:
              summary: A transaction in orders will never end. Run `rcc txn blocked` for the repair.
              runbook: docs/runbook.md#kafkatransactionhanging
      - {alertname: KafkaTransactionHanging, eval_time: 2m}

  - name: one slow partition fires for its group, and conventional lag does not
    interval: 1m
    input_series:
      - {series: 'rcc_group_readable_lag_seconds{group="slow",topic="orders",partition="0"}', values: 0+60x11}
      - {series: 'rcc_group_readable_lag_seconds{group="slow",topic="orders",partition="1"}', values: 0+0x11}
      - {series: 'rcc_group_readable_lag_seconds{group="slow.replay",topic="orders.dead",partition="0"}', values: 0+60x11}
      - {series: 'rcc_group_readable_lag_seconds{group="idle",topic="orders",partition="0"}', values: 0+0x11}
      - {series: 'rcc_group_conventional_lag_records{group="idle",topic="orders",partition="0"}', values: 9000+0x11}
    alert_rule_test:
      - {alertname: KafkaGroupFallingBehind, eval_time: 10m}
      - alertname: KafkaGroupFallingBehind
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, group: slow, topic: orders}
            exp_annotations:
              summary: The oldest unread record of orders is over 5 minutes old.
              runbook: docs/runbook.md#kafkagroupfallingbehind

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
            exp_annotations: &blind
              summary: rcc exporter cannot tell the lag of some groups. See its log.
              runbook: docs/runbook.md#kafkaexporterblind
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

  - name: two instances raise each alert once, and it outlasts one of them
    interval: 1m
    input_series:
      - {series: 'rcc_partition_held_back_seconds{instance="a",pod="a",topic="orders"}', values: 400+0x2 stale}
      - {series: 'rcc_partition_held_back_seconds{instance="b",pod="b",topic="orders"}', values: 400+0x9}
      - {series: 'rcc_partition_blocked{instance="a",pod="a",topic="orders",verdict="hanging"}', values: 1+0x2 stale}
      - {series: 'rcc_partition_blocked{instance="b",pod="b",topic="orders",verdict="hanging"}', values: 1+0x9}
      - {series: 'rcc_group_readable_lag_seconds{instance="a",pod="a",group="slow",topic="orders"}', values: 400+0x2 stale}
      - {series: 'rcc_group_readable_lag_seconds{instance="b",pod="b",group="slow",topic="orders"}', values: _ _ 400+0x7}
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing",alertname!~"KafkaExporter.*"})
        eval_time: 2m
        exp_samples:
          - &stuck {labels: '{alertname="KafkaPartitionStuck"}', value: 1}
          - &hanging {labels: '{alertname="KafkaTransactionHanging"}', value: 1}
      - expr: *firing
        eval_time: 5m
        exp_samples: [*stuck, *hanging, &behind {labels: '{alertname="KafkaGroupFallingBehind"}', value: 1}]

  - name: clusters stay apart
    interval: 1m
    input_series:
      - {series: 'rcc_partition_held_back_seconds{instance="a",cluster="east",topic="orders"}', values: "400"}
      - {series: 'rcc_partition_held_back_seconds{instance="b",cluster="west",topic="orders"}', values: "400"}
    promql_expr_test:
      - {expr: *firing, eval_time: 0m, exp_samples: [{labels: '{alertname="KafkaPartitionStuck"}', value: 2}]}

  - name: values that are unknown now and then neither delay an alert nor end it, for 5 minutes
    interval: 1m
    input_series:
      - {series: 'rcc_partition_held_back_seconds{topic="orders",partition="0"}', values: &gaps 400 stale 400 stale _ _ 400 stale}
      - {series: 'rcc_partition_held_back_records{topic="orders",partition="0"}', values: 9 9 9 stale _ _ 9 stale}
      - {series: 'rcc_partition_blocked{topic="orders",partition="0",verdict="hanging"}', values: 1 stale 1 stale _ _ 1 stale}
      - {series: 'rcc_partition_blocked{topic="orders",partition="0",verdict="unknown"}', values: _ 1 stale}
      - {series: 'rcc_group_readable_lag_seconds{group="slow",topic="orders",partition="0"}', values: *gaps}
      - {series: 'rcc_group_readable_lag_seconds{group="slow",topic="orders",partition="1"}', values: 0+0x12}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: [*stuck, *hanging]}
      - {expr: *firing, eval_time: 5m, exp_samples: [*stuck, *hanging, *behind]}
      - {expr: *firing, eval_time: 10m, exp_samples: [*stuck, *hanging, *behind]}
      - {expr: *firing, eval_time: 12m, exp_samples: []}

  - name: the last value of a dead instance neither prolongs an alert nor revives it
    interval: 1m
    input_series:
      - {series: 'rcc_partition_held_back_seconds{instance="a",topic="orders"}', values: &dies 400+0x5 stale}
      - {series: 'rcc_partition_held_back_seconds{instance="b",topic="orders"}', values: &recovers 400+0x5 0 stale}
      - {series: 'rcc_partition_blocked{instance="a",topic="orders",verdict="hanging"}', values: 1+0x5 stale}
      - {series: 'rcc_partition_held_back_records{instance="b",topic="orders"}', values: _x6 0 stale}
      - {series: 'rcc_group_readable_lag_seconds{instance="a",group="slow",topic="orders"}', values: *dies}
      - {series: 'rcc_group_readable_lag_seconds{instance="b",group="slow",topic="orders"}', values: *recovers}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: [*stuck, *hanging, *behind]}
      - {expr: *firing, eval_time: 6m, exp_samples: []}
      - {expr: 'ALERTS{alertname!~"KafkaExporter.*"}', eval_time: 7m, exp_samples: []}

  - name: one of two exporters that is down fires, and another program does not
    interval: 1m
    input_series:
      - {series: 'up{job="pods",instance="a"}', values: 1+0x90}
      - {series: 'rcc_exporter_collections_total{job="pods",instance="a"}', values: 1+1x90}
      - {series: 'up{job="pods",instance="b"}', values: 1+0x9 0+0x80}
      - {series: 'rcc_exporter_collections_total{job="pods",instance="b"}', values: 1+1x9 stale}
      - {series: 'up{job="pods",instance="other"}', values: 0+0x90}
    alert_rule_test:
      - {alertname: KafkaExporterDown, eval_time: 14m}
      - alertname: KafkaExporterDown
        eval_time: 15m
        exp_alerts: &b
          - exp_labels: {severity: warning, job: pods, instance: b}
            exp_annotations: &down
              summary: "An instance of rcc exporter cannot be scraped, or has gone."
              runbook: docs/runbook.md#kafkaexporterdown
      - {alertname: KafkaExporterDown, eval_time: 68m, exp_alerts: *b}
      - {alertname: KafkaExporterDown, eval_time: 90m, exp_alerts: *b}

  - name: an exporter that leaves service discovery fires for an hour, unless it is replaced
    interval: 1m
    input_series:
      - {series: 'up{job="pair",instance="a"}', values: &stays 1+0x140}
      - {series: 'rcc_exporter_collections_total{job="pair",instance="a"}', values: *stays}
      - {series: 'up{job="pair",instance="b"}', values: &leaves 1+0x69 stale}
      - {series: 'rcc_exporter_collections_total{job="pair",instance="b"}', values: *leaves}
      - {series: 'up{job="single",instance="c"}', values: *leaves}
      - {series: 'rcc_exporter_collections_total{job="single",instance="c"}', values: *leaves}
      - {series: 'up{job="rollout",instance="d"}', values: *leaves}
      - {series: 'rcc_exporter_collections_total{job="rollout",instance="d"}', values: *leaves}
      - {series: 'up{job="rollout",instance="e"}', values: &arrives _x68 1+0x72}
      - {series: 'rcc_exporter_collections_total{job="rollout",instance="e"}', values: *arrives}
    alert_rule_test:
      - {alertname: KafkaExporterDown, eval_time: 74m}
      - alertname: KafkaExporterDown
        eval_time: 75m
        exp_alerts:
          - {exp_labels: {severity: warning, job: pair}, exp_annotations: *down}
          - {exp_labels: {severity: warning, job: single}, exp_annotations: *down}
      - {alertname: KafkaExporterDown, eval_time: 130m}

  - name: offsets that retention has deleted fire once, and outlast a gap
    interval: 1m
    input_series:
      - {series: 'rcc_group_deleted_unread_records{instance="a",group="late",topic="orders",partition="0"}', values: 50 stale 50}
      - {series: 'rcc_group_deleted_unread_records{instance="b",group="late",topic="orders",partition="0"}', values: 50 stale 50}
    alert_rule_test:
      - alertname: KafkaGroupMissedRecords
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, group: late, topic: orders}
            exp_annotations:
              summary: Retention has deleted offsets of orders that late had not read.
              runbook: docs/runbook.md#kafkagroupmissedrecords

  # The job kubernetes-pods of the community Helm chart copies every label of a pod, and adds its node.
  - name: a rollout that changes a pod's labels raises no alert, and a lost replica does
    interval: 1m
    input_series:
      - {series: 'up{job="pods",namespace="a",instance="1",pod="1",node="x",pod_template_hash="old"}', values: &old 1+0x69 stale}
      - {series: 'rcc_exporter_collections_total{job="pods",namespace="a",instance="1",pod="1",node="x",pod_template_hash="old"}', values: *old}
      - {series: 'up{job="pods",namespace="a",instance="2",pod="2",node="y",pod_template_hash="new"}', values: &new _x68 1+0x72}
      - {series: 'rcc_exporter_collections_total{job="pods",namespace="a",instance="2",pod="2",node="y",pod_template_hash="new"}', values: *new}
      - {series: 'up{job="pods",namespace="b",instance="3",build="41"}', values: *old}
      - {series: 'rcc_exporter_collections_total{job="pods",namespace="b",instance="3",build="41"}', values: *old}
      - {series: 'up{job="pods",namespace="b",instance="4",build="42"}', values: *new}
      - {series: 'rcc_exporter_collections_total{job="pods",namespace="b",instance="4",build="42"}', values: *new}
      - {series: 'up{job="pods",namespace="c",team="t",instance="5",node="x"}', values: *old}
      - {series: 'rcc_exporter_collections_total{job="pods",namespace="c",team="t",instance="5",node="x"}', values: *old}
      - {series: 'up{job="pods",namespace="c",team="t",instance="6",node="y"}', values: *stays}
      - {series: 'rcc_exporter_collections_total{job="pods",namespace="c",team="t",instance="6",node="y"}', values: *stays}
    alert_rule_test:
      - alertname: KafkaExporterDown
        eval_time: 75m
        exp_alerts: &lost
          - {exp_labels: {severity: warning, job: pods, namespace: c, team: t}, exp_annotations: *down}
      - {alertname: KafkaExporterDown, eval_time: 129m, exp_alerts: *lost}

  - name: a rollout neither repeats an alert nor restarts its wait
    interval: 1m
    input_series:
      - series: 'rcc_partition_held_back_seconds{pod="1",node="x",pod_template_hash="old",helm_sh_chart="1",topic="orders"}'
        values: &before 400+0x3 stale
      - series: 'rcc_partition_held_back_seconds{pod="2",node="y",pod_template_hash="new",helm_sh_chart="2",topic="orders"}'
        values: &after _x3 400+0x5
      - {series: 'rcc_partition_blocked{controller_revision_hash="old",topic="orders",verdict="hanging"}', values: *before}
      - {series: 'rcc_partition_blocked{controller_revision_hash="new",topic="orders",verdict="hanging"}', values: *after}
      - {series: 'rcc_group_readable_lag_seconds{node="x",app_kubernetes_io_version="1",group="slow",topic="orders"}', values: *before}
      - {series: 'rcc_group_readable_lag_seconds{node="y",app_kubernetes_io_version="2",group="slow",topic="orders"}', values: *after}
      - {series: 'rcc_group_deleted_unread_records{statefulset_kubernetes_io_pod_name="r-0",apps_kubernetes_io_pod_index="0",topic="orders"}', values: *before}
      - {series: 'rcc_group_deleted_unread_records{statefulset_kubernetes_io_pod_name="r-1",apps_kubernetes_io_pod_index="1",topic="orders"}', values: *after}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: [*stuck, *hanging, *behind, {labels: '{alertname="KafkaGroupMissedRecords"}', value: 1}]}
