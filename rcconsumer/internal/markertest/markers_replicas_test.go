package markertest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// The tests of this file read replicas that omit aborted transactions from their lists.

// replicaRead is a read of modelled replicas, which checks every record that a poll returns.
type replicaRead struct {
	t      *testing.T
	env    *rctest.Env
	link   *testnet.Link
	client *rcconsumer.Consumer // of replicaCase.program
	logs   map[int32]*batchtest.Replica
	// stored follows the last returned record, or is the start or the target of the latest seek.
	stored   map[int32]int64
	mayLeak  bool // for a control
	logBytes int  // from the start offsets on
}

func newReplicaRead(t *testing.T, env *rctest.Env, shape testnet.Shape) *replicaRead {
	r := &replicaRead{t: t, env: env, link: env.NewLink(), logs: map[int32]*batchtest.Replica{}, stored: map[int32]int64{}}
	r.link.SetShape(shape)
	return r
}

// add serves the next n partitions from a log.
func (r *replicaRead) add(n int, log *batchtest.Replica, start int64) {
	for range n {
		p := int32(len(r.logs))
		r.env.StubReplica(p, log)
		r.logs[p] = log
		r.stored[p] = start
		r.logBytes += log.BytesFrom(start)
	}
}

// liveWriter writes a record to a partition whenever polls have returned the previous one.
type liveWriter struct {
	r         *replicaRead
	stub      *rctest.StubPartition
	partition int32
	next      int64
	writtenAt time.Duration
	longest   time.Duration
}

// addLive adds the last partition.
func (r *replicaRead) addLive() *liveWriter {
	p := int32(len(r.logs))
	r.stored[p] = 0
	return &liveWriter{r: r, stub: r.env.Stub(p), partition: p}
}

// check follows each poll.
func (w *liveWriter) check() {
	if w.r.stored[w.partition] < w.next {
		return
	}
	w.longest = w.longestWait()
	w.r.env.AppendLog(w.stub, batchtest.Data(w.next, w.next))
	w.writtenAt = w.r.env.Elapsed()
	w.next++
}

func (w *liveWriter) longestWait() time.Duration {
	if w.next == 0 {
		return 0
	}
	return max(w.longest, w.r.env.Elapsed()-w.writtenAt)
}

func (r *replicaRead) starts() map[string]map[int32]kgo.Offset {
	starts := make(map[int32]kgo.Offset)
	for p, at := range r.stored {
		starts[p] = rctest.Exactly(at)
	}
	return map[string]map[int32]kgo.Offset{rctest.Topic: starts}
}

func (r *replicaRead) consumer(opts ...kgo.Opt) *rcconsumer.Consumer {
	return r.env.Consumer(append([]kgo.Opt{r.link.Option(), kgo.ConsumePartitions(r.starts())}, opts...)...)
}

// poll polls for at most d, and returns the records.
func (r *replicaRead) poll(c *rcconsumer.Consumer, d time.Duration, limit int) []*kgo.Record {
	ctx, cancel := context.WithTimeout(r.t.Context(), d)
	defer cancel()
	fs := c.PollRecords(ctx, limit)
	if !rctest.TimedOut(fs) {
		require.NoError(r.t, fs.Err())
	}
	records := fs.Records()
	for _, record := range records {
		if log := r.logs[record.Partition]; log != nil && !r.mayLeak {
			if want := log.Committed(r.stored[record.Partition]); len(want) == 0 || want[0] != record.Offset {
				r.t.Fatalf("partition %d: got offset %d, want %v", record.Partition, record.Offset, want[:min(1, len(want))])
			}
		}
		r.stored[record.Partition] = record.Offset + 1
	}
	return records
}

func (r *replicaRead) done() bool {
	for p, log := range r.logs {
		if len(log.Committed(r.stored[p])) > 0 {
			return false
		}
	}
	return true
}

// finish polls up to the last record.
func (r *replicaRead) finish(c *rcconsumer.Consumer) {
	for !r.done() {
		require.NotEmpty(r.t, r.poll(c, time.Minute, 0), "stalled at %v", r.stored)
	}
}

// finishPausing is like finish, for a loop that pauses each partition while it handles its records.
func (r *replicaRead) finishPausing(c *rcconsumer.Consumer, perRecord time.Duration, pollLimit int) {
	resumeAt := make(map[int32]time.Duration)
	for !r.done() {
		require.Less(r.t, r.env.Elapsed(), 10*time.Minute)
		for _, record := range r.poll(c, 10*time.Millisecond, pollLimit) {
			if resumeAt[record.Partition] == 0 {
				c.PauseFetchPartitions(map[string][]int32{rctest.Topic: {record.Partition}})
			}
			resumeAt[record.Partition] = max(resumeAt[record.Partition], r.env.Elapsed()) + perRecord
		}
		for p, at := range resumeAt {
			if at <= r.env.Elapsed() {
				c.ResumeFetchPartitions(map[string][]int32{rctest.Topic: {p}})
				delete(resumeAt, p)
			}
		}
	}
}

func (r *replicaRead) downloaded() int { return int(r.link.Traffic().ResponseBytes) }

// downloads returns how often the logs have been downloaded.
func (r *replicaRead) downloads() float64 { return float64(r.downloaded()) / float64(r.logBytes) }

// transactions returns a log of one producer's transactions, in batches of 16 records of 1 kB. The letters of
// outcomes are c for a commit and a for an abort. Another producer ends the log, so appends can hide aborts.
func transactions(outcomes string, txnBytes, appendBytes int) *batchtest.Replica {
	log := new(batchtest.Replica)
	for _, outcome := range outcomes {
		log.WriteTxn(7, outcome == 'c', txnBytes/16_400, 16, 1000)
	}
	log.WriteTxn(8, true, 1, 1, 1000)
	log.Replicate(func() int { return appendBytes })
	return log
}

// insideFirstTxn is an offset after the first batch of such a log.
const insideFirstTxn = 16

var (
	smallPartitions = kgo.FetchMaxPartitionBytes(64 << 10)
	raisedAppends   = rcconsumer.ReplicaFetchBytes(10 << 20)
	kafkaGo         = []kgo.Opt{ // the limits of rckafkago
		kgo.FetchMaxBytes(1e6), kgo.FetchMaxPartitionBytes(1e6), rcconsumer.PrefetchBytes(1536 << 10), rcconsumer.BufferBytes(64 << 20),
		rcconsumer.ReadAheadConnections(rcconsumer.DefaultReadAheadConnections),
	}
	modestLink = testnet.Shape{RoundTrip: 20 * time.Millisecond, Bandwidth: 20_000_000}
)

// The link is so slow that the time limit comes before the end of an append.
func TestRaisedReplicaFetchBytesMattersOnlyBeyondTheLimits(t *testing.T) {
	log := transactions("caa", 2_500_000, 10<<20)
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{})
		r.add(1, log, 0)
		r.finish(r.consumer())

		r.link.SetShape(testnet.Shape{Bandwidth: 200_000})
		r.stored[0] = 0
		r.finish(r.consumer(raisedAppends, smallPartitions))

		var warnings rctest.WarningLog
		c := env.Consumer(rctest.StartAt(0), kgo.WithLogger(&warnings), r.link.Option(), smallPartitions)
		pollToPosition(t, c, log.End())
		require.Positive(t, anomalies(c, rcconsumer.AnomalyKindLeaked))
		require.Contains(t, fmt.Sprint(warnings.Lines()), "it had stopped waiting for the marker")
	})
}

func TestStartInsideLargeTransactionsOnManyPartitions(t *testing.T) {
	kafkatest.Slow(t)
	const partitions = 96
	log := transactions("c", 1_500_000, 0)
	for name, test := range map[string]struct {
		opts      []kgo.Opt
		firstMB   int     // downloaded before the first record, of 144
		downloads float64 // without room, a wait downloads its batches again
	}{
		"small responses":         {[]kgo.Opt{kgo.FetchMaxBytes(512 << 10)}, 2, 1.1},
		"kafka-go's limits":       {kafkaGo, 2, 1.1},
		"64 KiB":                  {[]kgo.Opt{smallPartitions}, 24, 1.1},
		"512 KiB":                 {[]kgo.Opt{kgo.FetchMaxPartitionBytes(512 << 10)}, 54, 1.1},
		"small responses, raised": {[]kgo.Opt{kgo.FetchMaxBytes(512 << 10), raisedAppends}, 2, 1.1},
		"64 KiB, raised":          {[]kgo.Opt{smallPartitions, raisedAppends}, 24, 1.1},
		"64 KiB, and little room": {[]kgo.Opt{smallPartitions, rcconsumer.BufferBytes(2 << 20)}, 9, 1.75},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "small responses" {
				kafkatest.SkipIfShort(t, "moves 150 MB")
			}
			rctest.WithEnv(t, 1, partitions+1, func(t *testing.T, env *rctest.Env) {
				r := newReplicaRead(t, env, modestLink)
				r.add(partitions, log, insideFirstTxn)
				r.addLive().check()
				c := r.consumer(test.opts...)
				for !slices.ContainsFunc(r.poll(c, time.Minute, 0), func(r *kgo.Record) bool { return r.Partition < partitions }) {
					require.Less(t, env.Elapsed(), time.Minute)
				}
				require.Less(t, r.downloaded(), test.firstMB*1_000_000)
				require.Less(t, env.Elapsed(), 3*time.Second)
				r.finish(c)
				require.Less(t, r.downloads(), test.downloads)
			})
		})
	}
}

func TestSeekBeforeEachPollRestartsNoWait(t *testing.T) {
	kafkatest.Slow(t)
	log := transactions("ccaacc", 1_500_000, 10<<20)
	for _, bandwidth := range []int{0, 1_000_000} {
		for _, limit := range []int{0, 100} {
			for _, epoch := range []int32{-1, 0} {
				t.Run(fmt.Sprintf("%d B per second, polls of %d, epoch %d", bandwidth, limit, epoch), func(t *testing.T) {
					rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
						r := newReplicaRead(t, env, testnet.Shape{RoundTrip: 20 * time.Millisecond, Bandwidth: bandwidth})
						r.add(1, log, insideFirstTxn)
						c := r.consumer(smallPartitions, raisedAppends)
						for !r.done() {
							require.Less(t, env.Elapsed(), 15*time.Second, "stalled at %v", r.stored)
							c.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: {0: {Epoch: epoch, Offset: r.stored[0]}}})
							r.poll(c, 250*time.Millisecond, limit)
						}
						require.Less(t, r.downloads(), 1.1)
					})
				})
			}
		}
	}
}

func TestSeekBackRaisesNoLimit(t *testing.T) {
	log := transactions("caac", 200_000, 1<<20)
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{})
		r.add(1, log, insideFirstTxn)
		c := r.consumer(smallPartitions)
		r.finish(c)
		before := env.FetchCount()
		for to := int64(insideFirstTxn); to < log.End()-1; to += 50 {
			rctest.Seek(c, to)
			r.stored[0] = to
			r.finish(c)
		}
		for _, f := range env.FetchesSince(before) {
			require.LessOrEqual(t, f.Bytes, 64<<10)
		}
	})
}

func TestWaitHoldsUpNoOtherPartition(t *testing.T) {
	kafkatest.Slow(t)
	const waiting, backlog = 8, 8
	log, plain := transactions("cc", 3_000_000, 0), new(batchtest.Replica)
	for range 1000 {
		plain.Write(batchtest.NoTxn, 16, 1000)
	}
	for name, test := range map[string]struct {
		opt       kgo.Opt
		bandwidth int
	}{
		"small partitions": {smallPartitions, 20_000_000},
		"a slow link":      {smallPartitions, 4_000_000},
		"small responses":  {kgo.FetchMaxBytes(64 << 10), 20_000_000},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, waiting+2, func(t *testing.T, env *rctest.Env) {
				r := newReplicaRead(t, env, testnet.Shape{RoundTrip: 20 * time.Millisecond, Bandwidth: test.bandwidth})
				r.add(waiting, log, insideFirstTxn)
				r.add(1, plain, 0)
				live := r.addLive()
				c := r.consumer(test.opt, raisedAppends)
				var longestBacklog, backlogAt time.Duration
				for r.stored[waiting-1] == insideFirstTxn {
					live.check()
					before := r.stored[backlog]
					r.poll(c, time.Minute, 0)
					if r.stored[backlog] > before {
						longestBacklog = max(longestBacklog, env.Elapsed()-backlogAt)
						backlogAt = env.Elapsed()
					}
				}
				require.Less(t, live.longestWait(), 500*time.Millisecond)
				require.Positive(t, backlogAt)
				require.Less(t, longestBacklog, 2*time.Second)
			})
		})
	}
}

// Each marker releases 1.5 s of work at once, so a round of all partitions takes 36 s. The logs have three.
func TestWaitsStarveNoPartitionOfASlowApplication(t *testing.T) {
	const partitions = 24
	log := transactions("ccc", 1_500_000, 0)
	rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond, Bandwidth: 100_000_000})
		r.add(partitions, log, insideFirstTxn)
		c := r.consumer(kafkaGo...)
		for slices.Contains(slices.Collect(maps.Values(r.stored)), insideFirstTxn) {
			require.Less(t, env.Elapsed(), 38*time.Second, "a partition has returned nothing: %v", r.stored)
			env.Sleep(time.Duration(len(r.poll(c, time.Second, 100))) * time.Millisecond)
		}
	})
}

// The loop pauses each partition while it handles its records, so the buffer fills with paused ones.
func TestEvictionsRepeatNoWait(t *testing.T) {
	kafkatest.SkipIfShort(t, "moves hundreds of megabytes")
	const partitions, buffer = 80, 32 << 20
	for name, test := range map[string]struct {
		outcomes string
		opt      kgo.Opt
		skimmed  float64 // part of the log
	}{
		"committed": {"c", kgo.WithHooks(), 0},
		"aborts":    {"cac", kgo.WithHooks(), 1.0 / 3},
		"raised":    {"c", raisedAppends, 0},
	} {
		t.Run(name, func(t *testing.T) {
			log := transactions(test.outcomes, 2_000_000, 0)
			rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
				r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond})
				r.add(partitions, log, insideFirstTxn)
				r.finishPausing(r.consumer(rcconsumer.BufferBytes(buffer), test.opt), 10*time.Millisecond, 100)
				// Each case takes about 2.1, and rarely 2.3, by the order of goroutines. A wait that repeats adds a whole download or more.
				require.Less(t, r.downloads(), 2+3*buffer/float64(r.logBytes)+test.skimmed)
			})
		})
	}
}

func TestAbortsOfASessionRepeatNoWait(t *testing.T) {
	kafkatest.Slow(t)
	const partitions = 12
	log := transactions("cc", 1_500_000, 0)
	rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, modestLink)
		r.add(partitions, log, insideFirstTxn)
		s := r.session(smallPartitions)
		for n := 1; !r.done(); n++ {
			r.transact(s, time.Minute, 500, n%5 != 0)
		}
		require.Less(t, r.downloads(), 2.35, "an abort discards the buffer, which has whole transactions")
	})
}

func (r *replicaRead) session(opts ...kgo.Opt) *rcconsumer.GroupTransactSession {
	starts := r.starts()
	s, err := rcconsumer.NewGroupTransactSession(slices.Concat(r.env.Options(), []kgo.Opt{
		r.link.Option(), kgo.ConsumerGroup("g"), kgo.TransactionalID("g"), kgo.ConsumeTopics(rctest.Topic),
		kgo.AdjustFetchOffsetsFn(func(context.Context, map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
			return starts, nil
		}),
	}, opts)...)
	require.NoError(r.t, err)
	r.t.Cleanup(s.Close)
	return s
}

// transact is like poll, within a transaction.
func (r *replicaRead) transact(s *rcconsumer.GroupTransactSession, d time.Duration, limit int, commit bool) {
	before := maps.Clone(r.stored)
	require.NoError(r.t, s.Begin())
	r.poll(s.Client(), d, limit)
	committed, err := s.End(r.t.Context(), kgo.TransactionEndTry(commit))
	require.NoError(r.t, err)
	if !committed {
		r.stored = before
	}
}

// Each response has one batch. These partitions lack so little that they count as live.
func TestWaitNearTheLogEndKeepsNoLivePartitionWaiting(t *testing.T) {
	log := new(batchtest.Replica)
	log.WriteTxn(1, true, 40, 1, 1000)
	log.Replicate(func() int { return 1 << 20 })
	rctest.WithEnv(t, 1, 5, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: 20 * time.Millisecond})
		r.add(4, log, 1)
		live := r.addLive()
		c := r.consumer(kgo.FetchMaxPartitionBytes(1))
		for !r.done() {
			require.Less(t, env.Elapsed(), time.Minute)
			r.poll(c, 50*time.Millisecond, 0)
			live.check()
		}
		require.Less(t, live.longestWait(), 300*time.Millisecond)
	})
}
