package fetchtest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/partition"
	"example.com/readcommitted/rcconsumer/internal/rctest"
	"example.com/readcommitted/rcconsumer/internal/testhook"
	"example.com/readcommitted/rcworker"
)

// wideBacklog is a topic whose partitions all have the same log.
type wideBacklog struct {
	partitions            int32
	batches, batchRecords int64
	valueBytes            int
	codec                 batchtest.Codec
}

func (w wideBacklog) records() int { return int(w.partitions) * int(w.batches*w.batchRecords) }

func (w wideBacklog) stub(env *rctest.Env) {
	random := rand.NewChaCha8([32]byte{})
	var log batchtest.Log
	for i := range w.batches {
		log = append(log, batchtest.Data(i*w.batchRecords, (i+1)*w.batchRecords-1).Codec(w.codec).Each(func(r batchtest.Record) batchtest.Record {
			r.Key = fmt.Append(nil, random.Uint64()%1000)
			r.Value = make([]byte, w.valueBytes)
			_, _ = random.Read(r.Value[:w.valueBytes/8]) // the rest compresses
			return r
		}))
	}
	env.StubAlike(w.partitions, log...)
}

// wideReader reads a number of records, at about 100,000 a second.
type wideReader func(env *rctest.Env, records int, opts ...kgo.Opt) partition.Work

// spendTime takes a millisecond for each 100 records between two counts.
func spendTime(env *rctest.Env, before, after int) {
	if before/100 != after/100 {
		env.Sleep(time.Duration(after/100-before/100) * time.Millisecond)
	}
}

func pollingBy(size int, own ...kgo.Opt) wideReader {
	return func(env *rctest.Env, records int, opts ...kgo.Opt) partition.Work {
		c := env.Consumer(slices.Concat(opts, own, []kgo.Opt{kgo.ConsumeTopics(rctest.Topic)})...)
		for read := 0; read < records; {
			fetches := c.PollRecords(env.T.Context(), size)
			if err := fetches.Err0(); err != nil {
				require.NoError(env.T, err)
			}
			n := fetches.NumRecords()
			spendTime(env, read, read+n)
			read += n
		}
		return testhook.Work(c)
	}
}

func iterating(env *rctest.Env, records int, opts ...kgo.Opt) partition.Work {
	c := env.Consumer(append(opts, kgo.ConsumeTopics(rctest.Topic))...)
	read := 0
	for _, err := range c.Records(env.T.Context()) {
		if err != nil {
			require.NoError(env.T, err)
		}
		spendTime(env, read, read+1)
		read++
		if read == records {
			break
		}
	}
	return testhook.Work(c)
}

func working(cfg rcworker.Config) wideReader {
	return func(env *rctest.Env, records int, opts ...kgo.Opt) (work partition.Work) {
		ctx, stop := context.WithCancel(env.T.Context())
		defer stop()
		var w *rcworker.Worker
		var handled atomic.Int64
		cfg := cfg
		cfg.Handle = func(_ context.Context, r *kgo.Record) error {
			if r.Offset%10 == 0 {
				env.Sleep(time.Duration(cfg.Concurrency) * 100 * time.Microsecond)
			}
			if handled.Add(1) == int64(records) {
				work = testhook.Work(w.Consumer())
				stop()
			}
			return nil
		}
		w, err := rcworker.New(cfg, append(env.Options(), rctest.InGroup(opts...)...)...)
		require.NoError(env.T, err)
		require.NoError(env.T, w.Run(ctx))
		return work
	}
}

// likeKafkaGo has the options of rckafkago.
var likeKafkaGo = pollingBy(1, rcconsumer.GrowingPrefetchBytes(1536<<10, 6<<20), rcconsumer.BufferBytes(64<<20), rcconsumer.ReuseRecords())

// inOrder pauses each partition after a poll or two.
func inOrder(handlers int) wideReader {
	return working(rcworker.Config{Concurrency: handlers, Order: rcworker.ByPartition})
}

// The decoded records of each backlog exceed the buffer.
func TestRecordsAreDecodedOnce(t *testing.T) {
	t.Parallel()
	small := wideBacklog{partitions: 60, batches: 1, batchRecords: 1200, valueBytes: 100, codec: batchtest.Zstd} // each counts as live
	large := wideBacklog{partitions: 16, batches: 1, batchRecords: 5000, valueBytes: 200, codec: batchtest.LZ4}
	plain := large
	plain.codec = batchtest.None
	for name, test := range map[string]struct {
		backlog   wideBacklog
		bufferMiB int64
		read      wideReader
	}{
		"small, polls of 1":         {small, 8, pollingBy(1)},
		"small, polls of 100":       {small, 8, pollingBy(100)},
		"small, whole polls":        {small, 8, pollingBy(0)},
		"small, Records":            {small, 8, iterating},
		"small, worker":             {small, 8, working(rcworker.Config{Concurrency: 64})},
		"large, in order":           {large, 16, inOrder(2)},
		"large, uncompressed":       {plain, 32, inOrder(16)},
		"large, beyond a decoder's": {large, 64, likeKafkaGo},
	} {
		t.Run(name, func(t *testing.T) {
			kafkatest.SlowCase(t, 4)
			rctest.WithEnv(t, 1, test.backlog.partitions, func(t *testing.T, env *rctest.Env) {
				test.backlog.stub(env)
				records := test.backlog.records()
				work := test.read(env, records, rcconsumer.BufferBytes(test.bufferMiB<<20))
				require.LessOrEqual(t, float64(work.DecodedRecords), 1.25*float64(records))
			})
		})
	}
}

// A step that visited all backlogs at each poll, pause or request would take several locks for each record.
func TestOtherBacklogsAddLittleWorkToARecord(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	const records = 60_000
	backlog := wideBacklog{partitions: 2000, batches: 5, batchRecords: 60, valueBytes: 700, codec: batchtest.None}
	for name, read := range map[string]wideReader{
		"polls of 1": pollingBy(1), "Records": iterating, "like rckafkago": likeKafkaGo, "in order": inOrder(8),
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, backlog.partitions, func(t *testing.T, env *rctest.Env) {
				backlog.stub(env)
				work := read(env, records, rcconsumer.BufferBytes(32<<20))
				require.Less(t, work.Plans, int64(records/100))
				require.Less(t, work.Offers, int64(records))
				require.Less(t, work.Locks, int64(4*records))
			})
		})
	}
}

// The short backlogs count as live, and polls would take 20 minutes to finish their batches.
func TestLiveRecordBesideManyShortBacklogs(t *testing.T) {
	kafkatest.Slow(t)
	backlog := wideBacklog{partitions: 100, batches: 1, batchRecords: 1200, valueBytes: 100, codec: batchtest.Zstd}
	rctest.WithEnv(t, 1, backlog.partitions+1, func(t *testing.T, env *rctest.Env) {
		backlog.stub(env)
		idle := env.Stub(backlog.partitions)
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), rcconsumer.BufferBytes(8<<20))
		handle := func() int32 {
			defer env.Sleep(10 * time.Millisecond)
			return c.PollRecords(t.Context(), 1).Records()[0].Partition
		}
		for range 200 {
			handle()
		}
		env.AppendLog(idle, batchtest.Data(0, 0))
		for written := time.Now(); handle() != backlog.partitions; {
			require.Less(t, time.Since(written), time.Second)
		}
	})
}

// The few bursts leave little open, however many other partitions have a new record.
func TestBurstsAmongManyLiveRecordsWaitForNoBacklog(t *testing.T) {
	kafkatest.Slow(t)
	const live = 300
	backlog := wideBacklog{partitions: 40, batches: 10, batchRecords: 1000, valueBytes: 100, codec: batchtest.None}
	rctest.WithEnv(t, 1, backlog.partitions+live, func(t *testing.T, env *rctest.Env) {
		backlog.stub(env)
		var idle []*rctest.StubPartition
		for i := range int32(live) {
			idle = append(idle, env.Stub(backlog.partitions+i))
		}
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		handle := func() int32 {
			defer env.Sleep(time.Millisecond)
			return c.PollRecords(t.Context(), 1).Records()[0].Partition
		}
		for range 1500 {
			handle()
		}
		var unread int64
		for i, stub := range idle {
			records := int64(1)
			if i%60 == 0 {
				records = 40
			}
			env.AppendLog(stub, rctest.BatchesOf(1, records, 1000, batchtest.None)...)
			unread += records
		}
		for written := time.Now(); unread > 0; {
			if handle() >= backlog.partitions {
				unread--
			}
			require.Less(t, time.Since(written), 2*time.Second)
		}
	})
}

// A program that takes no time stays with a batch, which spares it whole polls.
func TestTurnsOfLivePartitionsGoByTime(t *testing.T) {
	backlog := wideBacklog{partitions: 5, batches: 1, batchRecords: 100, valueBytes: 10, codec: batchtest.None}
	for handling, wantRun := range map[time.Duration]int{time.Millisecond: 1, 2 * time.Microsecond: 10} {
		t.Run(handling.String(), func(t *testing.T) {
			rctest.WithEnv(t, 1, backlog.partitions, func(t *testing.T, env *rctest.Env) {
				backlog.stub(env)
				c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
				env.Sleep(time.Second)
				var polled []int32
				for range 200 {
					polled = append(polled, c.PollRecords(t.Context(), 1).Records()[0].Partition)
					env.Sleep(handling)
				}
				require.Len(t, slices.Compact(polled), 200/wantRun)
			})
		})
	}
}

// A request has only some of the backlogs, and each must get its turn.
func TestEachOfManyBacklogsGetsItsTurn(t *testing.T) {
	kafkatest.Slow(t)
	backlog := wideBacklog{partitions: 700, batches: 20, batchRecords: 100, valueBytes: 100, codec: batchtest.None}
	rctest.WithEnv(t, 1, backlog.partitions, func(t *testing.T, env *rctest.Env) {
		backlog.stub(env)
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.FetchMaxBytes(200<<10), kgo.FetchMaxPartitionBytes(12<<10))
		seen := make(map[int32]bool)
		for len(seen) < int(backlog.partitions) {
			for r := range c.PollFetches(t.Context()).RecordsAll() {
				require.Less(t, r.Offset, 2*backlog.batchRecords)
				seen[r.Partition] = true
			}
		}
		env.Locked(func() { require.Less(t, len(env.Fetches[10].Req.Topics[0].Partitions), 300) })
	})
}

// Beside a crowded buffer, a resumed partition finishes its batch before the others. That must not let it open its next one.
func TestPartitionThatIsPausedAfterEachPollStarvesNoOther(t *testing.T) {
	backlog := wideBacklog{partitions: 8, batches: 4, batchRecords: 1001, valueBytes: 1000, codec: batchtest.Zstd}
	rctest.WithEnv(t, 1, backlog.partitions, func(t *testing.T, env *rctest.Env) {
		backlog.stub(env)
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), rcconsumer.BufferBytes(6<<20))
		read := make([]int64, backlog.partitions)
		for range 160 {
			var polled []int32
			c.PollRecords(t.Context(), 100).EachPartition(func(p kgo.FetchTopicPartition) {
				read[p.Partition] += int64(len(p.Records))
				polled = append(polled, p.Partition)
			})
			c.PauseFetchPartitions(map[string][]int32{rctest.Topic: polled})
			env.Sleep(time.Millisecond)
			c.ResumeFetchPartitions(map[string][]int32{rctest.Topic: polled})
		}
		require.LessOrEqual(t, slices.Max(read)-slices.Min(read), backlog.batchRecords, read)
	})
}
