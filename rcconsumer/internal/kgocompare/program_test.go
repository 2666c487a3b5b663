package kgocompare

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

const (
	// The handler takes time until window. The program then reads the rest at once, within drainTime.
	window    = 9 * time.Second
	drainTime = time.Minute

	expiredCommit = 10 // below retainedFrom
)

type pollStyle string

const (
	waitingPolls     pollStyle = "waiting"
	timedPolls       pollStyle = "timed"
	nonBlockingPolls pollStyle = "non-blocking"
)

const pollTimeout, pollSleep = 100 * time.Millisecond, 10 * time.Millisecond

type pauseStyle string

const (
	noPause        pauseStyle = "none"
	pausePartition pauseStyle = "partition 0" // around each call of the handler
	pauseTopic     pauseStyle = "topic"
	pauseAndPoll   pauseStyle = "topic, while polls go on and a goroutine handles the records"
)

// pausedWork is the least time of that goroutine.
const pausedWork = time.Second

type commitStyle string

const (
	noGroup       commitStyle = "no group"
	autoCommit    commitStyle = "auto"
	markRecords   commitStyle = "marks"
	commitRecords commitStyle = "CommitRecords"
	neverMark     commitStyle = "marks, but none is set"
	neverCommit   commitStyle = "manual, but none is sent"
)

type startStyle string

const (
	fromStart  startStyle = "start"
	fromEnd    startStyle = "end"
	resetStart startStyle = "expired offset, reset to the start"
	resetEnd   startStyle = "expired offset, reset to the end"
)

// lookStyle says when the program reads its positions. With kgo, it reads nothing.
type lookStyle string

const (
	neverLook      lookStyle = "never"
	lookAtTheEnd   lookStyle = "CaughtUp after each poll, once the writes have ended"
	lookEachPoll   lookStyle = "Lag after each poll"
	lookEachSecond lookStyle = "Positions each second, on another goroutine"
	// These loops never see an empty poll.
	lookEachPartition lookStyle = "CaughtUp for each partition of a poll"
	lookEachRecord    lookStyle = "CaughtUp for the partition of each record of Records"
)

// getter is the source of a Position.
type getter string

const (
	byPosition  getter = "Position"
	byPositions getter = "Positions"
	byLag       getter = "Lag"
	byMetrics   getter = "Metrics"
)

// positions returns at least those of the given partitions.
func (g getter) positions(c *rcconsumer.Consumer, partitions ...int32) map[int32]rcconsumer.Position {
	all := make(map[int32]rcconsumer.Position)
	switch g {
	case byPosition:
		for _, p := range partitions {
			all[p], _ = c.Position(rctest.Topic, p)
		}
	case byPositions:
		return c.Positions()[rctest.Topic]
	case byLag:
		for _, l := range c.Lag() {
			all[l.Partition] = l.Position
		}
	case byMetrics:
		for _, m := range c.Metrics().Partitions {
			all[m.Partition] = m.Position
		}
	}
	return all
}

// program describes an application, and its network.
type program struct {
	PollRecords        int
	PerPoll, PerRecord time.Duration
	Polls              pollStyle
	Pause              pauseStyle
	Commits            commitStyle
	Start              startStyle
	Look               lookStyle
	Getter             getter
	LooksFirst         bool // before the handler, in a loop that asks for single partitions

	MaxWait                  time.Duration
	MaxBytes, PartitionBytes int32 // 0 is the default
	BufferBytes              int64 // likewise; kgo has no such limit
	RoundTrip                time.Duration
}

func drawProgram(r *rand.Rand) program {
	const ms = time.Millisecond
	p := program{
		PollRecords:    oneOf(r, 0, 0, 1, 1, 10, 100, 1000),
		PerPoll:        oneOf(r, 0, 0, ms, 20*ms, 100*ms, 350*ms),
		PerRecord:      oneOf(r, 0, 0, 0, ms/10, 2*ms),
		Polls:          oneOf(r, waitingPolls, waitingPolls, timedPolls, nonBlockingPolls),
		Pause:          oneOf(r, noPause, noPause, noPause, pausePartition, pauseTopic, pauseAndPoll),
		Commits:        oneOf(r, noGroup, noGroup, noGroup, autoCommit, markRecords, commitRecords, neverMark, neverCommit),
		Start:          oneOf(r, fromStart, fromStart, fromStart, fromStart, fromEnd, resetStart, resetEnd),
		Look:           oneOf(r, neverLook, lookAtTheEnd, lookEachPoll, lookEachSecond, lookEachPartition, lookEachRecord),
		Getter:         oneOf(r, byPosition, byPositions, byLag, byMetrics),
		LooksFirst:     oneOf(r, false, true),
		MaxWait:        oneOf(r, 500*ms, 500*ms, 100*ms, 5*time.Second),
		MaxBytes:       oneOf[int32](r, 0, 0, 0, 1<<20),
		PartitionBytes: oneOf[int32](r, 0, 0, 0, 100_000),
		BufferBytes:    oneOf[int64](r, 0, 0, 1<<20, 2<<20),
		RoundTrip:      oneOf(r, ms, ms, 20*ms, 80*ms),
	}
	if p.Look == lookEachRecord { // kgo has no iterator
		p.PollRecords = 1
	}
	return p
}

func (p program) skipsBacklog() bool  { return p.Start == fromEnd || p.Start == resetEnd }
func (p program) startsExpired() bool { return p.Start == resetStart || p.Start == resetEnd }

func (p program) options() []kgo.Opt {
	opts := []kgo.Opt{kgo.ConsumeTopics(rctest.Topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(p.MaxWait)}
	add := func(condition bool, more ...kgo.Opt) {
		if condition {
			opts = append(opts, more...)
		}
	}
	add(p.MaxBytes > 0, kgo.FetchMaxBytes(p.MaxBytes))
	add(p.PartitionBytes > 0, kgo.FetchMaxPartitionBytes(p.PartitionBytes))
	add(p.Commits != noGroup, kgo.ConsumerGroup("g"))
	add(p.Commits == markRecords || p.Commits == neverMark, kgo.AutoCommitMarks())
	add(p.Commits == commitRecords || p.Commits == neverCommit, kgo.DisableAutoCommit())
	add(p.Start == fromEnd, kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()))
	add(p.Start == resetStart, kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	add(p.Start == resetEnd, kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()))
	add(p.startsExpired(), kgo.ConsumeStartOffset(kgo.NewOffset().At(expiredCommit)))
	return opts
}

// client is a kgo.Client or a Consumer.
type client interface {
	rctest.DirectClient
	MarkCommitRecords(...*kgo.Record)
	CommitRecords(context.Context, ...*kgo.Record) error
}

// delivery is a record that a poll has returned.
type delivery struct {
	partition int32
	offset    int64
	at        time.Duration // of its poll
	handledAt time.Duration // after the earlier records of that poll
}

// verdict is a result of CaughtUp.
type verdict struct {
	partition int32
	at        time.Duration
	next      int64
	caughtUp  bool
}

// outcome is what a program has observed and caused.
type outcome struct {
	deliveries []delivery
	errors     []string
	commits    []int64 // by partition, after Close
	traffic    testnet.Traffic
	took       time.Duration
	polls      int // with records

	verdicts   []verdict
	reachedEnd bool // all partitions were CaughtUp at once
}

// execution is a run of a program with one client.
type execution struct {
	program
	outcome
	env      *rctest.Env
	client   client
	consumer *rcconsumer.Consumer // nil with kgo

	partitions []int32
	background sync.WaitGroup
}

// run runs the program until it has the wanted number of records.
func (p program) run(t *testing.T, w workload, h history, wanted int, withKgo bool) (o outcome) {
	rctest.WithSerialEnv(t, w.Brokers, int32(w.Partitions), func(t *testing.T, env *rctest.Env) {
		h.serve(env)
		if p.Commits != noGroup && p.startsExpired() {
			storeExpiredCommits(env, w.Partitions)
		}
		link := env.NewLink()
		link.SetShape(testnet.Shape{RoundTrip: p.RoundTrip})
		x := &execution{program: p, env: env}
		for _, l := range h {
			x.partitions = append(x.partitions, l.id)
		}
		if opts := append(p.options(), link.Option()); withKgo {
			x.client = env.KgoClient(opts...)
		} else {
			if p.BufferBytes > 0 {
				opts = append(opts, rcconsumer.BufferBytes(p.BufferBytes))
			}
			x.consumer = env.Consumer(opts...)
			x.client = x.consumer
		}

		x.background.Go(func() {
			for env.Elapsed() < window {
				time.Sleep(time.Second)
				if x.consumer != nil && p.Look == lookEachSecond {
					x.consumer.Positions()
				}
			}
		})
		x.pollUntil(window, func() bool { return false })
		x.background.Wait()
		x.pollUntil(env.Elapsed()+drainTime, func() bool { return len(x.deliveries) >= wanted })
		x.pollUntil(env.Elapsed()+time.Second+p.MaxWait, func() bool { return false }) // kgo may have yet to fetch an aborted tail
		x.traffic = link.Traffic()
		x.took = env.Elapsed()
		x.client.Close()
		for partition := range int32(w.Partitions) {
			x.commits = append(x.commits, env.Committed(partition))
		}
		o = x.outcome
	})
	return o
}

func storeExpiredCommits(env *rctest.Env, partitions int) {
	var all kadm.Offsets
	for p := range int32(partitions) {
		all.AddOffset(rctest.Topic, p, expiredCommit, -1)
	}
	require.NoError(env.T, kadm.NewClient(env.KgoClient()).CommitAllOffsets(env.T.Context(), "g", all))
}

func (x *execution) pollUntil(end time.Duration, done func() bool) {
	ctx, cancel := context.WithTimeout(context.Background(), end-x.env.Elapsed())
	defer cancel()
	for x.env.Elapsed() < end && !done() {
		if x.Look == lookEachRecord && x.consumer != nil {
			x.iterate(ctx, func() bool { return x.env.Elapsed() >= end || done() })
		} else {
			x.process(x.poll(ctx))
		}
	}
}

// iterate runs one loop over Records.
func (x *execution) iterate(ctx context.Context, done func() bool) {
	if x.Polls == nonBlockingPolls {
		ctx = rctest.NoWait
	}
	for r, err := range x.consumer.Records(ctx) {
		if err != nil {
			x.process(kgo.NewErrFetch(err))
			continue
		}
		x.process(kgo.Fetches{{Topics: []kgo.FetchTopic{{Partitions: []kgo.FetchPartition{{Partition: r.Partition, Records: []*kgo.Record{r}}}}}}})
		if done() {
			return
		}
	}
	if x.Polls == nonBlockingPolls {
		time.Sleep(pollSleep)
	}
}

func (x *execution) process(fetches kgo.Fetches) {
	fetches.EachError(func(_ string, _ int32, err error) {
		if !errors.Is(err, context.DeadlineExceeded) {
			x.errors = append(x.errors, err.Error())
		}
	})
	records := fetches.Records()
	now := x.env.Elapsed()
	for i, r := range records {
		x.deliveries = append(x.deliveries, delivery{r.Partition, r.Offset, now, now + time.Duration(i)*x.PerRecord})
	}
	x.look()
	if len(records) == 0 {
		return
	}
	if x.LooksFirst {
		x.lookAtPartitions(fetches)
	}
	x.handle(records)
	if !x.LooksFirst {
		x.lookAtPartitions(fetches)
	}
}

func (x *execution) poll(ctx context.Context) kgo.Fetches {
	switch x.Polls {
	case timedPolls:
		timed, cancel := context.WithTimeout(ctx, pollTimeout)
		defer cancel()
		return x.client.PollRecords(timed, x.PollRecords)
	case nonBlockingPolls:
		fetches := x.client.PollRecords(rctest.NoWait, x.PollRecords)
		if fetches.Empty() {
			time.Sleep(pollSleep)
		}
		return fetches
	default:
		return x.client.PollRecords(ctx, x.PollRecords)
	}
}

func (x *execution) look() {
	switch {
	case x.consumer == nil:
	case x.Look == lookEachPoll && x.env.Elapsed() < window:
		x.consumer.Lag()
	case x.Look == lookAtTheEnd && x.env.Elapsed() > writesUntil && !x.reachedEnd:
		positions := x.Getter.positions(x.consumer, x.partitions...)
		if slices.ContainsFunc(x.partitions, func(p int32) bool { return !positions[p].CaughtUp() }) {
			return
		}
		x.reachedEnd = true
		for p, pos := range positions {
			x.verdicts = append(x.verdicts, verdict{p, x.env.Elapsed(), pos.Next, true})
		}
	}
}

func (x *execution) lookAtPartitions(fetches kgo.Fetches) {
	if x.consumer == nil || x.Look != lookEachPartition && x.Look != lookEachRecord {
		return
	}
	fetches.EachPartition(func(fp kgo.FetchTopicPartition) {
		if len(fp.Records) > 0 {
			pos := x.Getter.positions(x.consumer, fp.Partition)[fp.Partition]
			x.verdicts = append(x.verdicts, verdict{fp.Partition, x.env.Elapsed(), pos.Next, pos.CaughtUp()})
		}
	})
}

func (x *execution) handlerTime(records int) time.Duration {
	return x.PerPoll + time.Duration(records)*x.PerRecord
}

func (x *execution) handle(records []*kgo.Record) {
	inWindow := x.env.Elapsed() < window
	x.polls++
	if inWindow {
		x.work(min(x.handlerTime(len(records)), window-x.env.Elapsed()))
	}
	switch x.Commits {
	case markRecords:
		x.client.MarkCommitRecords(records...)
	case commitRecords:
		if inWindow {
			require.NoError(x.env.T, x.client.CommitRecords(x.env.T.Context(), records...))
		}
	default:
	}
}

func (x *execution) work(d time.Duration) {
	switch first := map[string][]int32{rctest.Topic: {0}}; x.Pause {
	case pausePartition:
		x.client.PauseFetchPartitions(first)
		defer x.client.ResumeFetchPartitions(first)
	case pauseTopic:
		x.client.PauseFetchTopics(rctest.Topic)
		defer x.client.ResumeFetchTopics(rctest.Topic)
	case pauseAndPoll:
		x.client.PauseFetchTopics(rctest.Topic)
		x.background.Go(func() {
			time.Sleep(min(max(d, pausedWork), window-x.env.Elapsed()))
			x.client.ResumeFetchTopics(rctest.Topic)
		})
		return
	case noPause:
	}
	time.Sleep(d)
}
