package grouptest

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// expireUpTo1000 fills partition 0, which has n records, up to offset 1000, and deletes them all.
func expireUpTo1000(env *rctest.Env, n int) {
	env.Produce(rctest.Topic, 0, rctest.Values(1000-n)...)
	require.NoError(env.T, env.DeleteRecords(rctest.Topic, 0, 1000))
}

func TestResetAfterRetentionIsCommitted(t *testing.T) {
	forEachCommitMethod(t, func(t *testing.T, env *rctest.Env, s commitMethod) {
		env.StoreCommit(10, "")
		expireUpTo1000(env, 0)
		var resets rctest.ResetHook
		for range 2 {
			c := env.JoinedConsumer(append([]kgo.Opt{rcconsumer.WithHooks(&resets)}, s.opts...)...)
			require.EqualValues(t, 1000, env.Committed(0))
			c.Close()
		}
		require.Equal(t, [][2]int64{{10, 1000}}, resets.All())
	})
}

func TestResetIsCommittedAtClose(t *testing.T) {
	noCommit := rcconsumer.OnPartitionsRevoked(func(context.Context, *rcconsumer.Consumer, map[string][]int32) {})
	for name, opts := range map[string][]kgo.Opt{
		"manual": {rctest.ManualCommit}, "marks": {kgo.AutoCommitMarks()}, "marks with a callback": {kgo.AutoCommitMarks(), noCommit},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.StoreCommit(10, "")
				expireUpTo1000(env, 0)
				env.JoinedConsumer(append(opts, kgo.AutoCommitInterval(time.Hour))...).Close()
				require.EqualValues(t, 1000, env.Committed(0))
			})
		})
	}
}

func TestResetIsNotCommittedWithoutCommitThroughMarkers(t *testing.T) {
	forEachCommitMethod(t, func(t *testing.T, env *rctest.Env, s commitMethod) {
		env.StoreCommit(10, "")
		expireUpTo1000(env, 0)
		c := env.JoinedConsumer(append([]kgo.Opt{rcconsumer.CommitThroughMarkers(false)}, s.opts...)...)
		s.commit(t, c, nil)
		c.Close()
		require.EqualValues(t, 10, env.Committed(0))
	})
}

func TestResetIsCommittedOnceEarlierRecordsAreAcknowledged(t *testing.T) {
	for _, s := range commitMethods {
		if s.name != "marks" && s.name != "CommitMarkedOffsets" && s.name != "CommitRecords" {
			continue // the others cannot acknowledge single records
		}
		t.Run(s.name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, rctest.Values(10)...)
				c := env.JoinedConsumer(s.opts...)
				rs := rctest.Read(t, c, 10)
				s.commit(t, c, rs[:5])
				c.PauseFetchTopics(rctest.Topic)
				env.Sleep(time.Second)
				expireUpTo1000(env, 10)
				c.ResumeFetchTopics(rctest.Topic)
				rctest.WaitForPosition(t, c, 1000)
				env.Sleep(3 * rctest.CommitInterval)
				require.EqualValues(t, 5, env.Committed(0))

				env.Produce(rctest.Topic, 0, "unacknowledged")
				rctest.Read(t, c, 1)
				s.commit(t, c, rs[:9])
				require.EqualValues(t, 9, env.Committed(0))
				s.commit(t, c, rs)
				env.Sleep(3 * rctest.CommitInterval)
				require.EqualValues(t, 1000, env.Committed(0))
			})
		})
	}
}

func TestResetAfterASeekDoesNotRewindAManualCommit(t *testing.T) {
	for name, to := range map[string]int64{"below the log start": 0, "beyond the end": 50} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, rctest.Values(10)...)
				env.StoreCommit(10, "")
				require.NoError(t, env.DeleteRecords(rctest.Topic, 0, 5))
				c := env.JoinedConsumer(rctest.ManualCommit)
				rctest.Seek(c, to)
				rctest.WaitForPosition(t, c, 5)
				env.Sleep(3 * rctest.CommitInterval)
				require.EqualValues(t, 10, env.Committed(0))
			})
		})
	}
}

func TestResetThatSkipsRecordsIsCommittedOnlyOnRequest(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		opts []kgo.Opt
		seek bool
		want int64
	}{
		"marks, without the start": {[]kgo.Opt{kgo.AutoCommitMarks(), rcconsumer.CommitStartOffset(false)}, false, 10},
		"manual":                   {[]kgo.Opt{rctest.ManualCommit}, false, 10},
		"marks, after a seek":      {[]kgo.Opt{kgo.AutoCommitMarks(), rcconsumer.CommitStartOffset(false)}, true, 50},
		"auto, without the start":  {[]kgo.Opt{rcconsumer.CommitStartOffset(false)}, false, 10},
		"auto":                     {nil, false, 100},
		"marks":                    {[]kgo.Opt{kgo.AutoCommitMarks()}, false, 100},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, rctest.Values(100)...)
				env.StoreCommit(10, "")
				require.NoError(t, env.DeleteRecords(rctest.Topic, 0, 50))
				c := env.JoinedConsumer(append(test.opts, kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()))...)
				if test.seek {
					rctest.Seek(c, 20)
				}
				rctest.RequireEmptyPoll(t, c, 3*rctest.CommitInterval)
				require.EqualValues(t, 100, rctest.Position(c).Next)
				c.Close()
				require.Equal(t, test.want, env.Committed(0))
			})
		})
	}
}

// The reset goes to 20, and the record there is returned before any commit. A restart must not reset again.
func TestResetIsCommittedBeforeAnUnacknowledgedRecord(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	ownRevoke := rcconsumer.OnPartitionsRevoked(func(context.Context, *rcconsumer.Consumer, map[string][]int32) {})
	for name, test := range map[string]struct {
		opts []kgo.Opt
		want int64
	}{
		"auto":                     {nil, 20},
		"marks":                    {[]kgo.Opt{kgo.AutoCommitMarks()}, 20},
		"marks, own callback":      {[]kgo.Opt{kgo.AutoCommitMarks(), ownRevoke}, 20},
		"manual, with the start":   {[]kgo.Opt{rctest.ManualCommit, rcconsumer.CommitStartOffset(true)}, 20},
		"manual":                   {[]kgo.Opt{rctest.ManualCommit}, 5},
		"marks, without the start": {[]kgo.Opt{kgo.AutoCommitMarks(), rcconsumer.CommitStartOffset(false)}, 5},
	} {
		for _, interval := range []time.Duration{time.Minute, time.Hour} { // with the second, only Close commits
			t.Run(fmt.Sprint(name, " ", interval), func(t *testing.T) {
				rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, balancer []kgo.Opt) {
					env.Produce(rctest.Topic, 0, rctest.Values(20)...)
					env.StoreCommit(5, "")
					require.NoError(t, env.DeleteRecords(rctest.Topic, 0, 10))
					c := env.JoinedConsumer(slices.Concat(balancer, test.opts, []kgo.Opt{kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), kgo.AutoCommitInterval(interval)})...)
					env.Produce(rctest.Topic, 0, "unfinished")
					require.Equal(t, []int64{20}, rctest.ReadOffsets(t, c, 1))
					env.Sleep(2 * time.Minute)
					if interval == time.Hour {
						c.Close()
					}
					require.Equal(t, test.want, env.Committed(0))
				}, "range", "KIP-848")
			})
		}
	}
}

func TestRecordAfterAResetToTheEndCommitsThroughMarkers(t *testing.T) {
	forEachCommitMethod(t, func(t *testing.T, env *rctest.Env, s commitMethod) {
		env.Produce(rctest.Topic, 0, rctest.Values(100)...)
		env.StoreCommit(10, "")
		require.NoError(t, env.DeleteRecords(rctest.Topic, 0, 50))
		c := env.JoinedConsumer(append([]kgo.Opt{kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd())}, s.opts...)...)
		env.BeginTxn(rctest.Topic, 0, "new")(true)
		s.commit(t, c, rctest.Read(t, c, 1))
		rctest.RequireEmptyPoll(t, c, 3*rctest.CommitInterval)
		require.EqualValues(t, 102, env.Committed(0))
	})
}

func TestResetBelowTheCommitIsCommittedAtOnce(t *testing.T) {
	t.Parallel()
	on, toEnd := rcconsumer.CommitStartOffset(true), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd())
	for name, test := range map[string]struct {
		opts []kgo.Opt
		want int64
	}{
		"auto":                 {nil, 0},
		"greedy":               {[]kgo.Opt{kgo.GreedyAutoCommit()}, 0},
		"marks":                {[]kgo.Opt{kgo.AutoCommitMarks()}, 0},
		"marks, to the end":    {[]kgo.Opt{kgo.AutoCommitMarks(), toEnd}, 10},
		"manual":               {[]kgo.Opt{rctest.ManualCommit, on}, 0},
		"commits like kgo's":   {[]kgo.Opt{rcconsumer.CommitThroughMarkers(false), on}, 0},
		"marks, turned off":    {[]kgo.Opt{kgo.AutoCommitMarks(), rcconsumer.CommitStartOffset(false)}, 100},
		"manual, by default":   {[]kgo.Opt{rctest.ManualCommit}, 100},
		"a transactional one":  {[]kgo.Opt{kgo.TransactionalID("tx"), on}, 100},
		"a policy of no reset": {[]kgo.Opt{kgo.ConsumeResetOffset(kgo.NoResetOffset())}, 100},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, rctest.Values(10)...)
				env.StoreCommit(100, "")
				c := env.JoinedConsumer(append(test.opts, kgo.AutoCommitInterval(time.Hour))...)
				require.Equal(t, test.want, env.Committed(0))
				c.Close()
				require.Equal(t, test.want, env.Committed(0))
			})
		})
	}
}

func TestLateCommitOfAResetPassesNoReturnedRecord(t *testing.T) {
	for name, style := range map[string]kgo.Opt{"marks": kgo.AutoCommitMarks(), "manual": rctest.ManualCommit} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, rctest.Values(10)...)
				env.StoreCommit(100, "")
				env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.UnknownServerError, Count: 1})
				c := env.JoinedConsumer(style, rcconsumer.CommitStartOffset(true), kgo.AutoCommitInterval(time.Hour))
				rctest.Read(t, c, 10)
				require.EqualValues(t, 100, env.Committed(0))
				c.Close()
				require.Zero(t, env.Committed(0))
			})
		})
	}
}
