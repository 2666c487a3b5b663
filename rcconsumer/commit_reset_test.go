package rcconsumer_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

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
