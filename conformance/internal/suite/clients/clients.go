// Package clients contains scenario family C, which checks
// consumer implementations.
package clients

import (
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// Cases lists the scenarios of family C. If a consumer's records differ from the
// log, the finding is attributed to the consumer, or to the cluster if its
// responses were incorrect.
var Cases = []*harness.Case{
	{
		ID: "C-01", Name: "three-way-compare", Class: harness.Must, Profile: harness.Smoke, Typical: 4 * time.Second, Limit: 3 * time.Minute, MarkersOptional: true,
		Requirement:  "a read_committed consumer returns exactly the committed records of the log, in order and unmodified",
		Consequence:  "applications process aborted records or miss committed records",
		Precondition: "the logs contain committed, aborted and open transactions",
		Log: "a separate log for each of: interleaved transactions, many transactions of one producer, codecs, an open tail, an " +
			"aborted tail, empty transactions, several partitions, markers in a later response, null keys and values",
		KnownBugs: "brod 659 (an aborted transaction between two committed ones), librdkafka 3020 " +
			"(compressed aborted batches), kafka-go 1332 (aborted transactions ignored)",
		Requires: []harness.Prerequisite{harness.RequiresConsumer},
		Run:      func(t *harness.T) { compareAllLayouts(t, model.ReadCommitted) },
	},
	{
		ID: "C-02", Name: "iso0-compare", Class: harness.Must, Profile: harness.Standard, Typical: 4 * time.Second, Limit: 3 * time.Minute,
		Requirement:  "a read_uncommitted consumer returns every data record of the log, in order and unmodified, and no markers",
		Consequence:  "tools that read the whole log miss records or treat markers as records",
		Precondition: "the logs contain committed, aborted and open transactions",
		Log:          "as in C-01",
		KnownBugs:    "kafka-go 659: markers were returned as records",
		Requires:     []harness.Prerequisite{harness.RequiresConsumer},
		Run:          func(t *harness.T) { compareAllLayouts(t, model.ReadUncommitted) },
	},
	{
		ID: "C-03", Name: "seek-everywhere", Class: harness.Must, Profile: harness.Standard, Typical: 5 * time.Second, Limit: 5 * time.Minute, MarkersOptional: true,
		Requirement:  "a consumer that starts at any offset returns exactly the committed records at or after that offset",
		Consequence:  "after a restart or a seek, the consumer loses records or returns aborted records",
		Precondition: "the log spans 300 offsets, with committed and aborted multi-batch transactions",
		Log:          "random: interleaved transactions of three producers, and non-transactional records",
		KnownBugs:    "platformatic/kafka 391: crashed when resuming at an abort marker",
		TxnVersions:  harness.NewestTV,
		Requires:     []harness.Prerequisite{harness.RequiresConsumer},
		Run:          seekEverywhere,
	},
	{
		ID: "C-04", Name: "lag-and-end", Class: harness.Should, Profile: harness.Standard, Typical: time.Second, Limit: 2 * time.Minute,
		Requirement:  "a consumer's end offset is the LSO, its position advances past markers and aborted records, and its lag is the end offset minus the position",
		Consequence:  "lag never reaches zero, or is zero while records remain unread",
		Precondition: "an open transaction followed an aborted transaction",
		Log:          "0..1 committed | 2 commit | 3..5 aborted | 6 abort | 7 open | 8 plain",
		KnownBugs:    "librdkafka 2539: lag stays at 1 because of the marker",
		TxnVersions:  harness.NewestTV,
		Requires:     []harness.Prerequisite{harness.RequiresConsumer, requiresPosition},
		Run:          lagAndEnd,
	},
	{
		ID: "C-05", Name: "start-at-marker", Class: harness.Must, Profile: harness.Standard, Typical: time.Second, Limit: 2 * time.Minute,
		Requirement:  "a consumer that starts at a marker continues with the next committed record",
		Consequence:  "a consumer group whose committed offset points at a marker makes no progress",
		Harm:         harness.HarmStall,
		Precondition: "the log contains a commit marker and an abort marker",
		Log:          "0 committed | 1 commit | 2 aborted | 3 abort | 4 abort of an empty transaction | 5 plain | 6 committed | 7 commit",
		KnownBugs:    "platformatic/kafka 391 (crashed at an abort marker), kafkajs 403 (never advanced past the last marker)",
		Requires:     []harness.Prerequisite{harness.RequiresConsumer},
		Run:          startAtMarker,
	},
	{
		ID: "C-06", Name: "progress-watchdog", Class: harness.Live, Profile: harness.Standard, Typical: 3 * time.Second, Limit: 3 * time.Minute,
		Requirement:  "a consumer positioned below the LSO never stalls for 10 s",
		Consequence:  "consumption of a partition stops without an error",
		Precondition: "records were committed after many markers, and again while the consumer waited at the end of the log",
		Log:          "0 plain | 40 aborted transactions | plain, and then one transaction after another",
		KnownBugs:    "kafkajs 1257, and Sarama before June 2018: the position did not advance past a response with no visible records",
		Exclusive:    true,
		Requires:     []harness.Prerequisite{harness.RequiresConsumer},
		Run:          progressWatchdog,
	},
	{
		ID: "C-07", Name: "leniency", Class: harness.Info, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "reports how consumers handle known kinds of incorrect Fetch response",
		Consequence:  "a faulty response gives the consumer wrong records, or stops it",
		Precondition: "a correct Fetch response with committed and aborted transactions was recorded",
		TxnVersions:  harness.NewestTV,
		Requires:     []harness.Prerequisite{harness.RequiresConsumer},
		Run:          leniency,
	},
	{
		ID: "C-08", Name: "self-audit", Class: harness.Must, Profile: harness.Standard, Typical: 2 * time.Second, Limit: 2 * time.Minute, MarkersOptional: true,
		Requirement:  harness.AnomalyRequirement,
		Consequence:  harness.AnomalyConsequence,
		Precondition: "abort markers were separated from their records by other producers' records and by megabytes of data",
		Log: "one producer alternately commits and aborts 20 transactions while another keeps a " +
			"transaction open; then markers in a later response than their records",
		Requires: []harness.Prerequisite{harness.RequiresConsumer},
		Run:      selfAudit,
	},
}

// compareAllLayouts runs C-01 or C-02. It checks the consumers against every log
// layout, first while transactions are open, then after all have ended and a
// non-transactional record has been appended.
func compareAllLayouts(t *harness.T, isolation int8) {
	ps := t.NewPartitions(partitionsOf(logLayouts))
	seen := map[model.TxnOutcome]bool{}
	compare := func(p model.Partition) {
		w := t.ExpectedRecords(p, isolation)
		for _, txn := range w.Log.Transactions {
			seen[txn.Outcome] = true
		}
		t.CompareConsumersWith(w)
	}
	for _, l := range logLayouts {
		partitions := ps[:l.partitions]
		ps = ps[l.partitions:]
		if finish := l.write(t, partitions); finish != nil {
			for _, p := range partitions {
				compare(p)
			}
			finish()
		}
		for _, p := range partitions {
			t.WriteNonTransactional(p, 1)
			compare(p)
		}
	}
	t.Precondition(seen[model.Committed] && seen[model.Aborted] && seen[model.Open], "the logs lack a committed, an aborted or an open transaction")
}

func partitionsOf(logs []logLayout) int32 {
	n := 0
	for _, l := range logs {
		n += l.partitions
	}
	return int32(n)
}
