package rcprom

import "github.com/prometheus/client_golang/prometheus"

// metric describes a metric family, without its namespace and constant labels.
type metric struct {
	name, help string
	valueType  prometheus.ValueType
	labels     []string
}

func counter(name, help string, labels ...string) *metric {
	return &metric{name, help, prometheus.CounterValue, labels}
}

func gauge(name, help string, labels ...string) *metric {
	return &metric{name, help, prometheus.GaugeValue, labels}
}

var (
	recordsDelivered = counter("records_delivered_total", "Records returned by polls.", "topic")
	bytesDelivered   = counter("bytes_delivered_total", "Size on the wire of the batches returned by polls.", "topic")
	recordsAborted   = counter("records_aborted_total", "Records of aborted transactions that were fetched and dropped.", "topic")
	markers          = counter("txn_markers_total", "Transaction markers fetched at read_committed.", "topic", "result")
	expiredWaits     = counter("marker_waits_expired_total", "Transactions that were returned without a check of their marker, because the wait reached a limit.", "topic")
	foundOutcomes    = counter("outcomes_found_total", "Transactions without a marker that their coordinator's history has decided.", "topic")
	anomalies        = counter("anomalies_total", "Inconsistencies between a Fetch response's aborted transactions and the log's markers, and signs of a missing marker.", "rule")
	lossEvents       = counter("loss_events_total", "Events that may have lost records, such as retention of unread offsets.", "cause")

	// Its label avoids the name cluster_id, which a program may have in ConstLabels.
	clusterInfo = gauge("cluster_info", "1 for the cluster ID in the latest Metadata response.", "reported_id")
	startTime   = gauge("start_timestamp_seconds", "Unix time at which the collector was created.")

	// These names differ from kprom's buffered_fetch_*, so that both can share a namespace.
	bufferedRecords = gauge("buffered_records", "Records fetched but not yet returned.")
	bufferedBytes   = gauge("buffered_bytes", "Memory held by data that was fetched but not yet returned.")

	lastPoll       = gauge("poll_last_success_timestamp_seconds", "Unix time at which a poll last returned records.")
	ready          = gauge("ready", "1 if the consumer is able to consume, otherwise 0.")
	live           = gauge("live", "0 if the consumer has stopped permanently, otherwise 1.")
	causeAge       = gauge("health_cause_age_seconds", "How long a current health problem has lasted.", "cause")
	causeResources = gauge("health_cause_resources", "Partitions, topics or brokers that a current health problem affects.", "cause")
)

var (
	workerRecords        = counter("worker_records_finished_total", "Records that were handled, accepted by OnFailure, or written to the dead-letter topic.", "result")
	workerFailures       = counter("worker_record_failures_total", "Records of failed attempts.")
	workerCalls          = counter("worker_handler_calls_total", "Calls of the handler that have returned.")
	workerSeconds        = counter("worker_handler_seconds_total", "Total time of those calls.")
	workerRunning        = gauge("worker_running_handlers", "Handlers that are running.")
	workerUnfinished     = gauge("worker_unfinished_records", "Records polled but not yet finished.")
	workerOldestAge      = gauge("worker_oldest_record_age_seconds", "Time since the first attempt of the oldest unfinished record.", "topic", "partition")
	workerOldestOffset   = gauge("worker_oldest_record_offset", "Offset of that record.", "topic", "partition")
	workerOldestAttempts = gauge("worker_oldest_record_attempts", "Attempts of that record, including a running one.", "topic", "partition")
)

func workerMetrics() []*metric {
	return []*metric{workerRecords, workerFailures, workerCalls, workerSeconds, workerRunning, workerUnfinished, workerOldestAge, workerOldestOffset, workerOldestAttempts}
}

func consumerMetrics() []*metric {
	all := []*metric{
		recordsDelivered, bytesDelivered, recordsAborted, markers, expiredWaits, foundOutcomes, anomalies, lossEvents, clusterInfo, startTime,
		bufferedRecords, bufferedBytes, lastPoll, ready, live, causeAge, causeResources,
	}
	for _, g := range partitionGauges {
		all = append(all, g.metric)
	}
	return all
}
