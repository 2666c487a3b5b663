// Package audit checks a broker's read_committed responses against the data that a
// topic already holds. It only reads: it needs READ on the topics and creates nothing.
//
// Each partition is read in chunks at read_uncommitted, where the markers give the
// outcome of every transaction. The same offsets are then fetched at read_committed,
// from several start offsets, and filtered as the Java client and kgo would. The
// results must agree, and the last stable offset (LSO) must match the open transactions.
//
// The log may change during an audit. A contradiction is reported only if the leader
// and the affected batch are unchanged afterwards; otherwise the range is read again.
//
// Memory use depends on the batch size and the number of concurrent transactions, not
// on the size of the window. If round trips limit the speed, up to 16 MiB per partition
// are read ahead. The chunks and their read_committed requests stay the same.
package audit

import (
	"cmp"
	"context"
	"math"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Window is an offset range of one partition.
type Window struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	From      int64  `json:"from"`
	Until     int64  `json:"until"` // exclusive
}

// Defaults of [Options].
const (
	DefaultParallel = 4
	DefaultTimeout  = time.Minute
)

// Options configures [Run]. The callbacks may be nil and are called concurrently.
type Options struct {
	// Parallel is the number of partitions that are read at a time.
	Parallel int
	// Timeout limits the retries of one request. The time that a quota makes it wait
	// does not count.
	Timeout time.Duration
	// MaxPartitionBytes, unless 0, limits the bytes that a Fetch requests. So does the
	// client's kgo.FetchMaxBytes, but not its kgo.FetchMaxPartitionBytes.
	MaxPartitionBytes int32
	// OnResponse receives the size of each response's record data. It may block to
	// limit the read rate.
	OnResponse func(ctx context.Context, bytes int)
	// OnProgress receives the number of offsets that were just finished.
	OnProgress func(offsets int64)
	// OnStall is called once for a request that has been failing for five seconds.
	OnStall func(w Window, err error)
	// IsFatal reports further errors that no retry can clear, such as those of a SASL
	// mechanism's credential provider. Rejected TLS handshakes and logins always are.
	IsFatal func(error) bool
}

// Verdict is the result of an audit.
type Verdict string

// Verdicts.
const (
	Pass         Verdict = "pass"
	Fail         Verdict = "fail"
	Inconclusive Verdict = "inconclusive"
	Empty        Verdict = "empty" // the window has no offsets, or is in a compacted tail
)

// MaxFindings is the number of findings after which the audit of a partition stops.
const MaxFindings = 10

// Result is the audit of one partition. It holds no record keys, values or headers.
type Result struct {
	// Window is the requested window, limited to the offsets that existed when the
	// partition's audit began.
	Window
	Verdict  Verdict   `json:"verdict"`
	Findings []Finding `json:"findings,omitempty"`
	// Undecided explains each part of the window that has no verdict.
	Undecided []string `json:"undecided,omitempty"`

	// Records, Committed and Aborted count only data below the LSO.
	Records   int64 `json:"records"`
	Committed int64 `json:"committed_transactions"`
	Aborted   int64 `json:"aborted_transactions"`
	// HeldBack counts the offsets at or above the LSO. The audit checks only that they
	// are not delivered.
	HeldBack int64 `json:"held_back_offsets"`
	// Responses counts the read_committed responses that were checked.
	Responses int64 `json:"responses"`
	// Bytes counts the record data received at both isolation levels.
	Bytes int64 `json:"bytes"`
}

// Finding is a wrong response.
type Finding struct {
	// Rule is the ID of the violated invariant, such as U3, or of the conformance
	// scenario that states the requirement.
	Rule        string `json:"rule"`
	Broker      int32  `json:"broker"`
	Offset      int64  `json:"offset"`
	Consequence string `json:"consequence"`
	Expected    string `json:"expected"`
	Observed    string `json:"observed"`
}

// Run audits the windows at their partitions' leaders and returns the results in the
// same order. Failed requests and the end of ctx make a result [Inconclusive].
func Run(ctx context.Context, client *kgo.Client, windows []Window, options Options) []Result {
	options.Timeout = cmp.Or(options.Timeout, DefaultTimeout)
	shared := &cluster{client: client, options: options, unresponsive: map[int32]bool{}, topics: map[string]describedTopic{}}
	shared.allowed = limits{maxBytes: client.OptValue(kgo.FetchMaxBytes).(int32), partitionMaxBytes: math.MaxInt32}
	if options.MaxPartitionBytes > 0 {
		shared.allowed.partitionMaxBytes = options.MaxPartitionBytes
	}
	results := make([]Result, len(windows))
	slots := make(chan struct{}, max(1, cmp.Or(options.Parallel, DefaultParallel)))
	var running sync.WaitGroup
	for i, w := range windows {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			results[i] = newAuditor(shared, w).run(ctx)
		})
	}
	running.Wait()
	return results
}

// Overall combines the verdicts of several partitions. It is [Inconclusive] if all are
// empty, because nothing was checked.
func Overall(results []Result) Verdict {
	seen := map[Verdict]bool{}
	for i := range results {
		seen[results[i].Verdict] = true
	}
	switch {
	case seen[Fail]:
		return Fail
	case seen[Inconclusive], !seen[Pass]:
		return Inconclusive
	}
	return Pass
}
