package main

// This file applies each record to PostgreSQL exactly once. Copy it unchanged.
//
// A transaction stores a batch's results with the offset after it. That alone is not enough: a COMMIT can
// succeed after its timeout, an old owner can write beside the new one, and a crash or a failover can undo
// commits. Offsets have gaps, so a record's offset cannot show which of these has happened. Each member
// therefore remembers the offset that it expects: the loaded one, and then the end of its last batch.
//
//	stored == expected   apply the batch
//	stored >  expected   an earlier attempt or another member has written: skip the records below stored
//	stored <  expected   the database has gone back: start again, at the stored offsets

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

// OffsetsTable creates the table that a Sink needs. A partition without a row starts at the beginning of its log.
const OffsetsTable = `CREATE TABLE IF NOT EXISTS kafka_offsets (
	group_id text, topic text, partition integer, PRIMARY KEY (group_id, topic, partition),
	next_offset bigint NOT NULL DEFAULT 0, leader_epoch integer NOT NULL DEFAULT -1, topic_id text NOT NULL DEFAULT '');`

// ErrLogChanged means that the database has the results of records that Kafka no longer has.
var ErrLogChanged = errors.New("the stored offsets do not match Kafka's log")

// Sink writes the records of a consumer group to PostgreSQL.
type Sink struct {
	DB        *pgxpool.Pool // its size limits the number of concurrent batches
	Group     string
	BatchSize int
	Timeout   time.Duration // of one transaction
	// Apply writes the results of one partition's records, only through tx. A plain error is retried without end.
	Apply func(ctx context.Context, tx pgx.Tx, records []*kgo.Record) error
	// Started is optional. It gets each new worker, which replaces the previous one for health and metrics.
	Started func(*rcworker.Worker)
}

// Run is like rcworker's Run, and can also fail with ErrLogChanged. opts name the brokers and the topics.
// Run replaces their start offsets, and their callbacks for revoked and lost partitions.
func (s Sink) Run(ctx context.Context, opts ...kgo.Opt) error {
	return s.runMembers(ctx, func(ctx context.Context, m *member) error {
		w, err := rcworker.New(rcworker.Config{
			HandleBatch: m.write, BatchSize: s.BatchSize, BatchBytes: 4 << 20, Order: rcworker.ByPartition, Retries: math.MaxInt,
			Concurrency: max(1, int(s.DB.Config().MaxConns)-1), // one connection is for reading offsets
		}, slices.Concat(opts, m.options())...)
		if err != nil {
			return err
		}
		if s.Started != nil {
			s.Started(w)
		}
		return w.Run(ctx)
	})
}

// runMembers calls consume, and again with a new member whenever the offsets must be loaded again.
func (s Sink) runMembers(ctx context.Context, consume func(context.Context, *member) error) error {
	if s.Timeout < time.Millisecond {
		return errors.New("a Sink needs a Timeout")
	}
	for {
		m := &member{Sink: s}
		m.valid, m.invalidate = context.WithCancelCause(context.Background())
		err := m.run(ctx, consume)
		switch cause := context.Cause(m.valid); {
		case errors.Is(cause, ErrLogChanged):
			return cause
		case cause == nil:
			return err
		case ctx.Err() == nil:
			slog.Warn("starting again at the stored offsets", "cause", cause)
		}
		if !pause(ctx) {
			return nil
		}
	}
}

// pause is the delay before a restart, and between two checks. It returns false if ctx has ended.
func pause(ctx context.Context) bool {
	select {
	case <-ctx.Done():
	case <-time.After(2 * time.Second):
	}
	return ctx.Err() == nil
}

// member holds the expected offsets of one consumer.
type member struct {
	Sink
	consumer   *rcconsumer.Consumer
	owned      sync.Map        // from partition to *assignment
	valid      context.Context // once it has ended, the member starts no write
	invalidate context.CancelCauseFunc
}

type partition struct {
	topic string
	id    int32
}

type assignment struct {
	topicID  string
	expected atomic.Int64
	failures int // of the current batch
}

type storedOffset struct {
	next    int64
	epoch   int32
	topicID string
}

func (m *member) run(ctx context.Context, consume func(context.Context, *member) error) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	context.AfterFunc(m.valid, stop)
	if _, err := m.read(ctx); err != nil { // wait outside the group
		return m.fail(err)
	}
	go func() {
		for pause(ctx) {
			m.check(ctx)
		}
	}()
	return consume(ctx, m)
}

// fail ends the member. Its result prevents the retries that would delay the worker's stop.
func (m *member) fail(cause error) error {
	m.invalidate(cause)
	return rcworker.Permanent(cause)
}

func (m *member) options() []kgo.Opt {
	forget := func(_ context.Context, _ *rcconsumer.Consumer, partitions map[string][]int32) {
		for topic, ids := range partitions {
			for _, id := range ids {
				m.owned.Delete(partition{topic, id})
			}
		}
	}
	load := func(ctx context.Context, starts map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
		err := m.load(ctx, starts)
		if err != nil && ctx.Err() == nil { // a rebalance ends ctx, and loads again
			m.invalidate(err)
		}
		return starts, err
	}
	return []kgo.Opt{
		kgo.ConsumerGroup(m.Group), kgo.AdjustFetchOffsetsFn(load), rcconsumer.WithHooks(m),
		rcconsumer.OnPartitionsRevoked(forget), rcconsumer.OnPartitionsLost(forget),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), // retention can pass the offset of a quiet partition
		rcconsumer.CommitStartOffset(true),                // so that the lag reaches 0 after a crash
	}
}

// load replaces the group's offsets with the stored ones.
func (m *member) load(ctx context.Context, starts map[string]map[int32]kgo.Offset) error {
	stored, err := m.read(ctx)
	if err != nil {
		return err
	}
	for topic, partitions := range starts {
		topicID, err := m.topicID(ctx, topic)
		if err != nil {
			return fmt.Errorf("getting the ID of topic %s: %w", topic, err)
		}
		if err := m.matchTopic(ctx, topic, topicID, stored); err != nil {
			return err
		}
		for id := range partitions {
			at := stored[partition{topic, id}]
			partitions[id] = kgo.NewOffset().AtStart()
			if at.next > 0 {
				partitions[id] = kgo.NewOffset().At(at.next).WithEpoch(at.epoch) // the epoch reveals a truncation
			}
			a := &assignment{topicID: topicID}
			a.expected.Store(at.next)
			m.owned.Store(partition{topic, id}, a)
		}
	}
	return nil
}

// matchTopic fails if a row belongs to an earlier topic of that name. A row that was inserted by hand gets the ID.
func (m *member) matchTopic(ctx context.Context, topic, topicID string, stored map[partition]storedOffset) error {
	complete := true
	for p, at := range stored {
		if p.topic == topic && at.topicID != topicID && at.topicID != "" {
			return fmt.Errorf("%w: topic %s was recreated. To apply all of the new topic, stop all members and run: DELETE FROM kafka_offsets WHERE %s AND topic_id <> '%s'",
				ErrLogChanged, topic, m.where(topic), topicID)
		}
		complete = complete && (p.topic != topic || at.topicID == topicID)
	}
	if complete {
		return nil
	}
	return m.transact(ctx, func(ctx context.Context, tx pgx.Tx) error {
		_, err := tx.Exec(ctx, `UPDATE kafka_offsets SET topic_id = $3 WHERE (group_id, topic, topic_id) = ($1, $2, '')`, m.Group, topic, topicID)
		return err
	})
}

// write applies those records of one partition's next batch that the database lacks.
func (m *member) write(ctx context.Context, records []*kgo.Record) error {
	first := records[0]
	owned, ok := m.owned.Load(partition{first.Topic, first.Partition})
	if !ok || ctx.Err() != nil { // ctx ends before the next assignment, which a late call must not use
		return rcworker.ErrPartitionLost
	}
	a := owned.(*assignment)
	if m.valid.Err() != nil || first.Offset < a.expected.Load() {
		return m.fail(errors.New("the consumer has gone back"))
	}
	for done := false; !done; {
		size := max(1, len(records)>>a.failures) // the whole batch may never fit the timeout
		if err := m.transact(ctx, func(ctx context.Context, tx pgx.Tx) (err error) {
			done, err = m.applyNext(ctx, tx, a, records, size)
			return err
		}); err != nil {
			a.failures++
			return fmt.Errorf("writing %d records within %v: %w", size, m.Timeout, err)
		}
	}
	a.failures = 0
	a.expected.Store(records[len(records)-1].Offset + 1)
	return nil
}

// applyNext applies up to size records from the stored offset on, and reports whether none remains.
func (m *member) applyNext(ctx context.Context, tx pgx.Tx, a *assignment, records []*kgo.Record, size int) (done bool, err error) {
	var at storedOffset
	const lock = `INSERT INTO kafka_offsets (group_id, topic, partition, topic_id) VALUES ($1, $2, $3, $4)
		ON CONFLICT (group_id, topic, partition) DO UPDATE SET next_offset = kafka_offsets.next_offset RETURNING next_offset, leader_epoch`
	if err := tx.QueryRow(ctx, lock, m.Group, records[0].Topic, records[0].Partition, a.topicID).Scan(&at.next, &at.epoch); err != nil {
		return false, err
	}
	skip := sort.Search(len(records), func(i int) bool { return records[i].Offset >= at.next })
	switch {
	case at.next < a.expected.Load():
		return false, m.fail(errWentBack)
	case skip > 0 && records[skip-1].LeaderEpoch > at.epoch:
		return false, m.fail(errors.New("another member has stored an offset of another log")) // the next start validates it
	case skip == len(records):
		return true, nil
	}
	end := min(skip+size, len(records))
	last := records[end-1]
	const advance = `UPDATE kafka_offsets SET next_offset = $4, leader_epoch = $5 WHERE (group_id, topic, partition) = ($1, $2, $3)`
	if _, err := tx.Exec(ctx, advance, m.Group, last.Topic, last.Partition, last.Offset+1, last.LeaderEpoch); err != nil {
		return false, err
	}
	return end == len(records), m.Apply(ctx, tx, records[skip:end])
}

var errWentBack = errors.New("the database has lost committed transactions")

// check notices that the database has gone back, which no write would on a quiet partition.
func (m *member) check(ctx context.Context) {
	expected := map[partition]int64{} // before the read, so that a concurrent write raises no alarm
	for p, a := range m.owned.Range {
		expected[p.(partition)] = a.(*assignment).expected.Load()
	}
	stored, err := m.read(ctx)
	if err != nil && ctx.Err() == nil {
		slog.Warn("cannot check the stored offsets", "err", err)
	}
	for p, next := range expected {
		if err == nil && stored[p].next < next {
			m.invalidate(errWentBack)
		}
	}
}

func (m *member) OnNewClient(c *rcconsumer.Consumer) { m.consumer = c }

// OnOffsetReset notices a truncation, after which Kafka gives used offsets to new records.
func (m *member) OnOffsetReset(topic string, id int32, from, to int64) {
	if a, ok := m.owned.Load(partition{topic, id}); ok && to < a.(*assignment).expected.Load() {
		first := fmt.Sprint(to)
		if p, _ := m.consumer.Position(topic, id); to <= p.LogStartOffset { // Kafka cannot tell where the logs diverge
			first = "<the first offset that was not applied>"
		}
		m.invalidate(fmt.Errorf("%w: %s/%d was truncated. Review the results of its offsets from %d on. To continue in the present log, stop all members "+
			"and run: UPDATE kafka_offsets SET next_offset = %s, leader_epoch = -1 WHERE %s AND partition = %[3]d", ErrLogChanged, topic, id, to, first, m.where(topic)))
	} else if to < from {
		m.invalidate(errors.New("polled records were truncated"))
	}
}

func (m *member) where(topic string) string {
	return fmt.Sprintf("group_id = '%s' AND topic = '%s'", strings.ReplaceAll(m.Group, "'", "''"), topic)
}

// topicID is empty before Kafka 2.8. kadm's cache could have the ID of a deleted topic.
func (m *member) topicID(ctx context.Context, topic string) (string, error) {
	resp, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}).RequestWith(ctx, m.consumer.Kgo())
	switch {
	case err != nil:
		return "", err
	case len(resp.Topics) == 0:
		return "", kerr.UnknownTopicOrPartition
	case resp.Topics[0].TopicID == [16]byte{}:
		return "", kerr.ErrorForCode(resp.Topics[0].ErrorCode)
	}
	return fmt.Sprintf("%x", resp.Topics[0].TopicID), nil
}

func (s Sink) read(ctx context.Context) (map[partition]storedOffset, error) {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	stored := map[partition]storedOffset{}
	rows, _ := s.DB.Query(ctx, `SELECT topic, partition, next_offset, leader_epoch, topic_id FROM kafka_offsets WHERE group_id = $1`, s.Group)
	p, at := partition{}, storedOffset{}
	_, err := pgx.ForEachRow(rows, []any{&p.topic, &p.id, &at.next, &at.epoch, &at.topicID}, func() error { stored[p] = at; return nil })
	return stored, err
}

// transact gives the timeout to the server too. Otherwise a frozen member's locks would block the new owner.
func (s Sink) transact(ctx context.Context, fn func(context.Context, pgx.Tx) error) error {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	begin := fmt.Sprintf("BEGIN; SET LOCAL idle_in_transaction_session_timeout = %d; SET LOCAL statement_timeout = %[1]d", s.Timeout.Milliseconds())
	err := pgx.BeginTxFunc(ctx, s.DB, pgx.TxOptions{BeginQuery: begin}, func(tx pgx.Tx) error { return fn(ctx, tx) })
	if e, ok := errors.AsType[*pgconn.PgError](err); ok && e.Code == "25006" { // read-only, as after a switchover
		s.DB.Reset()
	}
	return err
}
