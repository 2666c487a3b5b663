package demo

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

// Action is the operation that a [Step] performs.
type Action int

// The actions of a step.
const (
	Send Action = iota // produce one batch, beginning a transaction if none is open
	Commit
	Abort
)

// Step is one operation by a named producer.
type Step struct {
	Producer string
	Action   Action
	Records  int
}

// PlainProducer is the name of the non-transactional producer.
const PlainProducer = "plain"

type writtenBatch struct {
	producer    string
	first, last int64  // offsets, inclusive
	outcome     string // "plain", "open", "committed" or "aborted"
}

// Script produces to partition 0 of a topic and records the batches, so that a
// consumer's results can be verified. After ending a transaction it waits until
// the marker is visible, because before Kafka 4.0 EndTxn can return earlier.
type Script struct {
	topic         string
	prefix        string // transactional ID prefix
	opts          []kgo.Opt
	admin         *kadm.Client
	clients       map[string]*producer
	batches       []writtenBatch
	markers       int64
	highWatermark int64 // expected value after the latest step
	recordCount   int
	timeout       time.Duration // of the wait for a step's offsets
}

// NewScript returns a script for the topic. Transactional IDs start with prefix.
func NewScript(topic, prefix string, admin *kadm.Client, opts []kgo.Opt) *Script {
	return &Script{topic: topic, prefix: prefix, admin: admin, opts: opts, timeout: cli.RequestTimeout, clients: make(map[string]*producer)}
}

// Run executes the steps in order.
func (s *Script) Run(ctx context.Context, steps ...Step) error {
	for _, st := range steps {
		if err := s.step(ctx, st); err != nil {
			return fmt.Errorf("producer %s: %w", st.Producer, err)
		}
	}
	return nil
}

func (s *Script) step(ctx context.Context, st Step) error {
	client, err := s.client(st.Producer)
	if err != nil {
		return err
	}
	if st.Action == Send {
		return s.send(ctx, client, st)
	}
	end, outcome := kgo.TryCommit, "committed"
	if st.Action == Abort {
		end = kgo.TryAbort
		outcome = "aborted"
	}
	if err := client.EndTransaction(ctx, end); err != nil {
		return err
	}
	for i := range s.batches {
		if b := &s.batches[i]; b.producer == st.Producer && b.outcome == "open" {
			b.outcome = outcome
		}
	}
	s.markers++
	s.highWatermark++
	return s.waitForOffsets(ctx)
}

// send writes one batch.
func (s *Script) send(ctx context.Context, client *producer, st Step) error {
	outcome := "plain"
	if st.Producer != PlainProducer {
		outcome = "open"
		if !s.inTransaction(st.Producer) {
			if err := client.BeginTransaction(); err != nil {
				return err
			}
		}
	}
	records := make([]*kgo.Record, st.Records)
	now := time.Now() // shared, because timestamp deltas change the compressed batch size
	for i := range records {
		records[i] = s.record(st.Producer)
		records[i].Timestamp = now
	}
	if err := client.send(ctx, records); err != nil {
		return err
	}
	last := records[len(records)-1].Offset
	s.batches = append(s.batches, writtenBatch{producer: st.Producer, first: records[0].Offset, last: last, outcome: outcome})
	s.highWatermark = last + 1
	return nil
}

func (s *Script) record(producer string) *kgo.Record {
	s.recordCount++
	n := strconv.Itoa(s.recordCount)
	return &kgo.Record{Topic: s.topic, Partition: 0, Key: []byte(producer), Value: []byte("record " + n)}
}

// client returns the named producer, creating it on first use.
func (s *Script) client(name string) (*producer, error) {
	if client, ok := s.clients[name]; ok {
		return client, nil
	}
	opts := s.opts
	if name != PlainProducer {
		opts = append(slices.Clone(opts), kgo.TransactionalID(s.prefix+name), kgo.TransactionTimeout(time.Minute))
	}
	client, err := newProducer(opts)
	if err != nil {
		return nil, err
	}
	s.clients[name] = client
	return client, nil
}

func (s *Script) inTransaction(producer string) bool {
	for _, b := range s.batches {
		if b.producer == producer && b.outcome == "open" {
			return true
		}
	}
	return false
}

// lastStableOffset returns the expected LSO.
func (s *Script) lastStableOffset() int64 {
	for _, b := range s.batches {
		if b.outcome == "open" {
			return b.first
		}
	}
	return s.highWatermark
}

// waitForOffsets waits until the broker reports the expected high watermark and
// LSO.
func (s *Script) waitForOffsets(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		high, err := s.listOffset(ctx, s.admin.ListEndOffsets)
		if err != nil {
			return err
		}
		stable, err := s.listOffset(ctx, s.admin.ListCommittedOffsets)
		if err != nil {
			return err
		}
		if high >= s.highWatermark && stable >= s.lastStableOffset() {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("waiting for a transaction marker: high watermark %d, want %d; last stable offset %d, want %d: %w", high, s.highWatermark, stable, s.lastStableOffset(), ctx.Err())
		case <-tick.C:
		}
	}
}

func (s *Script) listOffset(ctx context.Context, list func(context.Context, ...string) (kadm.ListedOffsets, error)) (int64, error) {
	offsets, err := list(ctx, s.topic)
	if err != nil {
		return 0, err
	}
	o, ok := offsets.Lookup(s.topic, 0)
	if !ok {
		return 0, fmt.Errorf("%s/0 is missing from the ListOffsets response", s.topic)
	}
	return o.Offset, o.Err
}

// Close aborts open transactions, so that they do not linger until their
// timeout, and closes the producers.
func (s *Script) Close(ctx context.Context) {
	for name, client := range s.clients {
		if name != PlainProducer && s.inTransaction(name) {
			_ = client.EndTransaction(ctx, kgo.TryAbort) // on failure, the transaction timeout aborts it
		}
		client.Close()
	}
}

// lastReadable returns the offset of the last record visible at read_committed,
// or -1.
func (s *Script) lastReadable() int64 {
	last := int64(-1)
	for _, b := range s.batches {
		if b.last < s.lastStableOffset() && b.outcome != "aborted" {
			last = max(last, b.last)
		}
	}
	return last
}

// expected returns the offsets of all records, the offsets visible at
// read_committed, and the numbers of aborted records and batches. All
// transactions must have ended.
func (s *Script) expected() (all, visible []int64, dropped, batches int64) {
	for _, b := range s.batches {
		for o := b.first; o <= b.last; o++ {
			all = append(all, o)
			if b.outcome == "aborted" {
				dropped++
			} else {
				visible = append(visible, o)
			}
		}
		if b.outcome == "aborted" {
			batches++
		}
	}
	return all, visible, dropped, batches
}

// producer writes each slice of records as a single batch, so that the log
// layout is reproducible. When a topic's metadata first arrives, kgo partitions
// the buffered records one at a time, and flushing midway would split the batch.
// The producer therefore uses a hook to wait until all records are partitioned.
type producer struct {
	*kgo.Client
	buffered atomic.Int64
	wake     chan struct{} // capacity 1
}

func newProducer(opts []kgo.Opt) (*producer, error) {
	p := &producer{wake: make(chan struct{}, 1)}
	client, err := kgo.NewClient(append(slices.Clone(opts),
		kgo.ManualFlushing(),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.WithHooks(p),
	)...)
	if err != nil {
		return nil, err
	}
	p.Client = client
	return p, nil
}

// OnProduceRecordPartitioned implements [kgo.HookProduceRecordPartitioned].
func (p *producer) OnProduceRecordPartitioned(*kgo.Record, int32) {
	p.buffered.Add(1)
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// send writes the records and sets their offsets.
func (p *producer) send(ctx context.Context, records []*kgo.Record) error {
	p.buffered.Store(0)
	results := make(chan error, len(records))
	for _, r := range records {
		p.Produce(ctx, r, func(_ *kgo.Record, err error) { results <- err })
	}
	for p.buffered.Load() < int64(len(records)) {
		select {
		case <-p.wake:
		case err := <-results: // a result before the flush is always a failure
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if err := p.Flush(ctx); err != nil {
		return err
	}
	for range records {
		if err := <-results; err != nil {
			return err
		}
	}
	return nil
}
