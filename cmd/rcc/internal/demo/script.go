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

// Action is what a step of a script does.
type Action int

const (
	Send   Action = iota // write records, beginning a transaction if none is open
	Commit               // end the producer's transaction
	Abort
)

// Step is one line of a script: what one producer does next.
type Step struct {
	Producer string
	Action   Action
	Records  int
}

// PlainProducer is the name of the producer without transactions.
const PlainProducer = "plain"

// writtenBatch is one batch that a script wrote.
type writtenBatch struct {
	producer    string
	first, last int64  // offsets, inclusive
	outcome     string // plain, open, committed, aborted
}

// Script writes one partition step by step and remembers what it wrote, so
// that a reader can be held against it. After every step it waits until the
// brokers show the step's effect: on Kafka before 4.0 a transaction's end
// returns before its marker can be seen.
type Script struct {
	topic         string
	prefix        string // of transactional IDs
	opts          []kgo.Opt
	admin         *kadm.Client
	clients       map[string]*producer
	batches       []writtenBatch
	markers       int64
	highWatermark int64 // high watermark after the last step
	recordCount   int   // number of the next record
}

func NewScript(topic, prefix string, admin *kadm.Client, opts []kgo.Opt) *Script {
	return &Script{topic: topic, prefix: prefix, admin: admin, opts: opts, clients: make(map[string]*producer)}
}

// Run runs the steps in order.
func (s *Script) Run(ctx context.Context, steps ...Step) error {
	for _, st := range steps {
		if err := s.step(ctx, st); err != nil {
			return fmt.Errorf("writing as %s: %w", st.Producer, err)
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
		end, outcome = kgo.TryAbort, "aborted"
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

// client returns the producer's own client, made at its first step.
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

// lastStableOffset is the last stable offset that follows from what was written.
func (s *Script) lastStableOffset() int64 {
	for _, b := range s.batches {
		if b.outcome == "open" {
			return b.first
		}
	}
	return s.highWatermark
}

// waitForOffsets waits until the brokers report the offsets that follow from what
// was written.
func (s *Script) waitForOffsets(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, cli.RequestTimeout)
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
			return fmt.Errorf("a marker does not show: high watermark %d, want %d; last stable offset %d, want %d: %w", high, s.highWatermark, stable, s.lastStableOffset(), ctx.Err())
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
		return 0, fmt.Errorf("no offsets of %s/0", s.topic)
	}
	return o.Offset, o.Err
}

// Close ends transactions that are still open, so that no coordinator has to
// wait for their timeout, and closes the clients.
func (s *Script) Close(ctx context.Context) {
	for name, client := range s.clients {
		if name != PlainProducer && s.inTransaction(name) {
			_ = client.EndTransaction(ctx, kgo.TryAbort) // the timeout does the same, later
		}
		client.Close()
	}
}

// lastReadable is the offset of the last record that read_committed shows now.
func (s *Script) lastReadable() int64 {
	last := int64(-1)
	for _, b := range s.batches {
		if b.last < s.lastStableOffset() && b.outcome != "aborted" {
			last = max(last, b.last)
		}
	}
	return last
}

// expected derives from what was written, all transactions having ended, the
// offsets of all records, those that read_committed shows, and how many
// records in how many batches it drops.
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

// producer is a client that writes each slice of records as one batch, so
// that a log has the same layout every time. It also is a hook of that client,
// since kgo moves the first records of a topic to their partition one by one
// when the topic's metadata arrives; a flush in the middle of that would split
// the batch.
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
		case err := <-results: // nothing was flushed: only a failure ends so early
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
