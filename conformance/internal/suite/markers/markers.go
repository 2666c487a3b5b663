// Package markers contains scenario family M, which checks
// transaction markers.
package markers

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
)

// Cases lists the scenarios of family M.
var Cases = []*harness.Case{
	{
		ID: "M-01", Name: "marker-shape", Class: harness.Should, Profile: harness.Standard, Typical: time.Second,
		Requirement: "a marker is a single-record control batch with the attributes, key and value defined by " +
			"KIP-98, and its epoch is at least that of the transaction's data",
		Consequence:  "clients that validate these fields fail, or a late marker ends a newer transaction",
		Precondition: "the log contains a committed and an aborted transaction, each with its marker",
		Log:          "0 committed | 1 commit | 2 aborted | 3 abort",
		KnownBugs:    "markers whose CRC is 0 (librdkafka's mock cluster), markers without a value (kfake of August 2026)",
		Run:          markerShape,
	},
	{
		ID: "M-02", Name: "universal-markers", Class: harness.Must, Profile: harness.Smoke, Typical: 3 * time.Second, Limit: 3 * time.Minute,
		Requirement:  "ending a transaction writes one marker of the correct type to each of its partitions, and none to other partitions",
		Consequence:  "a transaction is committed in one partition but aborted or left open indefinitely in another",
		Precondition: "each participating partition contains data from all three transactions",
		Log:          "in 8 of 12 partitions: 0 committed | 1 commit | 2 aborted | 3 abort | 4 committed | 5 commit",
		KnownBugs:    "KAFKA-19999, where a retried marker was rejected and the transaction stayed open",
		Run:          universalMarkers,
	},
	{
		ID: "M-03", Name: "marker-takes-offset", Class: harness.Must, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "a marker occupies one offset, and the next batch is acknowledged at the offset that it has in the log",
		Consequence:  "acknowledged offsets differ from the records' actual offsets",
		Harm:         harness.HarmOther,
		Precondition: "the marker was in the log before the next write",
		Log:          "0..1 committed | 2 commit | 3 committed | 4 commit | 5..6 aborted | 7 abort | 8 committed | 9 commit",
		Run:          markerOffsets,
	},
	{
		ID: "M-04", Name: "control-batch-delivery", Class: harness.Info, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "read_committed Fetch responses include markers, as read_uncommitted responses do",
		Consequence:  "consumers do not advance past the end of a transaction",
		Precondition: "read_uncommitted shows both markers",
		Log:          "0..1 p1 committed | 2 p2 aborted | 3 plain | 4 abort p2 | 5 commit p1",
		Run:          markerDelivery,
	},
	{
		ID: "M-05", Name: "write-marker-aborts-open", Class: harness.Must, Profile: harness.Extended, Typical: time.Second,
		Requirement:  "an administrator's ABORT marker ends the open transaction in that partition, and the coordinator's later marker has no effect",
		Consequence:  "a hanging transaction cannot be aborted, or aborting it exposes its records",
		Precondition: "DescribeProducers reported the first offset of the open transaction",
		Log:          "0 committed | 1 commit | 2..3 aborted | 4 abort by the administrator | 5 abort by the coordinator | 6 committed | 7 commit",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.DescribeProducers, 0), harness.RequiresAPI(kmsg.WriteTxnMarkers, 0), harness.RequiresAdmin},
		Run:          adminAbort,
	},
	{
		ID: "M-06", Name: "write-marker-stale-epoch", Class: harness.Should, Profile: harness.Extended, Typical: time.Second,
		Requirement:  "a marker with a stale producer epoch or coordinator epoch is rejected and not written",
		Consequence:  "a late marker from a former coordinator ends a newer transaction",
		Precondition: "DescribeProducers reported the open transaction with an epoch above 0",
		Log:          "0 committed | 1 commit | 2 open",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.DescribeProducers, 0), harness.RequiresAPI(kmsg.WriteTxnMarkers, 0), harness.RequiresAdmin},
		Run:          staleMarkers,
	},
	{
		ID: "M-07", Name: "write-marker-unknown-pid", Class: harness.Info, Profile: harness.Extended, Typical: time.Second,
		Requirement:  "a marker for an unknown producer ID affects neither the LSO nor the aborted transactions",
		Consequence:  "a stray marker hides or exposes other producers' records",
		Precondition: "the broker responded to WriteTxnMarkers",
		Log:          "0 committed | 1 commit | 2 abort for an unknown producer",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.WriteTxnMarkers, 0), harness.RequiresAdmin},
		Run:          unknownProducerMarker,
	},
	{
		ID: "M-08", Name: "end-retry", Class: harness.Must, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "a retried EndTxn has no effect, and an EndTxn for the opposite outcome is rejected",
		Consequence:  "a client that retries after a lost response changes the outcome, or receives an acknowledgement of the wrong outcome",
		Harm:         harness.HarmOther,
		Precondition: "the transaction's marker was in the log before the last attempts",
		Log:          "0..1 committed | 2 commit | 3 committed | 4 commit; and the same with an abort",
		KnownBugs:    "Tansu 0.6.0 acknowledges an abort after the commit",
		Run: func(t *harness.T) {
			for _, commit := range []bool{true, false} {
				endRetry(t, commit)
			}
		},
	},
	{
		ID: "M-09", Name: "commit-survives-client", Class: harness.Must, Profile: harness.Standard, Typical: 3 * time.Second, Limit: 2 * time.Minute,
		Requirement:  "a commit takes effect in all partitions or in none, even if the client disconnects before the response",
		Consequence:  "a transaction is committed in one partition and aborted in another",
		Precondition: "each EndTxn was sent, its connection closed without reading the response, and the producer then fenced; at least one commit took effect",
		Log:          "in 4 partitions, in each round: data | marker",
		Run:          commitAndDisconnect,
	},
}
