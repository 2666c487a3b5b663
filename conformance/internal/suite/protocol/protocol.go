// Package protocol contains scenario family P, which checks
// the wire format of Fetch and ListOffsets.
package protocol

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
)

// Cases lists the scenarios of family P (wire protocol).
var Cases = []*harness.Case{
	{
		ID: "P-01", Name: "capability-probe", Class: harness.Info, Profile: harness.Standard, Typical: 100 * time.Millisecond, MarkersOptional: true,
		Requirement:  "the cluster reports its capabilities",
		Consequence:  "the reasons for skipped scenarios cannot be verified",
		Precondition: "every broker responded to ApiVersions",
		TxnVersions:  harness.NewestTV,
		Run:          capabilities,
	},
	{
		ID: "P-02", Name: "iso0-list-absent", Class: harness.Must, Profile: harness.Smoke, Typical: time.Second,
		Requirement:  "a read_uncommitted Fetch returns all batches up to the high watermark and lists no aborted transactions",
		Consequence:  "consumers that filter aborted transactions regardless of isolation level drop records",
		Precondition: "the log has the expected layout",
		Log:          "0..1 p1 committed | 2 p2 aborted | 3 plain | 4 abort p2 | 5 commit p1",
		KnownBugs:    "kgo filtered aborted transactions listed in a read_uncommitted response",
		Run:          uncommittedHasNoList,
	},
	{
		ID: "P-03", Name: "iso1-empty-list", Class: harness.Should, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "at read_committed, the aborted transactions list is empty, not null, if no transaction was aborted",
		Consequence:  "consumers that treat null as a read_uncommitted response may report an error",
		Precondition: "the response contains the non-transactional records",
		Log:          "0..2 plain",
		KnownBugs:    "kfake returns null",
		TxnVersions:  harness.NewestTV,
		Run:          emptyList,
	},
	{
		ID: "P-04", Name: "mid-batch-offset", Class: harness.Must, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "if the fetch offset is inside a batch, the response begins with that batch",
		Consequence:  "consumers that start or resume inside a batch lose its records",
		Precondition: "a transaction's ten records are in one batch",
		Log:          "0..9 committed | 10 commit | 11..20 committed | 21 commit",
		KnownBugs:    "early versions of Tansu",
		Run:          midBatchOffset,
	},
	{
		ID: "P-05", Name: "boundary-offsets", Class: harness.Must, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement: "a read_committed Fetch between the last stable offset and the high watermark returns no " +
			"error and no data; a Fetch outside the log returns OFFSET_OUT_OF_RANGE",
		Consequence:  "consumers reset their offsets while a transaction is open and reread or skip the log, or wait forever at a nonexistent offset",
		Harm:         harness.HarmOther,
		Precondition: "the log start offset advanced to 1, and an open transaction of three records starts at offset 2",
		Log:          "(0 deleted) | 1 plain | 2..4 open",
		KnownBugs:    "Tansu and Krabka return no error above the high watermark; Tansu closes the connection on DeleteRecords",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.DeleteRecords, 0)},
		Run:          boundaryOffsets,
	},
	{
		ID: "P-06", Name: "version-sweep", Class: harness.Must, Profile: harness.Standard, Typical: 3 * time.Second,
		Requirement:  "every advertised version of Fetch and ListOffsets returns the same results for the same log",
		Consequence:  "old and new clients deliver different records",
		Precondition: "the log has the expected layout",
		Log:          "0..1 p1 committed | 2 p2 aborted | 3 plain | 4 abort p2 | 5 commit p1 | 6 open",
		Run:          versionSweep,
	},
	{
		ID: "P-07", Name: "incremental-session", Class: harness.Must, Profile: harness.Standard, Typical: 2 * time.Second, Limit: 3 * time.Minute,
		Requirement:  "a fetch session returns every batch exactly once, with the matching aborted transactions",
		Consequence:  "consumers, which use fetch sessions by default, lose committed records, deliver aborted records, or stall",
		Precondition: "the broker maintained a fetch session while 20 transactions ended",
		Log:          "0 committed | 1 commit | 2..3 aborted | 4 abort | and so on, 20 times",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.Fetch, 7)},
		Run:          incrementalSession,
	},
	{
		ID: "P-08", Name: "multi-partition-lists", Class: harness.Must, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "each partition in a Fetch response lists only that partition's aborted transactions and first offsets",
		Consequence:  "consumers deliver aborted records in one partition and drop committed records in another",
		Precondition: "one producer aborted in two of three partitions, at different offsets",
		Log:          "p0: 0..6 plain | 7 aborted | 8 abort; p1: 0 committed | 1 commit; p2: 0 aborted | 1 abort",
		Run:          multiPartitionAbortedTxns,
	},
	{
		ID: "P-09", Name: "one-byte-walk", Class: harness.Must, Profile: harness.Standard, Typical: 3 * time.Second, Limit: 5 * time.Minute,
		Requirement:  "successive fetches with a one-byte limit return every batch, with the matching aborted transactions",
		Consequence:  "consumers with small fetch sizes deliver aborted records, lose committed records, or stall",
		Precondition: "50 interleaved transactions ended, with both commits and aborts",
		KnownBugs:    "AutoMQ 754: a read to the end of a segment omitted aborted transactions",
		Run:          oneByteWalk,
	},
	{
		ID: "P-10", Name: "compression-matrix", Class: harness.Must, Profile: harness.Standard, Typical: 3 * time.Second, Limit: 3 * time.Minute,
		Requirement:  "compression preserves a batch's records, producer ID, producer epoch and transactional flag",
		Consequence:  "consumers cannot decode compressed batches, or deliver aborted records from them",
		Precondition: "the log contains compressed batches from a committed and an aborted transaction",
		Log:          "0..1 p1 committed | 2 p2 aborted | 3 abort p2 | 4 commit p1, for each codec",
		KnownBugs:    "librdkafka 3020: aborted records were delivered only if they were compressed",
		Run:          compressionMatrix,
	},
	{
		ID: "P-11", Name: "ack-offset-truth", Class: harness.Must, Profile: harness.Standard, Typical: 2 * time.Second, Limit: 5 * time.Minute,
		Requirement:  "a record is stored unchanged at the offset returned in the Produce response",
		Consequence:  "applications store offsets that point to the wrong records",
		Precondition: "200 batches were acknowledged",
		KnownBugs:    "Bufstream acknowledged writes with offset 0, according to the Jepsen report",
		Run:          acknowledgedOffsets,
	},
	{
		ID: "P-12", Name: "iso0-shows-all", Class: harness.Info, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "a read_uncommitted Fetch returns aborted records and their marker",
		Consequence:  "the log cannot be verified without the producers' record of their writes",
		Precondition: "the abort completed and the last stable offset equals the high watermark",
		Log:          "0 plain | 1..2 aborted | 3 abort",
		KnownBugs:    "Redpanda 6630: aborted records were hidden at read_uncommitted",
		Run:          uncommittedShowsAll,
	},
	{
		ID: "P-13", Name: "small-limit-progress", Class: harness.Must, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "a Fetch response contains at least the complete batch at the fetch offset, regardless of the size limit",
		Consequence:  "consumers whose fetch size is smaller than a batch stall forever",
		Harm:         harness.HarmStall,
		Precondition: "a Fetch with the default size limit returns data at every offset",
		Log:          "0..1 plain | 2..3 plain | 4..5 plain",
		KnownBugs:    "Krabka never returns data unless the fetch offset starts an index entry",
		TxnVersions:  harness.NewestTV,
		Run:          smallLimit,
	},
	{
		ID: "P-14", Name: "control-batch-crc", Class: harness.Must, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "control batches have a valid CRC",
		Consequence:  "consumers that verify CRCs fail at the first marker",
		Harm:         harness.HarmStall,
		Precondition: "the log contains a commit marker and an abort marker",
		Log:          "0 committed | 1 commit | 2 aborted | 3 abort",
		KnownBugs:    "librdkafka's mock cluster writes a CRC of 0",
		Run:          controlBatchCRC,
	},
	{
		ID: "P-15", Name: "zero-wait", Class: harness.Should, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "a Fetch with a MaxWait of 0 returns the available data",
		Consequence:  "consumers that fetch with a MaxWait of 0 receive no records",
		Precondition: "a Fetch with a MaxWait of 20 ms returns data",
		Log:          "0..2 plain",
		KnownBugs:    "Tansu omits the topic from the response",
		TxnVersions:  harness.NewestTV,
		Run:          zeroWait,
	},
	{
		ID: "P-16", Name: "version-fallback", Class: harness.Should, Profile: harness.Standard, Typical: 100 * time.Millisecond, MarkersOptional: true,
		Requirement:  "the broker responds to a client's newest ApiVersions version, such as kgo's v5, or falls back to a v0 response that lists its supported versions",
		Consequence:  "newer clients cannot connect unless they are configured to use an older version",
		Precondition: "a connection was established",
		KnownBugs:    "Tansu closes the connection on v5, and KoP above v3; librdkafka's mock cluster returns a malformed response to v3",
		TxnVersions:  harness.NewestTV,
		Run:          versionFallback,
	},
}
