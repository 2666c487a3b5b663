package rcworker_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcworker"
)

const safeSkip, unsafeSkip = "a skip is safe", "a skip can lose records"

// moveGroup commits an offset in partition 0, as an operator does.
func (f *fixture) moveGroup(group, topic string, offset int64) {
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, offset, -1)
	f.await("the move of the group", func() bool { return f.Admin().CommitAllOffsets(f.t.Context(), group, offsets) == nil })
}

// skipBadRecords is an operator who moves the group past the record in each error of Run.
func skipBadRecords(t *testing.T, c *kafkatest.Cluster, r *rand.Rand, order rcworker.Order, transforms bool) {
	f, in, out := &fixture{c, t}, c.Topic(t, kafkatest.TopicConfig{}), c.Topic(t, kafkatest.TopicConfig{})
	producer := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: in + "-writer"})
	var good []int64
	for len(good) < 200 {
		keys := make([]byte, 1+r.IntN(40))
		for i := range keys {
			keys[i] = 'a' + byte(r.IntN(1+r.IntN(26)))
		}
		base := producer.Produce(t, in, 0, batchOf(string(keys)))
		if r.IntN(4) == 0 {
			producer.Abort(t)
			continue
		}
		producer.Commit(t)
		for i := range keys {
			good = append(good, base+int64(i))
		}
	}
	var bad []int64
	for range 5 {
		i := r.IntN(len(good)) * min(1, r.IntN(8)) // sometimes the first
		bad = append(bad, good[i])
		good = slices.Delete(good, i, i+1)
	}
	slices.Sort(bad)

	var j journal
	handle := j.after(func(ctx context.Context, r *kgo.Record) error {
		if slices.Contains(bad, r.Offset) {
			return errHandler
		}
		return work(ctx, 10*time.Millisecond)
	})
	cfg := rcworker.Config{Handle: handle, Concurrency: oneOf(r, 4, 64), Order: order, Retries: r.IntN(2)}
	opts := append([]kgo.Opt{kgo.ConsumeTopics(in), kgo.ConsumerGroup(in)}, protocols[r.IntN(2)]...)
	if transforms {
		cfg.Handle = nil
		cfg.Transform = func(ctx context.Context, r *kgo.Record) ([]*kgo.Record, error) {
			return []*kgo.Record{{Topic: out}}, handle(ctx, r)
		}
		opts = append(opts, kgo.TransactionalID(in))
	}
	for _, offset := range bad {
		err := f.start(cfg, opts...).wait()
		var failure *rcworker.HandlerError
		require.ErrorAs(t, err, &failure)
		require.Equal(t, offset, failure.Offset)
		require.ErrorContains(t, err, safeSkip)
		require.ErrorContains(t, err, fmt.Sprint("to ", offset+1, " "))
		f.moveGroup(in, in, offset+1)
	}
	passed, _ := slices.BinarySearch(good, bad[len(bad)-1])
	require.Subset(t, j.of(0), good[:passed])
	if transforms {
		require.Len(t, readAll(t, c, out), passed)
	}
}

func TestRandomHistoriesOfSkips(t *testing.T) {
	for i, seed := range historySeeds(t) {
		t.Run(fmt.Sprint("history ", i), func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				skipBadRecords(t, f.Cluster, rand.New(rand.NewPCG(seed, 0)), rcworker.Order(i%3), i%2 == 1)
			})
		})
	}
}

func TestRealSkipLosesNoOtherRecord(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{})
	for _, transforms := range []bool{false, true} {
		skipBadRecords(t, c, rand.New(rand.NewPCG(1, 0)), rcworker.ByKey, transforms)
	}
}

func TestStopWarnsOfASkipThatIsNotProvenSafe(t *testing.T) {
	t.Parallel()
	// The record with the key "x" stops Run, and the others get the given handler.
	before := func(other func(context.Context, *kgo.Record) error) func(context.Context, *kgo.Record) error {
		return func(ctx context.Context, r *kgo.Record) error {
			if string(r.Key) == "x" {
				return rcworker.Permanent(errHandler)
			}
			return other(ctx, r)
		}
	}
	quick, failing := before(slowAt("", 0)), before(func(context.Context, *kgo.Record) error { return errHandler })
	for name, test := range map[string]struct {
		cfg   rcworker.Config
		fails kmsg.Key
	}{
		"a timeout":            {cfg: rcworker.Config{Handle: before(slowAt("b", time.Hour))}},
		"a pending retry":      {cfg: rcworker.Config{Handle: failing, Retries: math.MaxInt}},
		"a failed commit":      {cfg: rcworker.Config{Handle: quick}, fails: kmsg.OffsetCommit},
		"a failed transaction": {cfg: rcworker.Config{Transform: copyAfter(quick)}, fails: kmsg.TxnOffsetCommit},
		"IsolateKeys":          {cfg: rcworker.Config{Handle: quick, IsolateKeys: true}},
		"a batch":              {cfg: rcworker.Config{HandleBatch: func(context.Context, []*kgo.Record) error { return errHandler }}},
	} {
		t.Run(name, func(t *testing.T) {
			withOutput(t, 1, func(t *testing.T, f *fixture) {
				f.produce(0, "abx")
				if test.fails != 0 {
					f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{test.fails}, Err: kerr.UnknownServerError, Count: -1})
				}
				test.cfg.Concurrency = 4
				start := f.start
				if test.cfg.Transform != nil {
					start = f.startTransform
				}
				err := start(test.cfg).wait()
				require.ErrorContains(t, err, unsafeSkip)
				require.NotContains(t, err.Error(), safeSkip)
			})
		})
	}
}

// The offset of the failed record now belongs to another, and no poll has returned that news.
func TestStopWarnsOfASkipAfterAnUnpolledTruncation(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		lostKeys  string
		failsFrom time.Duration
	}{
		"during the drain":      {lostKeys: "sx"},
		"in a paused partition": {lostKeys: strings.Repeat("x", 3000), failsFrom: 8 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				f.produce(0, "aa")
				m := f.start(rcworker.Config{Concurrency: 4, Handle: func(ctx context.Context, r *kgo.Record) error {
					if string(r.Key) == "x" {
						return rcworker.Permanent(errors.Join(errHandler, work(ctx, test.failsFrom)))
					}
					return slowAt("s", 8*time.Second)(ctx, r)
				}})
				f.awaitCommit(0, 2)
				_, reveal := f.electUnclean(topic, 0, test.lostKeys, func() { f.produce(0, "a") })
				f.produce(0, "bbb")
				reveal()
				require.ErrorContains(t, m.wait(), unsafeSkip)
			})
		})
	}
}

// checkSkipAdvice takes the result of a member's Run as soon as it is known.
func (h *history) checkSkipAdvice(err error) {
	failure, ok := errors.AsType[*rcworker.HandlerError](err)
	if !ok || strings.Contains(err.Error(), unsafeSkip) {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	partition := numberOf(failure.Topic, failure.Partition)
	if h.isGone(partition, failure.Records[0]) { // the log may have changed after the member's last Fetch
		return
	}
	for l, offsets := range h.lanes {
		for _, offset := range offsets {
			if l.partition == partition && offset < failure.Offset && h.handled[recordID{partition, offset}] == 0 {
				h.t.Errorf("a skip would lose offset %d: %v", offset, err)
			}
		}
	}
}

func TestRealCommitBeyondTheLogIsRepaired(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		log        string
		reset      kgo.Offset
		transforms bool
		want       int64
	}{
		"an empty log":                   {reset: kgo.NewOffset().AtStart()},
		"to the end":                     {log: "0123456789", reset: kgo.NewOffset().AtEnd(), want: 10},
		"an unfinished record":           {log: "xa", reset: kgo.NewOffset().AtStart()},
		"a transform's unfinished input": {log: "xa", reset: kgo.NewOffset().AtStart(), transforms: true},
	} {
		t.Run(name, func(t *testing.T) {
			kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				f, in := &fixture{c, t}, c.Topic(t, kafkatest.TopicConfig{})
				if test.log != "" {
					c.Produce(t, in, 0, batchOf(test.log))
				}
				f.moveGroup(in, in, 100)
				cfg := rcworker.Config{Handle: slowAt("x", time.Hour), DrainTimeout: 100 * time.Millisecond}
				opts := []kgo.Opt{kgo.ConsumeTopics(in), kgo.ConsumerGroup(in), kgo.ConsumeResetOffset(test.reset), kgo.AutoCommitInterval(time.Hour)}
				if test.transforms {
					cfg.Transform = copyAfter(cfg.Handle)
					cfg.Handle = nil
					opts = append(opts, kgo.TransactionalID(in))
				}
				f.start(cfg, opts...)
				f.await("the lower commit", func() bool {
					commits, err := c.Admin().FetchOffsets(t.Context(), in)
					commit, ok := commits.Lookup(in, 0)
					return err == nil && ok && commit.At == test.want
				})
			})
		})
	}
}

func TestStopIsNotCleanWithACommitBeyondTheLog(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.moveGroup(group, topic, 100)
		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.UnknownServerError, Count: -1})
		m := f.start(rcworker.Config{Handle: slowAt("", 0)})
		f.await("the failed commit", func() bool { return strings.Contains(m.log.String(), "auto-commit failed") })
		require.ErrorIs(t, m.stop(), kerr.UnknownServerError)
	})
}
