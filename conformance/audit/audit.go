// Package audit checks a broker's read_committed responses against the data that a
// topic already holds. It only reads: it needs READ on the topics and creates nothing.
//
// Each partition is read in chunks at read_uncommitted, where the markers give the
// outcome of every transaction. The same offsets are then fetched at read_committed,
// from several start offsets, and filtered as the Java client and kgo would. The
// results must agree, and the last stable offset (LSO) must match the open transactions.
// Each run of aborts by one producer is also probed for [OmittedTransactions].
//
// The log may change during an audit. A contradiction is reported only if the leader
// and the affected batch are unchanged afterwards; otherwise the range is read again.
// A replica is faulty only if it repeats a wrong response; see [Result.TransientFindings].
//
// Only leaders are read, unless [Options.Replicas] is set. Several known faults of Apache
// Kafka affect single replicas; see [KnownFault].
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

	"example.com/readcommitted/internal/kgovalue"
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
	// Replicas audits every in-sync replica, and compares their logs. It needs Fetch v11.
	// A replica that cannot be read or is out of sync makes the result [Inconclusive].
	Replicas bool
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

// Run audits the windows and returns the results in the same order.
// Failed requests and the end of ctx make a result [Inconclusive].
func Run(ctx context.Context, client *kgo.Client, windows []Window, options Options) []Result {
	options.Timeout = cmp.Or(options.Timeout, DefaultTimeout)
	shared := &cluster{client: client, options: options, unresponsive: map[target]outage{}, topics: map[string]describedTopic{}}
	shared.allowed = limits{maxBytes: kgovalue.FetchMaxBytes.Of(client), partitionMaxBytes: math.MaxInt32}
	if options.MaxPartitionBytes > 0 {
		shared.allowed.partitionMaxBytes = options.MaxPartitionBytes
	}
	if options.OnProgress == nil {
		shared.options.OnProgress = func(int64) {}
	}
	results := make([]Result, len(windows))
	if err := kgovalue.Verify(client); err != nil {
		for i, w := range windows {
			results[i] = Result{Window: w, Verdict: Inconclusive, Undecided: []string{err.Error()}}
		}
		return results
	}
	shared.slots = make(slots, max(1, cmp.Or(options.Parallel, DefaultParallel)))
	var running sync.WaitGroup
	for i, w := range windows {
		shared.slots.acquire()
		running.Go(func() {
			defer shared.slots.release()
			if options.Replicas {
				results[i] = auditReplicas(ctx, newSource(shared, w))
			} else {
				results[i] = auditLeader(ctx, newSource(shared, w))
			}
		})
	}
	running.Wait()
	shared.setLeaders(ctx, results)
	return results
}
