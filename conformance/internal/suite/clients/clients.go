// Package clients contains scenario family C, which checks
// consumer implementations.
package clients

import (
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// Cases are the scenarios of family C: readers, judged beside the cluster. A reader that does not get what
// the log has is at fault, unless the cluster's answers are wrong; then the
// finding is about the cluster.
var Cases = []*harness.Case{
	{
		ID: "C-01", Name: "three-way-compare", Class: harness.Must, Profile: harness.Smoke, Typical: 4 * time.Second, Limit: 3 * time.Minute,
		Requirement:  "a reader at read_committed hands out exactly the committed records of the log, in order, with their bytes",
		Consequence:  "applications work on aborted records, or never see committed ones",
		Precondition: "the logs hold committed, aborted and open transactions",
		Log:          "one partition for each of: overlapping runs, one producer with many ends, codecs, an open tail, an aborted tail, empty registrations, several partitions, markers in a later answer, null keys and values",
		KnownBugs:    "brod 659 (an aborted transaction between two committed ones), librdkafka 3020 (aborted and compressed), kafka-go 1332 (the list ignored)",
		Requires:     []harness.Prerequisite{harness.RequiresConsumer},
		Run:          func(t *harness.T) { compareEverywhere(t, model.ReadCommitted) },
	},
	{
		ID: "C-02", Name: "iso0-compare", Class: harness.Must, Profile: harness.Standard, Typical: 4 * time.Second, Limit: 3 * time.Minute,
		Requirement:  "a reader at read_uncommitted hands out every record of the log and no marker, in order, with their bytes",
		Consequence:  "tools that look at the whole log miss records, or take markers for records",
		Precondition: "the logs hold committed, aborted and open transactions",
		Log:          "as C-01",
		KnownBugs:    "kafka-go 659: markers handed out as records",
		Requires:     []harness.Prerequisite{harness.RequiresConsumer},
		Run:          func(t *harness.T) { compareEverywhere(t, model.ReadUncommitted) },
	},
	{
		ID: "C-03", Name: "seek-everywhere", Class: harness.Must, Profile: harness.Standard, Typical: 5 * time.Second, Limit: 5 * time.Minute,
		Requirement:  "a reader that begins at any offset hands out the same records from there on",
		Consequence:  "a restart or a seek loses records, or hands out aborted ones",
		Precondition: "300 offsets with committed and aborted transactions of several batches",
		Log:          "random: three producers whose transactions overlap, and plain records",
		KnownBugs:    "platformatic/kafka 391, which crashed where reading was resumed at an abort marker",
		TxnVersions:  harness.NewestTV,
		Requires:     []harness.Prerequisite{harness.RequiresConsumer},
		Run:          seekEverywhere,
	},
	{
		ID: "C-04", Name: "lag-and-end", Class: harness.Should, Profile: harness.Standard, Typical: time.Second, Limit: 2 * time.Minute,
		Requirement:  "a reader's end offset is the last stable offset, its position passes what it never hands out, and its lag is the difference",
		Consequence:  "lag never reaches zero, or is zero while there is something to read",
		Precondition: "a transaction was open behind an aborted one",
		Log:          "0..1 committed | 2 commit | 3..5 aborted | 6 abort | 7 open | 8 plain",
		KnownBugs:    "librdkafka 2539: lag stays at 1, the marker",
		TxnVersions:  harness.NewestTV,
		Requires:     []harness.Prerequisite{harness.RequiresConsumer, needTelling},
		Run:          lagAndEnd,
	},
	{
		ID: "C-05", Name: "start-at-marker", Class: harness.Must, Profile: harness.Standard, Typical: time.Second, Limit: 2 * time.Minute,
		Requirement:  "a reader that begins at a marker goes on with the next committed record",
		Consequence:  "a group whose commit passed a record but not the marker behind it cannot go on",
		Precondition: "the log has a commit marker, and an abort marker",
		Log:          "0 committed | 1 commit | 2 aborted | 3 abort | 4 abort of nothing | 5 plain | 6 committed | 7 commit",
		KnownBugs:    "platformatic/kafka 391 (crashed at an abort marker), kafkajs 403 (never left the last marker)",
		Requires:     []harness.Prerequisite{harness.RequiresConsumer},
		Run:          startAtMarker,
	},
	{
		ID: "C-06", Name: "progress-watchdog", Class: harness.Live, Profile: harness.Standard, Typical: 3 * time.Second, Limit: 3 * time.Minute,
		Requirement:  "a reader below the last stable offset never stands still for 10 s",
		Consequence:  "a partition is not read any more, and nothing says so",
		Precondition: "records were committed behind many markers, and more while the reader waited at the end",
		Log:          "0 plain | 40 aborted transactions | plain, and then one transaction after another",
		KnownBugs:    "kafkajs 1257 and Sarama before June 2018, which did not move over answers without a record for them",
		Exclusive:    true,
		Requires:     []harness.Prerequisite{harness.RequiresConsumer},
		Run:          progressWatchdog,
	},
	{
		ID: "C-07", Name: "leniency", Class: harness.Info, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "what readers make of answers that are wrong in a known way",
		Consequence:  "none: it tells which faults of a broker a reader forgives",
		Precondition: "a right answer with committed and aborted runs was recorded",
		TxnVersions:  harness.NewestTV,
		Requires:     []harness.Prerequisite{harness.RequiresConsumer},
		Run:          leniency,
	},
	{
		ID: "C-08", Name: "self-audit", Class: harness.Must, Profile: harness.Standard, Typical: 2 * time.Second, Limit: 2 * time.Minute,
		Requirement:  harness.AnomalyRequirement,
		Consequence:  harness.AnomalyConsequence,
		Precondition: "the markers of aborted transactions came after data of others, and after megabytes",
		Log:          "one producer with 20 transactions, each ended otherwise than the one before, beside one that stays open for all of them; then markers in a later answer than their data",
		Requires:     []harness.Prerequisite{harness.RequiresConsumer},
		Run:          selfAudit,
	},
}

// compareEverywhere compares the readers on every layout: while transactions
// are open, and when all are ended and a plain record closes the log.
func compareEverywhere(t *harness.T, isolation int8) {
	ps := t.NewPartitions(partitionsOf(readerLogs))
	seen := map[model.TxnOutcome]bool{}
	compare := func(p model.Partition) {
		w := t.ExpectedRecords(p, isolation)
		for _, run := range w.Log.Transactions {
			seen[run.Outcome] = true
		}
		t.CompareConsumersWith(w)
	}
	for _, l := range readerLogs {
		mine := ps[:l.partitions]
		ps = ps[l.partitions:]
		if closing := l.write(t, mine); closing != nil {
			for _, p := range mine {
				compare(p)
			}
			closing()
		}
		for _, p := range mine {
			t.WriteNonTransactional(p, 1)
			compare(p)
		}
	}
	t.Precondition(seen[model.Committed] && seen[model.Aborted] && seen[model.Open], "the logs do not show committed, aborted and open transactions")
}

func partitionsOf(logs []readerLog) int32 {
	n := 0
	for _, l := range logs {
		n += l.partitions
	}
	return int32(n)
}
