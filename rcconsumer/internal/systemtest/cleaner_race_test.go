package systemtest

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

var raceReads = flag.Int("race-reads", 3000, "reads with the default in TestRealFetchRacesWithCleaner")

// A Fetch that races with the cleaner can jump over records, or get a wrong list of aborted transactions.
// Readers seek back again and again into the part of the log that is being cleaned. kgo shows that the race occurs.
func TestRealFetchRacesWithCleaner(t *testing.T) {
	c := kafkatest.RacingCleaner(t, 1)
	// A jump starts in the removed tail of a segment, and the cleaner keeps the last batch of each pass. So a plain
	// log needs padding: a pass then leaves several segments, which the next one merges.
	shapes := []raceShape{
		{name: "plain", padding: 100_000},
		{name: "transactional", transactional: true},
		{name: "padded", transactional: true, padding: 100_000},
	}
	for _, shape := range shapes {
		t.Run(shape.name, func(t *testing.T) {
			random := rand.New(rand.NewPCG(testseed.Add(t, 1), 0))
			var ours, unlimited, control raceCounts
			defer func() { t.Logf("default: %v; RequireMarkers: %v; kgo: %v", &ours, &unlimited, &control) }()
			// A short log is cleaned more often, so each round has a new topic.
			for ours.reads.Load()*int64(len(shapes)) < int64(*raceReads) || control.wrong() == 0 {
				runRaceRound(t, newRaceLoad(t, c, shape, random), &ours, &unlimited, &control)
				require.False(t, control.wrong() == 0 && control.reads.Load() > 50_000, "kgo is always right, so this broker has no race")
			}
			require.Zero(t, ours.wrong()+unlimited.wrong(), "wrong reads")
		})
	}
}

// raceShape describes a log.
type raceShape struct {
	name          string
	transactional bool
	padding       int // bytes in each record that will be overwritten
}

// limits returns the options of each reader. The small ones make it skim and look ahead.
func (s raceShape) limits() [][]kgo.Opt {
	limits := append([][]kgo.Opt{nil, nil, {rcconsumer.BufferBytes(1)}}, cleanerLimits...)
	if s.padding > 0 {
		limits = append(limits, []kgo.Opt{kgo.FetchMaxPartitionBytes(200_000), rcconsumer.BufferBytes(500_000)})
	}
	return limits
}

func runRaceRound(t *testing.T, load *raceLoad, ours, unlimited, control *raceCounts) {
	const steps = 1000
	ctx, cancel := context.WithTimeout(t.Context(), 5*kafkatest.Timeout)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	start := func(r raceReader) {
		random := rand.New(rand.NewPCG(load.random.Uint64(), 0))
		wg.Go(func() { r.run(ctx, load, random) })
	}

	for len(load.permanentOffsets()) <= raceMargin {
		load.write(t, 1)
	}
	l := load.l
	opts := []kgo.Opt{consumeFrom(l.topic, 0, rctest.Exactly(0)), kgo.FetchMaxWait(10 * time.Millisecond)}
	var warnings missingMarkers
	for i, limits := range load.shape.limits() {
		client := rctest.NewConsumer(t, l.c, slices.Concat(opts, limits, []kgo.Opt{kgo.WithLogger(&warnings)})...)
		start(raceReader{client, ours, func(fault string) { t.Errorf("reader %d: %s", i, fault) }})
	}
	for i, limits := range [][]kgo.Opt{nil, cleanerLimits[1]} {
		client := rctest.NewConsumer(t, l.c, slices.Concat(opts, limits, []kgo.Opt{rcconsumer.RequireMarkers()})...)
		start(raceReader{client, unlimited, func(fault string) { t.Errorf("reader %d with RequireMarkers: %s", i, fault) }})
	}
	for range 2 {
		client := l.c.Client(t, append(opts, kgo.FetchIsolationLevel(kgo.ReadCommitted()))...)
		start(raceReader{client, control, func(string) {}})
	}
	load.write(t, steps)
	load.finish(t)
	load.over.Store(true)
	wg.Wait()
	require.NoError(t, ctx.Err(), "a reader has stalled")
	require.Zero(t, warnings.Load(), "warnings of a missing marker in a healthy log")
}

// raceLoad writes a compacted log. A quarter of its records have keys of their own, which the cleaner never removes once committed.
type raceLoad struct {
	l       *expectedLog
	shape   raceShape
	random  *rand.Rand
	writers [3]cleanerWriter
	over    atomic.Bool

	mu        sync.Mutex
	permanent []int64 // the offsets of those records, in order, except for transactions that abort
}

func newRaceLoad(t *testing.T, c *kafkatest.Cluster, shape raceShape, random *rand.Rand) *raceLoad {
	l := newExpectedLog(t, c, kafkatest.BusyCleanerTopic())
	load := &raceLoad{l: l, shape: shape, random: random}
	for i := range load.writers {
		name := fmt.Sprint("w", i)
		if shape.transactional {
			version := min(c.TransactionVersion(t), int16(2-i%2))
			load.writers[i].writer = l.writer(t, name, kafkatest.ProducerConfig{TransactionVersion: version})
		} else {
			load.writers[i].writer = l.nonTxnWriter(t, name)
		}
	}
	return load
}

// write takes random steps, each of which writes a record or a marker. Its pace gives a segment about 20 of them.
func (load *raceLoad) write(t *testing.T, steps int) {
	pace := time.NewTicker(10 * time.Millisecond)
	defer pace.Stop()
	for range steps {
		<-pace.C
		w := &load.writers[load.random.IntN(len(load.writers))]
		if w.open && load.random.IntN(5) == 0 {
			w.end(t)
			w.open = false
			continue
		}
		if load.shape.transactional && !w.open {
			w.begin([]txnOutcome{commit, abort}[load.random.IntN(2)])
			w.open = true
		}
		load.record(t, w.writer)
	}
}

func (load *raceLoad) record(t *testing.T, w *writer) {
	values, batch := w.next(1)
	unique := load.random.IntN(4) == 0
	if unique {
		batch.Records[0].Key = []byte(values[0])
	} else {
		batch.Records[0].Key = append(make([]byte, load.shape.padding), byte(load.random.IntN(5)))
	}
	offset := w.p.Produce(t, load.l.topic, 0, batch)
	if unique && w.outcome != abort {
		load.mu.Lock()
		defer load.mu.Unlock()
		load.permanent = append(load.permanent, offset)
	}
}

// finish ends the open transactions, and then the log with a record, which ends even a read that has skipped its goal.
func (load *raceLoad) finish(t *testing.T) {
	for i := range load.writers {
		if w := &load.writers[i]; w.open {
			w.end(t)
			w.open = false
		}
	}
	load.record(t, load.l.nonTxnWriter(t, "last"))
}

// permanentOffsets returns the offsets that every read must have, so far.
func (load *raceLoad) permanentOffsets() []int64 {
	load.mu.Lock()
	defer load.mu.Unlock()
	return load.permanent
}

// raceCounts counts reads, and those with each fault.
type raceCounts struct{ reads, skips, leaks, stops atomic.Int64 }

func (n *raceCounts) wrong() int64 { return n.skips.Load() + n.leaks.Load() + n.stops.Load() }

func (n *raceCounts) String() string {
	return fmt.Sprintf("%d reads, %d skips, %d leaks, %d stops", n.reads.Load(), n.skips.Load(), n.leaks.Load(), n.stops.Load())
}

// raceReader reads the recent records of a log again and again.
type raceReader struct {
	client interface {
		PollFetches(context.Context) kgo.Fetches
		SetOffsets(map[string]map[int32]kgo.EpochOffset)
		Close()
	}
	counts *raceCounts
	report func(fault string)
}

const (
	// raceWindow is the most offsets by which a read starts before its goal: a few segments.
	raceWindow = 120
	// raceMargin is the number of permanent records after a read's goal, so that it rarely waits for an open transaction.
	raceMargin = 4
)

func (r raceReader) run(ctx context.Context, load *raceLoad, random *rand.Rand) {
	defer r.client.Close()
	for first := true; !load.over.Load() && ctx.Err() == nil; first = false {
		permanent := load.permanentOffsets()
		goal := permanent[len(permanent)-1-raceMargin]
		var from int64
		if !first { // kgo ignores a seek before it has the partition
			from = max(0, goal-random.Int64N(raceWindow))
			r.client.SetOffsets(map[string]map[int32]kgo.EpochOffset{load.l.topic: {0: {Epoch: -1, Offset: from}}})
		}
		records, err := r.read(ctx, goal)
		r.check(from, records, load.permanentOffsets())
		if err != nil && !errors.Is(err, context.Canceled) {
			r.counts.stops.Add(1)
			r.report(fmt.Sprintf("a read from %d stops: %v", from, err))
		}
	}
}

// read polls until it has a record at or after goal.
func (r raceReader) read(ctx context.Context, goal int64) (records []*kgo.Record, err error) {
	for err == nil && (len(records) == 0 || records[len(records)-1].Offset < goal) {
		fetches := r.client.PollFetches(ctx)
		records = append(records, fetches.Records()...)
		err = fetches.Err()
	}
	return records, err
}

func (r raceReader) check(from int64, records []*kgo.Record, permanent []int64) {
	var skipped, leaked []int64
	next := from
	for _, record := range records {
		if record.Offset < next {
			r.report(fmt.Sprintf("a read from %d goes back from %d to %d", from, next, record.Offset))
			continue
		}
		i, _ := slices.BinarySearch(permanent, next)
		j, _ := slices.BinarySearch(permanent, record.Offset)
		skipped = append(skipped, permanent[i:j]...)
		if !isCommitted(rctest.LogRecord{Value: string(record.Value)}) {
			leaked = append(leaked, record.Offset)
		}
		next = record.Offset + 1
	}
	r.counts.reads.Add(1)
	if skipped != nil {
		r.counts.skips.Add(1)
		r.report(fmt.Sprintf("a read from %d skips the committed offsets %v", from, skipped))
	}
	if leaked != nil {
		r.counts.leaks.Add(1)
		r.report(fmt.Sprintf("a read from %d leaks the aborted offsets %v", from, leaked))
	}
}
