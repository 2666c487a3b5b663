package systemtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// txnOutcome is the intended outcome of a record's transaction. It is part of
// the record value.
type txnOutcome string

const (
	nonTxn     txnOutcome = "plain"
	commit     txnOutcome = "commit"
	abort      txnOutcome = "abort"
	txnTimeout txnOutcome = "timeout" // aborted by the coordinator
	fenced     txnOutcome = "fenced"  // aborted by a new producer with the same transactional ID
)

func isCommitted(l rctest.LogRecord) bool {
	return strings.HasSuffix(l.Value, "/"+string(nonTxn)) || strings.HasSuffix(l.Value, "/"+string(commit))
}

func transactionOf(l rctest.LogRecord) string {
	parts := strings.SplitN(l.Value, "/", 3)
	return parts[0] + "/" + parts[1]
}

// expectedLog tracks the records that the writers produced to one topic, and
// each partition's end offset including markers.
type expectedLog struct {
	c     *kafkatest.Cluster
	topic string

	mu        sync.Mutex
	records   map[int32][]rctest.LogRecord
	ends      map[int32]int64
	abandoned map[string]bool // "producer/transaction" keys aborted regardless of their intended outcome
}

func newExpectedLog(t *testing.T, c *kafkatest.Cluster, config kafkatest.TopicConfig) *expectedLog {
	t.Helper()
	return expectedLogOf(c, c.Topic(t, config))
}

func expectedLogOf(c *kafkatest.Cluster, topic string) *expectedLog {
	return &expectedLog{c: c, topic: topic, records: map[int32][]rctest.LogRecord{}, ends: map[int32]int64{}, abandoned: map[string]bool{}}
}

func (l *expectedLog) addRecords(partition int32, base int64, values []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, v := range values {
		l.records[partition] = append(l.records[partition], rctest.LogRecord{Offset: base + int64(i), Value: v})
	}
	l.ends[partition] += int64(len(values))
}

func (l *expectedLog) addMarker(partition int32) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ends[partition]++
}

// end returns the partition's expected log end offset.
func (l *expectedLog) end(partition int32) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.ends[partition]
}

// waitStable waits until the partition's LSO reaches the expected end offset,
// and returns that offset.
func (l *expectedLog) waitStable(t *testing.T, partition int32) int64 {
	t.Helper()
	end := l.end(partition)
	l.c.WaitLSO(t, l.topic, partition, end)
	return end
}

// waitStableAfterFaults is like waitStable, but takes the end offset from the
// broker. After a failure or leader change, a coordinator may write a marker
// twice.
func (l *expectedLog) waitStableAfterFaults(t *testing.T, partition int32) int64 {
	t.Helper()
	kafkatest.Wait(t, "all transactions to end", func(ctx context.Context) (string, bool) {
		lso, err := l.c.LSO(ctx, l.topic, partition)
		if err != nil {
			return err.Error(), false
		}
		hw, err := l.c.HW(ctx, l.topic, partition)
		if err != nil || lso < hw || lso < l.end(partition) {
			return fmt.Sprintf("last stable offset %d, high watermark %d, %v", lso, hw, err), false
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		l.ends[partition] = lso
		return "", true
	})
	return l.end(partition)
}

// visible returns the records in [from, end) that a consumer must receive.
func (l *expectedLog) visible(partition int32, uncommitted bool, from, end int64) []rctest.LogRecord {
	l.mu.Lock()
	defer l.mu.Unlock()
	var seen []rctest.LogRecord
	for _, n := range l.records[partition] {
		if n.Offset >= from && n.Offset < end && (uncommitted || isCommitted(n) && !l.abandoned[transactionOf(n)]) {
			seen = append(seen, n)
		}
	}
	slices.SortFunc(seen, func(a, b rctest.LogRecord) int { return cmp.Compare(a.Offset, b.Offset) })
	return seen
}

// writer writes self-describing values. It is not safe for concurrent use.
type writer struct {
	l       *expectedLog
	p       *kafkatest.Producer
	name    string
	txn     int
	outcome txnOutcome
	index   int
	parts   map[int32]bool

	codec      kgo.CompressionCodec
	paddingKey []byte   // key of every record, to make batches large
	keys       []string // record keys, used round-robin
	timestamp  int64
}

// writer returns a transactional writer.
func (l *expectedLog) writer(t *testing.T, name string, config kafkatest.ProducerConfig) *writer {
	t.Helper()
	if config.TransactionalID == "" {
		config.TransactionalID = kafkatest.Name(t)
	}
	return &writer{l: l, p: l.c.Producer(t, config), name: name, parts: map[int32]bool{}}
}

// nonTxnWriter returns an idempotent, non-transactional writer.
func (l *expectedLog) nonTxnWriter(t *testing.T, name string) *writer {
	t.Helper()
	p := l.c.Producer(t, kafkatest.ProducerConfig{Idempotent: true})
	return &writer{l: l, p: p, name: name, outcome: nonTxn, parts: map[int32]bool{}}
}

// begin starts a transaction with the given intended outcome.
func (w *writer) begin(f txnOutcome) *writer {
	w.txn++
	w.outcome = f
	w.index = 0
	return w
}

// batch writes n values as one batch.
func (w *writer) batch(t *testing.T, partition int32, n int) {
	t.Helper()
	values, b := w.next(n)
	base := w.p.Produce(t, w.l.topic, partition, b)
	w.l.addRecords(partition, base, values)
	w.parts[partition] = true
}

// tryBatch is like batch, but tolerates broker failures. It returns a
// non-retriable error, after which the batch may or may not be in the log.
func (w *writer) tryBatch(t *testing.T, partition int32, n int) (err error) {
	t.Helper()
	if !w.parts[partition] && strings.HasPrefix(w.l.c.Local().Version(), "3.") {
		w.p.Add(t, w.l.topic, partition)
	}
	values, b := w.next(n)
	w.parts[partition] = true
	kafkatest.WaitWithTimeout(t, 3*kafkatest.Timeout, "a batch to be acknowledged", func(ctx context.Context) (string, bool) {
		var base int64
		if base, err = w.p.TryProduce(ctx, w.l.topic, partition, b); err == nil {
			w.l.addRecords(partition, base, values)
			return "", true
		}
		var broker *kerr.Error
		fatal := errors.As(err, &broker) && !broker.Retriable && !errors.Is(err, kerr.ConcurrentTransactions)
		return err.Error(), fatal
	})
	return err
}

// abandon fences the producer with a new one, which aborts the open transaction
// regardless of its intended outcome.
func (w *writer) abandon(t *testing.T, id string) {
	t.Helper()
	w.l.mu.Lock()
	w.l.abandoned[fmt.Sprintf("%s/%d", w.name, w.txn)] = true
	w.l.mu.Unlock()
	w.p = w.l.c.Producer(t, kafkatest.ProducerConfig{TransactionalID: id, Timeout: 5 * kafkatest.Timeout})
	w.recordMarkers()
}

// next returns the next n values and their batch.
func (w *writer) next(n int) ([]string, kafkatest.Batch) {
	values := make([]string, n)
	for i := range values {
		values[i] = fmt.Sprintf("%s/%d/%d/%s", w.name, w.txn, w.index, w.outcome)
		w.index++
	}
	b := kafkatest.Values(values...).With(w.codec)
	b.Timestamp = w.timestamp
	for i := range b.Records {
		b.Records[i].Key = w.paddingKey
		if len(w.keys) > 0 {
			b.Records[i].Key = []byte(w.keys[i%len(w.keys)])
		}
	}
	return values, b
}

// end commits or aborts the transaction according to its intended outcome.
func (w *writer) end(t *testing.T) {
	t.Helper()
	if w.outcome == commit {
		w.p.Commit(t)
	} else {
		w.p.Abort(t)
	}
	w.recordMarkers()
}

// recordMarkers adds the finished transaction's markers to the expected log.
func (w *writer) recordMarkers() {
	for p := range w.parts {
		w.l.addMarker(p)
	}
	clear(w.parts)
}

// writeTxn writes a complete transaction to one partition, with batches of the
// given sizes.
func (w *writer) writeTxn(t *testing.T, partition int32, f txnOutcome, sizes ...int) {
	t.Helper()
	w.begin(f)
	for _, n := range sizes {
		w.batch(t, partition, n)
	}
	w.end(t)
}

// writeTxnPairs writes n pairs of an aborted and a committed transaction to each
// partition.
func writeTxnPairs(t *testing.T, w *writer, n int, partitions ...int32) {
	t.Helper()
	for range n {
		for _, p := range partitions {
			w.writeTxn(t, p, abort, 3)
			w.writeTxn(t, p, commit, 4)
		}
	}
}
