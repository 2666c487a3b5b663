package kgocompare

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// kgo drops its buffer at a pause, and so is no control for these programs. They have invariants of their own:
//
//   - A live partition is served within two polls plus a second.
//   - An unpaused backlog is read at least half as fast as alone without read-ahead, within the memory that
//     paused records leave.
//   - Little is downloaded twice.

// pausePolicy says when a program pauses the partitions of its large backlog.
type pausePolicy string

const (
	pauseAllAroundWork     pausePolicy = "all partitions, between two polls"
	pauseBacklogAroundWork pausePolicy = "the backlog, between two polls"
	pauseEachUntilHandled  pausePolicy = "each partition while its records are handled, and polls go on"
	pauseForGood           pausePolicy = "each partition at its first records, for good"
)

const (
	pausedRecordBytes = 1000
	liveInterval      = 50 * time.Millisecond
	// The live records and the unpaused backlog are written from writesFrom on.
	pauseWindow = 8 * time.Second
)

// pauseProgram has a large backlog on its first partitions. The live partition and two more follow.
type pauseProgram struct {
	Brokers, Partitions int
	BacklogBytes        int64
	BatchRecords        int64
	Live                bool
	UnpausedBytes       int64 // the backlog of the last two partitions, with pauseForGood
	PausedBefore        bool  // those were paused too, until their backlog was written

	Policy      pausePolicy
	Work        time.Duration
	PollRecords int
	RoundTrip   time.Duration

	MaxWait                            time.Duration
	MinBytes, MaxBytes, PartitionBytes int32 // 0 is the default
	BufferBytes, PrefetchBytes         int64
	ConcurrentFetches, ReadAhead       int // -1 is the default
	NoSessions, PreferLag, Reuse       bool
}

func drawPauseProgram(r *rand.Rand) pauseProgram {
	const ms, mib = time.Millisecond, 1 << 20
	p := pauseProgram{
		Brokers:      oneOf(r, 1, 1, 3),
		Partitions:   oneOf(r, 2, 12, 32, 200),
		BatchRecords: oneOf[int64](r, 4, 16, 100),
		Live:         r.IntN(8) > 0,
		Policy:       oneOf(r, pauseAllAroundWork, pauseBacklogAroundWork, pauseEachUntilHandled, pauseForGood),
		Work:         oneOf(r, 20*ms, 100*ms, 700*ms),
		PollRecords:  oneOf(r, 0, 100, 100, 1000),
		RoundTrip:    oneOf(r, ms, 20*ms),

		MaxWait:           oneOf(r, 500*ms, 500*ms, 100*ms, 5*time.Second),
		MinBytes:          oneOf[int32](r, 0, 0, 0, 10_000),
		MaxBytes:          oneOf[int32](r, 0, 0, 0, mib),
		PartitionBytes:    oneOf[int32](r, 0, 0, 0, 200_000),
		BufferBytes:       oneOf[int64](r, 2*mib, 8*mib, 8*mib, 32*mib),
		PrefetchBytes:     oneOf[int64](r, 0, 0, 0, mib),
		ConcurrentFetches: oneOf(r, -1, -1, oneOf(r, -1, 0, 1, 2)),
		ReadAhead:         oneOf(r, -1, -1, 0, 4),
		NoSessions:        r.IntN(4) == 0,
		PreferLag:         r.IntN(6) == 0,
		Reuse:             r.IntN(6) == 0,
	}
	p.BacklogBytes = min(oneOf[int64](r, 1, 6, 12)*p.BufferBytes, 48*mib)
	if p.ConcurrentFetches >= 0 && p.Brokers > 1 { // the brokers take turns, each for a long poll
		p.MaxWait = 100 * ms
	}
	if p.Policy == pauseForGood {
		p.UnpausedBytes = 36 * mib
		p.PausedBefore = r.IntN(3) == 0
	}
	return p
}

func (p pauseProgram) options() []kgo.Opt {
	opts := []kgo.Opt{kgo.ConsumeTopics(rctest.Topic), kgo.FetchMaxWait(p.MaxWait), rcconsumer.BufferBytes(p.BufferBytes)}
	add := func(condition bool, opt kgo.Opt) {
		if condition {
			opts = append(opts, opt)
		}
	}
	add(p.MinBytes > 0, kgo.FetchMinBytes(p.MinBytes))
	add(p.MaxBytes > 0, kgo.FetchMaxBytes(p.MaxBytes))
	add(p.PartitionBytes > 0, kgo.FetchMaxPartitionBytes(p.PartitionBytes))
	add(p.PrefetchBytes > 0, rcconsumer.PrefetchBytes(p.PrefetchBytes))
	add(p.ConcurrentFetches >= 0, kgo.MaxConcurrentFetches(p.ConcurrentFetches))
	add(p.ReadAhead >= 0, rcconsumer.ReadAheadConnections(p.ReadAhead))
	add(p.NoSessions, kgo.DisableFetchSessions())
	add(p.PreferLag, kgo.ConsumePreferringLagFn(kgo.PreferLagAt(50)))
	add(p.Reuse, rcconsumer.ReuseRecords())
	return opts
}

func TestRandomProgramsWithPauses(t *testing.T) {
	coverage := testseed.NewCoverage(t, map[string]int{"download": 30, "live records": 25, "half as fast": 6})
	for i, seed := range programSeeds(t) {
		t.Run(fmt.Sprint("program ", i), func(t *testing.T) {
			t.Parallel()
			defer testseed.Watch(t)()
			drawPauseProgram(rand.New(rand.NewPCG(seed, 1))).check(t, coverage.NewCase())
		})
	}
}

// These need logs that are too large or too particular for random cases.
func TestLargeBacklogsWithPauses(t *testing.T) {
	kafkatest.SkipIfShort(t, "moves hundreds of megabytes")
	for name, edit := range map[string]func(*pauseProgram){
		"a live partition": func(p *pauseProgram) { p.Policy = pauseAllAroundWork },
		"an unpaused backlog": func(p *pauseProgram) {
			p.Policy = pauseForGood
			p.Partitions = 200
			p.BacklogBytes = 200 << 20
			p.UnpausedBytes = 60 << 20
			p.RoundTrip = 20 * time.Millisecond
		},
		"deep backlogs": func(p *pauseProgram) {
			p.Partitions = 100
			p.BufferBytes = 8 << 20
			p.Work = time.Second
		},
		"short backlogs": func(p *pauseProgram) {
			p.Policy = pauseForGood
			p.Partitions = 200
			p.BacklogBytes = 200 * 60_000
			p.BatchRecords = 4
			p.PollRecords = 4
			p.BufferBytes = 2 << 20
		},
		"batches above the limit after an eviction": func(p *pauseProgram) {
			p.Partitions = 200
			p.BacklogBytes = 48 << 20
			p.BatchRecords = 100
			p.BufferBytes = 8 << 20
			p.PrefetchBytes = 1 << 20
			p.Work = 700 * time.Millisecond
			p.RoundTrip = 20 * time.Millisecond
		},
		"one fetch":   func(p *pauseProgram) { p.ConcurrentFetches = 1 },
		"two fetches": func(p *pauseProgram) { p.ConcurrentFetches = 2 },
	} {
		t.Run(name, func(t *testing.T) {
			p := pauseProgram{
				Brokers: 1, Partitions: 32, BacklogBytes: 96 << 20, BatchRecords: 16, Live: true,
				Policy: pauseEachUntilHandled, Work: 100 * time.Millisecond, PollRecords: 100, RoundTrip: time.Millisecond,
				MaxWait: 500 * time.Millisecond, BufferBytes: rcconsumer.DefaultBufferBytes, ConcurrentFetches: -1, ReadAhead: -1,
			}
			edit(&p)
			p.check(t, nil)
		})
	}
}

// pauseOutcome is what a pauseProgram has observed.
type pauseOutcome struct {
	pollsAt                    []time.Duration // the start of each
	liveServedBy               []int           // an index of pollsAt for each live record so far
	unpausedFrom, unpausedTook time.Duration   // from its first record on
	secondHalfTook             time.Duration   // of the slower partition
	fetched, passed            int64
	pausedBytes                int64 // buffered at the end
}

func (p pauseProgram) check(t *testing.T, c *testseed.Case) {
	t.Logf("%+v", p)
	o := p.run(t)
	t.Logf("%d bytes for %d handled, %d live records, the unpaused backlog in %v", o.fetched, o.passed, len(o.liveServedBy), o.unpausedTook)
	if holdsABatchOfEach := p.BufferBytes >= int64(p.Partitions)*p.BatchRecords*pausedRecordBytes; c.Applies("download", holdsABatchOfEach) {
		require.LessOrEqual(t, o.fetched, o.passed*3/2+3*p.BufferBytes, "download")
	}
	// Short backlogs count as live too, and would not fit the room for live records. As in kgo, a
	// response takes one of MaxConcurrentFetches until it is polled.
	if c.Applies("live records", p.Live && p.ConcurrentFetches < 0 && p.BacklogBytes >= int64(p.Partitions)*200_000) {
		p.checkLive(t, &o)
	}
	if c.Applies("half as fast", p.UnpausedBytes > 0) {
		alone := p
		alone.BacklogBytes = 0
		alone.ReadAhead = 0 // it evicts nothing, and paused partitions keep their part of it for some seconds
		if o.pausedBytes > p.BufferBytes/4 {
			// Those stay while an eighth of the buffer is free, which is over half of a fifth.
			alone.MaxBytes = min(cmp.Or(p.MaxBytes, math.MaxInt32), int32(p.BufferBytes/5))
		}
		control := alone.run(t)
		require.LessOrEqual(t, o.unpausedFrom, control.unpausedFrom+time.Second, "the first record of the unpaused backlog")
		// After an eviction, its limit takes some requests to grow.
		const requests = 40
		request := p.RoundTrip + 3*time.Millisecond
		// As in kgo, idle brokers have their turns between them, each for a long poll. A partition that has
		// started slowly pays for those at its end, once the other has finished.
		var idleTurns time.Duration
		if p.ConcurrentFetches >= 0 {
			idleTurns = requests * time.Duration(p.Brokers-1) * p.MaxWait
		}
		require.LessOrEqual(t, o.unpausedTook, 2*control.unpausedTook+requests*request+idleTurns, "the unpaused backlog")
		require.LessOrEqual(t, o.secondHalfTook, 2*control.secondHalfTook+request+idleTurns, "the second half of the unpaused backlog")
	}
}

func liveAt(offset int) time.Duration { return writesFrom + time.Duration(offset)*liveInterval }

func (p pauseProgram) checkLive(t *testing.T, o *pauseOutcome) {
	wait := time.Second
	if p.MinBytes > 0 { // a broker waits for more
		wait += p.MaxWait
	}
	for offset := 0; liveAt(offset) < pauseWindow; offset++ {
		first, _ := slices.BinarySearch(o.pollsAt, liveAt(offset)+wait)
		servedBy := len(o.pollsAt)
		if offset < len(o.liveServedBy) {
			servedBy = o.liveServedBy[offset]
		}
		require.Less(t, servedBy, first+2, "the live record of %v has waited until %v", liveAt(offset), o.pollsAt[min(servedBy, len(o.pollsAt)-1)])
	}
}

// serve stubs the logs, and writes to them until ctx is done.
func (p pauseProgram) serve(ctx context.Context, env *rctest.Env) (unpausedRecords int64) {
	logOf := func(bytes int64) batchtest.Log {
		return rctest.BatchesOf((bytes+p.BatchRecords*pausedRecordBytes-1)/(p.BatchRecords*pausedRecordBytes), p.BatchRecords, pausedRecordBytes, batchtest.None)
	}
	backlog, unpaused := logOf(p.BacklogBytes/int64(p.Partitions)), logOf(p.UnpausedBytes/2)
	for id := range int32(p.Partitions) {
		env.Stub(id, backlog...)
	}
	live, last := env.Stub(p.live()), []*rctest.StubPartition{env.Stub(p.live() + 1), env.Stub(p.live() + 2)}
	env.Update(func() { live.Log = rctest.SingleRecordBatches(0, int64(pauseWindow/liveInterval)) })
	go func() {
		for offset := 0; offset == 0 || p.Live && liveAt(offset) < pauseWindow; offset++ {
			select {
			case <-ctx.Done():
				return
			case <-time.After(liveAt(offset) - env.Elapsed()):
			}
			if offset == 0 {
				env.AppendLog(last[0], unpaused...)
				env.AppendLog(last[1], unpaused...)
			}
			if p.Live {
				env.UpdateOffsets(func() {
					live.HW++
					live.LSO++
				})
			}
		}
	}()
	return 2 * int64(len(unpaused)) * p.BatchRecords
}

func (p pauseProgram) live() int32 { return int32(p.Partitions) }

func idsFrom(first, end int32) map[string][]int32 {
	var ids []int32
	for id := first; id < end; id++ {
		ids = append(ids, id)
	}
	return map[string][]int32{rctest.Topic: ids}
}

func (p pauseProgram) run(t *testing.T) (o pauseOutcome) {
	rctest.WithSerialEnv(t, p.Brokers, p.live()+3, func(t *testing.T, env *rctest.Env) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		unpausedLeft := p.serve(ctx, env)
		half, halfAt := unpausedLeft/4, make(map[int32]time.Duration) // of each partition
		link := env.NewLink()
		link.SetShape(testnet.Shape{RoundTrip: p.RoundTrip})
		c := env.Consumer(append(p.options(), link.Option())...)
		var handlers sync.WaitGroup
		defer handlers.Wait()
		if last := idsFrom(p.live()+1, p.live()+3); p.PausedBefore {
			time.AfterFunc(time.Second, func() { c.PauseFetchPartitions(last) })
			time.AfterFunc(writesFrom, func() { c.ResumeFetchPartitions(last) })
		}
		if p.Policy == pauseForGood { // a small buffer may not have reached them all
			time.AfterFunc(writesFrom/2, func() { c.PauseFetchPartitions(idsFrom(0, p.live())) })
		}
		next := make(map[int32]int64)
		for ctx.Err() == nil && (env.Elapsed() < pauseWindow || unpausedLeft > 0) {
			o.pollsAt = append(o.pollsAt, env.Elapsed())
			timed, cancel := context.WithTimeout(ctx, time.Second)
			fetches := c.PollRecords(timed, p.PollRecords)
			cancel()
			for r := range fetches.RecordsAll() {
				if r.Offset != next[r.Partition] {
					t.Fatalf("partition %d returned offset %d, want %d", r.Partition, r.Offset, next[r.Partition])
				}
				next[r.Partition]++
				switch {
				case r.Partition == p.live():
					o.liveServedBy = append(o.liveServedBy, len(o.pollsAt)-1)
				case r.Partition > p.live():
					unpausedLeft--
					o.unpausedFrom = cmp.Or(o.unpausedFrom, env.Elapsed())
					o.unpausedTook = env.Elapsed() - o.unpausedFrom
					if r.Offset <= half {
						halfAt[r.Partition] = env.Elapsed()
					}
					o.secondHalfTook = max(o.secondHalfTook, env.Elapsed()-halfAt[r.Partition])
				}
			}
			p.handle(c, fetches, &handlers)
		}
		require.Zero(t, unpausedLeft)
		o.pausedBytes = c.BufferedFetchBytes()
		for _, s := range c.Stats()[rctest.Topic] {
			o.fetched += s.FetchedBytes
			o.passed += s.DeliveredBytes
		}
	})
	return o
}

func (p pauseProgram) handle(c *rcconsumer.Consumer, fetches kgo.Fetches, handlers *sync.WaitGroup) {
	switch backlog := idsFrom(0, p.live()); p.Policy {
	case pauseAllAroundWork:
		c.PauseFetchTopics(rctest.Topic)
		time.Sleep(p.Work)
		c.ResumeFetchTopics(rctest.Topic)
	case pauseBacklogAroundWork:
		c.PauseFetchPartitions(backlog)
		time.Sleep(p.Work)
		c.ResumeFetchPartitions(backlog)
	case pauseEachUntilHandled, pauseForGood:
		fetches.EachPartition(func(fp kgo.FetchTopicPartition) {
			if len(fp.Records) == 0 || fp.Partition >= p.live() {
				return
			}
			one := idsFrom(fp.Partition, fp.Partition+1)
			c.PauseFetchPartitions(one)
			if p.Policy == pauseEachUntilHandled {
				handlers.Go(func() {
					time.Sleep(p.Work * time.Duration(1+min(len(fp.Records)/100, 10)))
					c.ResumeFetchPartitions(one)
				})
			}
		})
	}
}
