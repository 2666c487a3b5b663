// Package protocol contains scenario family P, which checks
// the wire format of Fetch and ListOffsets.
package protocol

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
)

// Cases are the scenarios of family P: the shape of the protocol.
var Cases = []*harness.Case{
	{
		ID: "P-01", Name: "capability-probe", Class: harness.Info, Profile: harness.Standard, Typical: 100 * time.Millisecond,
		Requirement:  "what the cluster can do is known",
		Consequence:  "scenarios are skipped without a reason that anybody can check",
		Precondition: "every broker answered ApiVersions",
		TxnVersions:  harness.NewestTV,
		Run:          capabilities,
	},
	{
		ID: "P-02", Name: "iso0-list-absent", Class: harness.Must, Profile: harness.Smoke, Typical: time.Second,
		Requirement:  "an answer at read_uncommitted holds everything up to the high watermark, and no list of aborted transactions",
		Consequence:  "clients that apply the list whatever they asked for drop records",
		Precondition: "the log is as drawn",
		Log:          "0..1 p1 committed | 2 p2 aborted | 3 plain | 4 abort p2 | 5 commit p1",
		KnownBugs:    "kgo applied a list that came at read_uncommitted",
		Run:          uncommittedHasNoList,
	},
	{
		ID: "P-03", Name: "iso1-empty-list", Class: harness.Should, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "the list at read_committed is empty, not null, where nothing was aborted",
		Consequence:  "clients that take null for an answer at read_uncommitted may complain",
		Precondition: "the answer holds the plain records",
		Log:          "0..2 plain",
		KnownBugs:    "kfake answers null",
		TxnVersions:  harness.NewestTV,
		Run:          emptyList,
	},
	{
		ID: "P-04", Name: "mid-batch-offset", Class: harness.Must, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "a fetch from inside a batch begins with the batch that holds the offset",
		Consequence:  "readers that begin, or go on, inside a batch lose its records",
		Precondition: "the ten records of a transaction lie in one batch",
		Log:          "0..9 committed | 10 commit | 11..20 committed | 21 commit",
		KnownBugs:    "Tansu, at first",
		Run:          midBatchOffset,
	},
	{
		ID: "P-05", Name: "boundary-offsets", Class: harness.Must, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "offsets from the last stable offset to the high watermark are answered without an error and without data; those outside the log are OFFSET_OUT_OF_RANGE",
		Consequence:  "readers reset, and read all or nothing, while a transaction is open; or wait for ever at an offset that does not exist",
		Precondition: "the log start offset moved to 1, below an open transaction of three records at 2",
		Log:          "(0 deleted) | 1 plain | 2..4 open",
		KnownBugs:    "Tansu and Krabka answer without an error above the high watermark; Tansu cuts the connection at DeleteRecords",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.DeleteRecords, 0)},
		Run:          boundaryOffsets,
	},
	{
		ID: "P-06", Name: "version-sweep", Class: harness.Must, Profile: harness.Standard, Typical: 3 * time.Second,
		Requirement:  "every announced version of Fetch and ListOffsets tells the same of the same log",
		Consequence:  "what a client delivers depends on its age",
		Precondition: "the log is as drawn",
		Log:          "0..1 p1 committed | 2 p2 aborted | 3 plain | 4 abort p2 | 5 commit p1 | 6 open",
		Run:          versionSweep,
	},
	{
		ID: "P-07", Name: "incremental-session", Class: harness.Must, Profile: harness.Standard, Typical: 2 * time.Second, Limit: 3 * time.Minute,
		Requirement:  "answers in a fetch session hold every batch once, each with the list that covers it",
		Consequence:  "consumers, which use sessions by default, lose committed records, hand out aborted ones, or stop",
		Precondition: "the broker kept a session while 20 transactions ended",
		Log:          "0 committed | 1 commit | 2..3 aborted | 4 abort | and so on, 20 times",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.Fetch, 7)},
		Run:          incrementalSession,
	},
	{
		ID: "P-08", Name: "multi-partition-lists", Class: harness.Must, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "each partition of an answer has the entries of its own aborted transactions, with its own first offsets",
		Consequence:  "clients hand out aborted records in one partition and drop committed ones in another",
		Precondition: "one producer aborted in two of three partitions, at different offsets",
		Log:          "p0: 0..6 plain | 7 aborted | 8 abort; p1: 0 committed | 1 commit; p2: 0 aborted | 1 abort",
		Run:          listsOfPartitions,
	},
	{
		ID: "P-09", Name: "one-byte-walk", Class: harness.Must, Profile: harness.Standard, Typical: 3 * time.Second, Limit: 5 * time.Minute,
		Requirement:  "a reader whose limit is one byte gets every batch, one answer after the other, each with the list that covers it",
		Consequence:  "readers with small limits hand out aborted records, lose committed ones, or stop",
		Precondition: "50 interleaved transactions ended, some by a commit and some by an abort",
		KnownBugs:    "AutoMQ 754, where a read up to the end of a segment lost entries",
		Run:          oneByteWalk,
	},
	{
		ID: "P-10", Name: "compression-matrix", Class: harness.Must, Profile: harness.Standard, Typical: 3 * time.Second, Limit: 3 * time.Minute,
		Requirement:  "compression changes neither the records nor the producer ID, the epoch and the transactional bit of a batch",
		Consequence:  "clients cannot read the batch, or hand out aborted records that are compressed",
		Precondition: "the log holds compressed batches of a committed and of an aborted transaction",
		Log:          "0..1 p1 committed | 2 p2 aborted | 3 abort p2 | 4 commit p1, for each codec",
		KnownBugs:    "librdkafka 3020, which handed out aborted records only if they were compressed",
		Run:          compressionMatrix,
	},
	{
		ID: "P-11", Name: "ack-offset-truth", Class: harness.Must, Profile: harness.Standard, Typical: 2 * time.Second, Limit: 5 * time.Minute,
		Requirement:  "a record lies, unchanged, at the offset that its acknowledgement named",
		Consequence:  "applications keep offsets at which something else lies",
		Precondition: "200 batches were acknowledged",
		KnownBugs:    "Bufstream, by Jepsen's report, acknowledged with offset 0",
		Run:          acknowledgedOffsets,
	},
	{
		ID: "P-12", Name: "iso0-shows-all", Class: harness.Info, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "read_uncommitted shows aborted records and their marker",
		Consequence:  "the log cannot be judged by itself, only by what producers know",
		Precondition: "the aborted transaction is over: the last stable offset is the high watermark",
		Log:          "0 plain | 1..2 aborted | 3 abort",
		KnownBugs:    "Redpanda 6630, whose read_uncommitted hid aborted records",
		Run:          uncommittedShowsAll,
	},
	{
		ID: "P-13", Name: "small-limit-progress", Class: harness.Must, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "an answer holds at least the whole batch at the fetch offset, however small the limit is",
		Consequence:  "readers with a limit below the size of a batch stop for ever",
		Precondition: "a fetch without a small limit returns data at each offset",
		Log:          "0..1 plain | 2..3 plain | 4..5 plain",
		KnownBugs:    "Krabka answers nothing, for ever, unless the offset begins an index entry",
		TxnVersions:  harness.NewestTV,
		Run:          smallLimit,
	},
	{
		ID: "P-14", Name: "control-batch-crc", Class: harness.Must, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "the CRC of a control batch is right",
		Consequence:  "clients that check CRCs stop at the first marker",
		Precondition: "the log holds a commit marker and an abort marker",
		Log:          "0 committed | 1 commit | 2 aborted | 3 abort",
		KnownBugs:    "the mock cluster of librdkafka writes 0",
		Run:          controlBatchCRC,
	},
	{
		ID: "P-15", Name: "zero-wait", Class: harness.Should, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "a fetch that does not want to wait gets the data that is there",
		Consequence:  "clients that poll without waiting get nothing",
		Precondition: "a fetch that waits 20 ms returns data",
		Log:          "0..2 plain",
		KnownBugs:    "Tansu answers without the topic",
		TxnVersions:  harness.NewestTV,
		Run:          zeroWait,
	},
	{
		ID: "P-16", Name: "version-fallback", Class: harness.Info, Profile: harness.Standard, Typical: 100 * time.Millisecond,
		Requirement:  "ApiVersions is answered in the client's newest version, or in version 0 with what the broker has",
		Consequence:  "newer clients cannot connect until they are told an older version",
		Precondition: "a connection was made",
		KnownBugs:    "Tansu cuts the connection at v5, the mock cluster of librdkafka answers v3 in a form that nobody can read",
		TxnVersions:  harness.NewestTV,
		Run:          versionFallback,
	},
}
