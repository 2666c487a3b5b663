package markerwait

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/internal/recycle"
	"example.com/readcommitted/internal/scanned"
	"example.com/readcommitted/internal/stated"
)

// This file has the input and the result of a step.

// Input describes a response to a Wait.
type Input struct {
	Replica int32
	// ByName is set if the request had no topic ID, so that the response may be from a recreated topic.
	ByName                          bool
	LastStableOffset, HighWatermark int64

	Position int64 // a seek or an eviction is unlikely to go below it
	Room     int   // the bytes by which the wait may grow
	Conditions
}

// Conditions is the input that can change without a response.
type Conditions struct {
	NoLookAhead bool // the next request must be at read_committed
	// A look-ahead begins only once a batch has waited for Patience, as of Now.
	Patience time.Duration
	Now      time.Time

	// Only for a limited wait:
	HidesMarkers bool // the broker may serve no markers, or remove them at any time
	LeaderEpoch  int32
}

// Response has the valid batches of a response, with the verdicts of its list alone. A caller that needs only their
// final verdicts can leave Records nil.
type Response struct {
	scanned.Batches
	List      []kmsg.FetchResponseTopicPartitionAbortedTransaction
	Err       error  // of the batch after them
	Truncated []byte // the beginning of that batch, if the broker has cut it
	// Memory is that of the response, if it is reusable. Copies then come from its pool.
	Memory *recycle.Buffer
	// Loan saves those copies, unless it is nil.
	Loan Loan
}

// Decided holds consecutive batches with their final verdicts. They may refer to the response.
type Decided struct {
	scanned.Batches
	// Buffer has their bytes if those are a reusable copy. The caller must release it.
	Buffer *recycle.Buffer
	// MayBeWrong is set once the lists have decided any batch. Until then, no later marker can disprove a verdict.
	MayBeWrong bool
}

// Result is the effect of a response on a Wait.
type Result struct {
	Decided   []Decided // in offset order
	Next      int64     // follows the last decided batch
	Anomalies []abortset.Anomaly
	Stated    []stated.Outcome // the entries that have decided a batch
	Err       error            // Response.Err, if all records before that batch are decided

	UsedList      bool // its list counts, because its batches were decided or wait
	Advanced      bool // it had a complete batch at or after the fetch offset
	LeftUndecided bool // some of its batches are undecided
	Jumped        bool // the next request is a look-ahead, or does not begin where this response has ended
	LackedRoom    bool // they could not all be copied
	Released      int  // the size of the decided batches that earlier responses had brought
	// Borrowed has those that are still in such a response. Their loans no longer count them.
	Borrowed []Borrowed
	// Misses is positive if the response has reached the end of the log without the marker. It counts such responses.
	Misses int
	// Undecidable is the batch at Result.Next, if the log cannot show its outcome.
	Undecidable *Undecidable
	// Unconfirmed is the first batch that the lists have decided because its marker is missing, or nil.
	Unconfirmed *Undecidable
	// Expired counts the transactions that no list has, and whose wait has ended without their marker.
	Expired int

	reread bool // the batch at Result.Next and its marker must both be read again
}
