// Package share contains scenario family G, which checks share groups (KIP-932). With
// share.isolation.level=read_committed the broker drops aborted records, not the client.
package share

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
)

// Cases lists the scenarios of family G, sorted by ID.
var Cases = inFamily(slices.Concat(safetyCases, progressCases))

// inFamily adds the settings that all scenarios have in common.
func inFamily(cases []*harness.Case) []*harness.Case {
	for _, c := range cases {
		c.Profile = harness.Share
		c.TxnVersions = harness.NewestTV
		c.DedicatedTopics = true // a member subscribes to a whole topic
		c.Limit = 4 * time.Minute
		c.Requires = append([]harness.Prerequisite{harness.RequiresShareGroups}, c.Requires...)
	}
	return cases
}

const (
	interleavedLog = "0..2 p1 | 3..5 p2 | 6 plain | 7..8 p2 | 9..10 p1 | 11 abort p2 | 12 commit p1 | 13..14 p2 | 15 commit p2 | 16..18 p1 | 19 abort p1"
	asWritten      = "every broker reports the group's isolation level, and the log is as written"
	wrongRecords   = "share consumers process aborted records, or never get committed ones"
)

var (
	movesStart    = []harness.Prerequisite{harness.RequiresAPI(kmsg.AlterShareGroupOffsets, 0), harness.RequiresAPI(kmsg.DeleteRecords, 0)}
	splitsBatches = []harness.Prerequisite{harness.RequiresAPI(kmsg.ShareFetch, harness.RecordLimitVersion)}
)

var safetyCases = []*harness.Case{
	{
		ID: "G-01", Name: "share-interleaved", Class: harness.Must, Typical: 5 * time.Second,
		Requirement:  "a share group acquires exactly the committed records at read_committed, and the aborted ones too at read_uncommitted",
		Consequence:  wrongRecords,
		Precondition: asWritten,
		Log:          interleavedLog,
		Run:          interleaved,
	},
	{
		ID: "G-02", Name: "share-open-transaction", Class: harness.Must, Typical: 4 * time.Second,
		Requirement:  "a share group acquires nothing at or above the LSO, and continues when the open transaction ends",
		Consequence:  "share consumers process records whose transaction may still abort",
		Precondition: asWritten,
		Log:          "plain | open | committed | plain | commit, then the same with an abort",
		Run:          openTransaction,
	},
	{
		ID: "G-03", Name: "share-start-inside", Class: harness.Must, Typical: 8 * time.Second,
		Requirement:  "a share group that starts inside a committed batch or an aborted transaction acquires the later committed records, and no aborted one",
		Consequence:  "after an offset reset or a deletion, " + wrongRecords,
		Precondition: "AlterShareGroupOffsets and DeleteRecords each moved the start into the first committed batch, and to the second aborted batch",
		Log:          interleavedLog,
		Requires:     movesStart,
		Run:          startInside,
	},
	{
		ID: "G-04", Name: "share-record-limits", Class: harness.Must, Typical: 7 * time.Second,
		Requirement:  "a share group acquires exactly the committed records if a record limit splits transactions and batches",
		Consequence:  "with a small max.poll.records, " + wrongRecords,
		Precondition: "a response acquired only a part of a batch",
		Log:          interleavedLog + " | 20 plain",
		Requires:     splitsBatches,
		Run:          recordLimits,
	},
	{
		ID: "G-05", Name: "share-release", Class: harness.Must, Typical: 8 * time.Second,
		Requirement:  "after a member releases its records or closes its share session, another acquires exactly the committed ones",
		Consequence:  "on a retry, " + wrongRecords,
		Precondition: asWritten,
		Log:          interleavedLog,
		Run:          releaseAndRedeliver,
	},
	{
		ID: "G-06", Name: "share-lock-expiry", Class: harness.Must, Typical: 20 * time.Second,
		Requirement:  "after a member's locks expire, another acquires exactly the committed records",
		Consequence:  "after a consumer hangs, " + wrongRecords,
		Precondition: asWritten,
		Log:          interleavedLog,
		Run:          lockExpiry,
	},
	{
		ID: "G-07", Name: "share-leader-change", Class: harness.Must, Typical: 6 * time.Second,
		Requirement:  "a new leader delivers the unacknowledged committed records to a share group, and no aborted or open one",
		Consequence:  "after a leader change, " + wrongRecords,
		Precondition: "another broker became leader while records were acquired and a transaction was open",
		Log:          "as in G-01, accepted | as in G-01, acquired | open | plain | the leader moves | abort",
		Requires:     harness.LeaderMovePrerequisites,
		Run:          leaderChange,
	},
	{
		ID: "G-08", Name: "share-compaction", Class: harness.Must, Typical: 20 * time.Second,
		Requirement:  "a share group acquires exactly the committed records that compaction has left",
		Consequence:  "on compacted topics, " + wrongRecords,
		Precondition: "compaction removed a record from the first batch",
		Log:          "k1..k3 p1 | k1 k3 p2 | k2 p1 | commit p1 | abort p2 | k3 k4 p3 | over one segment, committed | k1 p3 | abort p3 | k5 committed",
		Run:          compaction,
	},
	{
		ID: "G-09", Name: "share-random", Class: harness.Must, Typical: 10 * time.Second,
		Requirement:  "two members that accept and release at random acquire exactly the committed records of a random history",
		Consequence:  wrongRecords,
		Precondition: asWritten,
		Run:          randomHistory,
	},
}

var progressCases = []*harness.Case{
	{
		ID: "G-10", Name: "share-start-in-abort", Class: harness.Live, Typical: 35 * time.Second,
		Requirement:  "a share group that starts inside an aborted batch acquires the later committed records in time",
		Consequence:  "after an offset reset or a deletion, committed records are late, or lost once they have used up their delivery attempts",
		Precondition: "AlterShareGroupOffsets and DeleteRecords each moved the start to the second record",
		Log:          "0..1 aborted | 2 abort | 3 plain",
		KnownBugs:    "Apache Kafka 4.2.1 and 4.4.0 return UNKNOWN_SERVER_ERROR, and lock the records after the batch (SharePartition.fetchSubMap)",
		Requires:     movesStart,
		Run:          startInsideAbortedBatch,
	},
	{
		ID: "G-11", Name: "share-long-abort", Class: harness.Live, Typical: 35 * time.Second,
		Requirement:  "a share group acquires the committed records after a long aborted transaction in time",
		Consequence:  "one aborted transaction stops a share group's partition, without an error",
		Precondition: asWritten,
		Log:          "10,500 aborted | abort | plain",
		KnownBugs:    "Apache Kafka 4.2.1 and 4.4.0 stop after group.share.partition.max.record.locks aborted records (SharePartition.canAcquireRecords)",
		Run:          longAbort,
	},
	{
		ID: "G-12", Name: "share-tail", Class: harness.Live, Typical: 5 * time.Second,
		Requirement:  "a share group's lag passes the markers and aborted records at the end of the log, and so does its start offset by the next acknowledgement",
		Consequence:  "lag alerts and autoscalers see a backlog that no consumer can clear",
		Precondition: asWritten,
		Log:          "committed | commit | aborted | abort",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.DescribeShareGroupOffsets, 1)},
		Run:          tail,
	},
}
