// Package storage contains scenario family S, which checks
// transactions under compaction and deletion.
package storage

import (
	"cmp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
)

// Cases lists the scenarios of family S, sorted by ID. Segment layout,
// compaction and deletion must not change the visibility of the remaining
// records.
var Cases = slices.SortedFunc(slices.Values(slices.Concat(segmentCases, compactionCases, deletionCases)),
	func(a, b *harness.Case) int { return cmp.Compare(a.ID, b.ID) })

// segmentCases lists the scenarios for multi-segment logs.
var segmentCases = []*harness.Case{
	{
		ID: "S-01", Name: "marker-in-later-segment", Class: harness.Must, Profile: harness.Standard, Typical: 2 * time.Second, Limit: 3 * time.Minute,
		Requirement:  "a Fetch response with records of an aborted transaction lists that transaction, even if the abort marker is two segments later",
		Consequence:  "consumers with typical fetch limits return the records of a long-running transaction that was aborted",
		Precondition: "the topic has a small segment.bytes, and a response with records of the transaction ends more than two segments before the marker",
		Log:          "aborted | over one segment, committed | aborted | over one segment, aborted | aborted | over one segment, committed | abort",
		KnownBugs:    "aborted transactions were read from only one segment's index (Redpanda 3001, 3115, 5381 and 7819; AutoMQ 754)",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.DescribeConfigs, 0)},
		Run:          markerInLaterSegment,
	},
	{
		ID: "S-02", Name: "fetch-spans-segments", Class: harness.Must, Profile: harness.Standard, Typical: 2 * time.Second, Limit: 3 * time.Minute,
		Requirement:  "a Fetch response lists exactly the aborted transactions in its range, wherever it starts and however many segments it spans",
		Consequence:  "consumers return aborted records or drop committed records at segment boundaries",
		Precondition: "the topic has a small segment.bytes, and the log is larger than three segments",
		Log:          "aborted | over one segment, committed | aborted | over one segment, aborted | aborted | over one segment, committed | abort",
		KnownBugs:    "the aborted transactions of several segments were merged incorrectly (Redpanda 3001)",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.DescribeConfigs, 0)},
		Run:          fetchSpansSegments,
	},
	{
		ID: "S-08", Name: "tiered-seam", Class: harness.Must, Profile: harness.Extended, Typical: 3 * time.Minute, Limit: 10 * time.Minute,
		Requirement:  "Fetch responses from remote storage, from the local log and across their boundary list the same aborted transactions as before tiering",
		Consequence:  "consumers that read old data return aborted records",
		Precondition: "at most one segment is still local, and the log start offset is 0",
		Log:          "as in S-01, with all but the last segment in remote storage",
		KnownBugs:    "KAFKA-17801: remote reads listed too few aborted transactions; Apache Kafka 3.7.2 fails this scenario",
		Requires:     []harness.Prerequisite{harness.RequiresTiering, harness.RequiresAPI(kmsg.DescribeConfigs, 0)},
		TxnVersions:  harness.NewestTV,
		Run:          tieredSeam,
	},
}

// compactionCases lists the scenarios for compacted logs. Their duration depends
// on the log cleaner's schedule.
var compactionCases = []*harness.Case{
	{
		ID: "S-03", Name: "compaction-safe", Class: harness.Must, Profile: harness.Extended, Typical: 20 * time.Second, Limit: 5 * time.Minute,
		Requirement:  "after compaction, a read_committed consumer receives the last committed value of each key and no aborted value",
		Consequence:  "tables built from compacted topics lose keys or contain values that were never committed",
		Precondition: "the topic configs were applied, and compaction removed superseded committed records",
		Log:          "k1..k50 committed | k1..k50 aborted, by five producers | k1..k25 committed | some aborted across a segment boundary | ...",
		KnownBugs:    "KAFKA-8351 and KAFKA-13727: the log cleaner lost track of a transaction; KAFKA-14055: it confused one marker with another",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.DescribeConfigs, 0)},
		Run:          compactionSafe,
	},
	{
		ID: "S-04", Name: "markers-expire", Class: harness.Must, Profile: harness.Extended, Typical: time.Minute, Limit: 8 * time.Minute,
		Requirement:  "compaction removes an abort marker only after removing all records of its transaction",
		Consequence:  "aborted records become visible, or block consumers indefinitely after a broker restart",
		Precondition: "the topic configs were applied, and compaction removed an abort marker",
		Log:          "as in S-03, with delete.retention.ms=1, repeated for several rounds",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.DescribeConfigs, 0)},
		Run:          markersExpire,
	},
	{
		ID: "S-10", Name: "compact-with-open", Class: harness.Should, Profile: harness.Extended, Typical: 20 * time.Second, Limit: 5 * time.Minute,
		Requirement:  "compaction removes nothing at or after the first offset of an open transaction, and respects the transaction's outcome once it ends",
		Consequence:  "the committed value of a key is removed in favour of a value that is later aborted",
		Precondition: "the topic configs were applied, and compaction removed superseded committed records before the open transaction",
		Log:          "k1..k20 committed twice | k1..k10 open | k11..k20 open, by another producer | k21..k40 committed twice",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.DescribeConfigs, 0)},
		Run:          compactWithOpen,
	},
}

// deletionCases lists the scenarios for record and topic deletion.
var deletionCases = []*harness.Case{
	{
		ID: "S-05", Name: "deleterecords-mid-aborted", Class: harness.Must, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "after DeleteRecords removes the start of an aborted transaction, Fetch responses still list the transaction as aborted",
		Consequence:  "consumers that read from the log start offset return aborted records",
		Precondition: "the log start offset is inside the transaction, and a fetch from that offset returns records of the transaction",
		Log:          "0..1 committed | 2 commit | 3..4 aborted | 5 committed | 6..8 aborted | 9 aborted | 10 commit | 11 abort | 12..13 committed | 14 commit; then deleted below 6, 7, 9 and 10",
		KnownBugs:    "Tansu 0.6.0 closes the connection",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.DeleteRecords, 0)},
		Run:          deleteInsideAborted,
	},
	{
		ID: "S-06", Name: "deleterecords-past-open", Class: harness.Should, Profile: harness.Standard, Typical: 2 * time.Second,
		Requirement: "after DeleteRecords removes the start of an open transaction, the LSO is not below the log start offset, " +
			"the remaining records stay hidden while it is open, and it can still commit or abort",
		Consequence:  "consumers receive uncommitted records or are blocked indefinitely",
		Precondition: "the log start offset is inside the open transaction",
		Log:          "0..1 open | 2 plain | 3..4 open | 5 plain; then deleted below 2, 3 and 4; then committed, or aborted",
		KnownBugs:    "kfake as of 2026-09: the LSO stays below the log start offset",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.DeleteRecords, 0)},
		Run: func(t *harness.T) {
			for _, commit := range []bool{true, false} {
				deletePastOpen(t, commit)
			}
		},
	},
	{
		ID: "S-07", Name: "emptied-log", Class: harness.Must, Profile: harness.Standard, Typical: time.Second,
		Requirement: "after all records are deleted, the log start offset, LSO and high watermark are equal, a " +
			"fetch at that offset succeeds, and new records continue from it",
		Consequence:  "consumers of an empty partition reset their offset or get an error",
		Harm:         harness.HarmOther,
		Precondition: "the log start offset equals the log end offset",
		Log:          "0..1 committed | 2 commit | 3..4 aborted | 5 abort; then deleted below 6; then 6..7 committed | 8 commit | 9 aborted | 10 abort",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.DeleteRecords, 0)},
		Run:          emptiedLog,
	},
	{
		ID: "S-09", Name: "recreate-topic", Class: harness.Must, Profile: harness.Standard, Typical: 3 * time.Second, Limit: 2 * time.Minute,
		Requirement: "a transaction that was open when its topic was deleted does not hold back the LSO of a " +
			"recreated topic, and ending it does not affect the new topic's records",
		Consequence:     "consumers of the new topic are blocked indefinitely, receive uncommitted records or lose committed records",
		Precondition:    "the transaction held back the old topic's LSO, and the new topic has a different ID or starts at offset 0",
		Log:             "deleted: 0..1 open; new: 0 plain | 1 open, by another producer | the old transaction ends",
		DedicatedTopics: true,
		Requires:        []harness.Prerequisite{harness.RequiresAPI(kmsg.DeleteTopics, 0)},
		Run: func(t *harness.T) {
			for _, commit := range []bool{true, false} {
				recreateTopic(t, commit)
			}
		},
	},
}
