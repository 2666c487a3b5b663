package systemtest

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

var randomFor = flag.Duration("random-for", 15*time.Second, "how long the randomized test produces to a real cluster")

// randomLoad produces random batches and transactions until stop is called. stop
// waits for open transactions to end.
type randomLoad struct {
	l            *expectedLog
	partitions   int32
	fences       bool // occasionally fence a producer mid-transaction
	brokerFaults bool // tolerate broker failures

	stopped chan struct{}
	once    sync.Once
	wg      sync.WaitGroup
}

// run starts the writers, each with an independent random source.
func (load *randomLoad) run(t *testing.T, seed uint64, transactional, nonTransactional int) {
	t.Helper()
	load.stopped = make(chan struct{})
	for i := range transactional {
		id := kafkatest.Name(t)
		config := kafkatest.ProducerConfig{TransactionalID: id}
		if load.brokerFaults {
			config.Timeout = 5 * kafkatest.Timeout // a batch may be retried for minutes, and the transaction must not time out
		}
		w := load.l.writer(t, fmt.Sprintf("t%d", i), config)
		load.spawn(func(r *rand.Rand) { load.transaction(t, r, w, id) }, rand.New(rand.NewPCG(seed, uint64(i))))
	}
	for i := range nonTransactional {
		w := load.l.nonTxnWriter(t, fmt.Sprintf("p%d", i))
		load.spawn(func(r *rand.Rand) { load.batch(t, r, w) }, rand.New(rand.NewPCG(seed, uint64(1000+i))))
	}
}

func (load *randomLoad) spawn(step func(*rand.Rand), r *rand.Rand) {
	load.wg.Go(func() {
		for {
			select {
			case <-load.stopped:
				return
			default:
				step(r)
			}
		}
	})
}

func (load *randomLoad) stop() {
	load.once.Do(func() { close(load.stopped) })
	load.wg.Wait()
}

func (load *randomLoad) transaction(t *testing.T, r *rand.Rand, w *writer, id string) {
	w.begin([]txnOutcome{commit, commit, commit, abort, abort}[r.IntN(5)])
	fenced := load.fences && r.IntN(40) == 0
	if fenced {
		w.outcome = abort
	}
	for range 1 + r.IntN(5) {
		if !load.brokerFaults {
			load.batch(t, r, w)
			continue
		}
		if err := w.tryBatch(t, r.Int32N(load.partitions), 1+r.IntN(20)); err != nil {
			t.Logf("%s abandons transaction %d: %v", w.name, w.txn, err)
			w.abandon(t, id)
			return
		}
		// Tests with faults wait for timeouts, and an unpaced load would use every CPU meanwhile.
		time.Sleep(time.Duration(r.IntN(60)) * time.Millisecond)
	}
	if fenced {
		w.abandon(t, id)
		return
	}
	w.end(t)
}

func (load *randomLoad) batch(t *testing.T, r *rand.Rand, w *writer) {
	w.codec = randomCodecs[r.IntN(len(randomCodecs))]
	w.batch(t, r.Int32N(load.partitions), 1+r.IntN(20))
}

var randomCodecs = []kgo.CompressionCodec{
	kgo.NoCompression(), kgo.NoCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(), kgo.SnappyCompression(), kgo.GzipCompression(),
}

func TestRealRandomLoadMatchesExpectedLog(t *testing.T) {
	const partitions, transactional, nonTransactional = 4, 12, 2
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{Partitions: partitions})
	seed := testseed.Add(t, 1)
	load := randomLoad{l: l, partitions: partitions, fences: true}
	load.run(t, seed, transactional, nonTransactional)
	t.Cleanup(load.stop) // in case the test fails early

	live := rctest.NewCollector(rctest.NewConsumer(t, l.c, kgo.ConsumeTopics(l.topic)))
	small := rctest.NewCollector(rctest.NewConsumer(t, l.c, kgo.ConsumeTopics(l.topic), kgo.FetchMaxPartitionBytes(20_000), rcconsumer.BufferBytes(100_000)))
	started := time.Now()
	for time.Since(started) < *randomFor { // both read while the log is being written
		_ = live.Poll(t.Context(), t, 0)
		_ = small.Poll(t.Context(), t, 100)
		require.Empty(t, append(live.Errors, small.Errors...))
	}
	load.stop()
	took := time.Since(started)
	for p := range int32(partitions) {
		l.waitStable(t, p)
	}
	drainLog(live, t, l, partitions)
	drainLog(small, t, l, partitions)

	var committed, all int
	var stats rcconsumer.PartitionStats
	for p := range int32(partitions) {
		end := l.end(p)
		want := l.visible(p, false, 0, end)
		require.Equal(t, want, live.Records[l.topic][p], "partition %d, live consumer", p)
		require.Equal(t, want, small.Records[l.topic][p], "partition %d, consumer with a small buffer", p)
		require.Equal(t, want, l.kgoRead(t, p, 0, want[len(want)-1].Offset, kgo.ReadCommitted()), "partition %d, kgo", p)
		allRecords := l.visible(p, true, 0, end)
		require.Equal(t, allRecords, l.read(t, p, 0, end, rcconsumer.ReadUncommitted()), "partition %d at read_uncommitted", p)
		s := live.Consumer.Stats()[l.topic][p]
		require.EqualValues(t, len(want), s.DeliveredRecords)
		require.EqualValues(t, len(allRecords)-len(want), s.AbortedRecords)
		require.Zero(t, s.Anomalies)
		committed += len(want)
		all += len(allRecords)
		stats.AbortedBatches += s.AbortedBatches
		stats.DeliveredBatches += s.DeliveredBatches
		stats.ControlBatches += s.ControlBatches
	}
	t.Logf("%.1f s: %d records written, %d delivered in %d batches, %d dropped in %d batches, %d markers",
		took.Seconds(), all, committed, stats.DeliveredBatches, all-committed, stats.AbortedBatches, stats.ControlBatches)
}
