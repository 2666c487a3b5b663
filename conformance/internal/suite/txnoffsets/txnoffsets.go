// Package txnoffsets contains scenario family O, which checks
// transactional offset commits.
package txnoffsets

import (
	"cmp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
)

// Cases lists the scenarios of family O.
var Cases = slices.SortedFunc(slices.Values(slices.Concat(pendingOffsetCases, endTxnCases, copyLoopCases)), func(a, b *harness.Case) int { return cmp.Compare(a.ID, b.ID) })

// offsetPrerequisites returns the APIs that transactional offset commits require,
// including the given minimum OffsetFetch version.
func offsetPrerequisites(offsetFetchVersion int16) []harness.Prerequisite {
	return []harness.Prerequisite{
		harness.RequiresAPI(kmsg.AddOffsetsToTxn, 0), harness.RequiresAPI(kmsg.TxnOffsetCommit, 0), harness.RequiresAPI(kmsg.OffsetCommit, 2), harness.RequiresAPI(kmsg.OffsetFetch, offsetFetchVersion),
	}
}

var pendingOffsetCases = []*harness.Case{
	{
		ID: "O-01", Name: "pending-invisible", Class: harness.Must, Profile: harness.Smoke, Typical: time.Second, MarkersOptional: true,
		Requirement:  "OffsetFetch does not return a pending transactional offset, and returns UNSTABLE_OFFSET_COMMIT if stable offsets are required",
		Consequence:  "after a rebalance, the new consumer skips input whose results may be aborted, or reprocesses input whose results are about to be committed",
		Precondition: "offset 42 was read back before 77 was pending, and the transaction stayed open until both responses arrived",
		Log:          "group: 42 committed | 77 in an open transaction",
		KnownBugs:    "Krabka 0.4.0, Tansu 0.6.0 and librdkafka's mock cluster do not report that an offset is pending",
		Requires:     offsetPrerequisites(harness.MinOffsetFetchVersion), Run: pendingInvisible,
	},
	{
		ID: "O-03", Name: "first-ever-pending", Class: harness.Should, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "while a group's first offset is pending, OffsetFetch returns no offset, or UNSTABLE_OFFSET_COMMIT if stable offsets are required",
		Consequence:  "the partition's new consumer applies its offset reset policy while its predecessor's results are being committed",
		Precondition: "the offset was accepted, and the transaction stayed open until the responses arrived",
		Log:          "group: 77 in an open transaction, its first offset | abort",
		KnownBugs:    "kfake reports that the group does not exist; Krabka 0.4.0 and Tansu 0.6.0 report no offset",
		Requires:     offsetPrerequisites(harness.RequireStableVersion), Run: firstPending,
	},
	{
		ID: "O-04", Name: "other-partition-stable", Class: harness.Should, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "a pending offset for one partition does not make other partitions' offsets unstable",
		Consequence:  "one slow transaction keeps a whole group from starting",
		Precondition: "the same response reported the partition with the pending offset as unstable",
		Log:          "group: p0 at 42, p1 at 43 | p0 at 77 in an open transaction",
		KnownBugs:    "kfake, where all partitions of the group are unstable",
		Requires:     offsetPrerequisites(harness.RequireStableVersion), Run: otherStable,
	},
	{
		ID: "O-05", Name: "pending-released-by-timeout", Class: harness.Live, Profile: harness.Standard, Typical: 12 * time.Second, Limit: 2 * time.Minute, MarkersOptional: true,
		Requirement:  "an abandoned transaction's pending offset is discarded within 20 s after the transaction times out",
		Consequence:  "one crashed producer blocks its consumer group indefinitely",
		Precondition: "the offset was pending before the timeout and stayed pending until it expired",
		Log:          "group: 42 committed | 77 in a transaction that times out",
		KnownBugs:    "Tansu 0.6.0, where a transaction never times out",
		Requires:     offsetPrerequisites(harness.RequireStableVersion), Run: pendingTimesOut,
	},
	{
		ID: "O-07", Name: "stale-member", Class: harness.Should, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "TxnOffsetCommit is rejected for an unknown member, a wrong generation or a replaced static member (KIP-447)",
		Consequence:  "a consumer that lost its partitions commits offsets and results concurrently with their new owner",
		Precondition: "TxnOffsetCommit from the current group member was accepted",
		Log:          "group: a member in generation g | rejected: generation g+1, an unknown member, the replaced member",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.AddOffsetsToTxn, 0), harness.RequiresAPI(kmsg.TxnOffsetCommit, 3), harness.RequiresAPI(kmsg.JoinGroup, 5), harness.RequiresAPI(kmsg.SyncGroup, 3)},
		Run:          staleMembers,
	},
}

var endTxnCases = []*harness.Case{
	{
		ID: "O-02", Name: "commit-and-abort", Class: harness.Must, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "a transactional offset takes effect when the transaction commits, and never if it aborts",
		Consequence:  "input is skipped or reprocessed, although the results were written exactly once",
		Precondition: "each transaction stayed open until EndTxn was sent, and EndTxn was acknowledged",
		Log:          "group a: 42 committed | 77 in a transaction | commit; group b: the same | abort",
		KnownBugs:    "librdkafka's mock cluster loses the offsets of committed transactions",
		Requires:     offsetPrerequisites(harness.MinOffsetFetchVersion), Run: offsetsAfterEndTxn,
	},
	{
		ID: "O-06", Name: "plain-vs-pending-order", Class: harness.Info, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "if an offset is committed while a transactional offset is pending, OffsetFetch afterwards consistently returns one of the two",
		Consequence:  "a consumer resumes at an unpredictable offset",
		Precondition: "the transaction was open during the non-transactional OffsetCommit, and EndTxn was acknowledged",
		Log:          "group: 50 in a transaction | 60 committed outside | commit of the transaction",
		KnownBugs:    "brokers differ in which offset they keep",
		Requires:     offsetPrerequisites(harness.RequireStableVersion), Run: plainAfterPending,
	},
	{
		ID: "O-09", Name: "offsets-survive-commit", Class: harness.Must, Profile: harness.Smoke, Typical: time.Second, MarkersOptional: true,
		Requirement:  "a transaction can commit a group's first offset regardless of other open transactions, and the producer's next transaction can replace that offset",
		Consequence:  "read-process-write applications reprocess all their input after every restart",
		Precondition: "the transaction stayed open until EndTxn was sent, and EndTxn was acknowledged",
		Log: "group: 7 in a transaction, its first offset | commit | 8 in the next one | commit; repeated " +
			"for 7 with a record, and with an overlapping transaction, open or ended",
		KnownBugs: "librdkafka's mock cluster always loses the offset; Tansu 0.6.0 loses the next transaction's " +
			"offset, and the first offset if another transaction is open in the same partition",
		Requires: offsetPrerequisites(harness.MinOffsetFetchVersion), Run: firstOffsets,
	},
}
