package rcconsumer_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// A slow loop over Records is healthy, no matter how rarely Health is called.
func TestSlowRecordsLoopIsHealthy(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 99))
		c := env.consumer(startAt(0))
		n := 0
		for _, err := range c.Records(t.Context()) {
			require.NoError(t, err)
			time.Sleep(20 * time.Second)
			if n++; n%30 == 0 { // every ten minutes
				require.Empty(t, c.Health().Reasons)
			}
			if n == 95 { // five records after the last Health call
				break
			}
		}
		left := time.Now()
		time.Sleep(10 * time.Minute)
		h := c.Health()
		r, ok := findReason(h, rcconsumer.CauseNotPolled)
		require.True(t, ok, "%q", h.Reasons)
		require.WithinDuration(t, left, r.Since, 31*time.Second, "activity is sampled every 10 s, and the last record took 20 s")
	})
}

// If records arrive after the last poll, the age is measured from their arrival.
func TestNotPolledAgeStartsWhenRecordsArrive(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0)
		c := env.consumer(startAt(0))
		time.Sleep(time.Hour)
		env.update(func() { stub.log, stub.lso, stub.hw = append(stub.log, batchtest.Data(0, 4)), 5, 5 })
		time.Sleep(50 * time.Second)
		require.Empty(t, c.Health().Reasons)
		time.Sleep(20 * time.Second)
		r, ok := findReason(c.Health(), rcconsumer.CauseNotPolled)
		require.True(t, ok)
		require.InDelta(t, 70*time.Second, r.Age, float64(time.Second))
		readOffsets(t, c, 5)
		require.Empty(t, c.Health().Reasons)
	})
}

// Overlapping transactions keep the LSO below the high watermark, but no record
// waits long.
func TestAdvancingLSOIsNotBlocked(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 4))
		hc := env.healthConsumer(kgo.ConsumeTopics(topic))
		hc.waitHealthy(t)
		for range 30 {
			env.update(func() {
				stub.lso = stub.hw
				stub.log, stub.hw = append(stub.log, batchtest.Data(stub.hw, stub.hw+2)), stub.hw+3
			})
			time.Sleep(20 * time.Second)
			require.Empty(t, hc.Health().Reasons)
		}
	})
}

func manualCommitConsumer(env *testEnv) *healthConsumer {
	return env.healthConsumer(inGroup(kgo.DisableAutoCommit(), kgo.AutoCommitInterval(time.Hour))...)
}

func commitNow(hc *healthConsumer) { _ = hc.CommitUncommittedOffsets(context.Background()) }

// Any successful commit, manual or automatic, clears the failure.
func TestSuccessfulCommitClearsCommitFailure(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		hc := manualCommitConsumer(env)
		env.produce(topic, 0, "x")
		eventually(t, "a record", func() bool { return position(hc.Consumer).Next == 1 })
		rejected := env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.OffsetMetadataTooLarge, Count: -1})
		commitNow(hc)
		_, first := hc.waitForCause(t, rcconsumer.CauseCommit)
		time.Sleep(10 * time.Minute)
		commitNow(hc)
		_, r := hc.waitForCause(t, rcconsumer.CauseCommit)
		require.Equal(t, first.Since, r.Since)
		rejected.Remove()
		commitNow(hc)
		require.Empty(t, hc.Health().Reasons)
	})
}

// A commit failure is irrelevant once the member no longer owns the partition.
func TestUnassignmentClearsCommitFailure(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		hc := env.healthConsumer(inGroup(kgo.AutoCommitInterval(time.Second), kgo.Balancers(kgo.RangeBalancer()))...)
		env.produce(topic, 0, "x")
		rejected := env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.OffsetMetadataTooLarge, Count: -1})
		hc.waitForCause(t, rcconsumer.CauseCommit)
		hc.PurgeTopicsFromConsuming(topic)
		eventually(t, "an empty assignment", func() bool { return len(assignment(hc.Consumer)) == 0 })
		hc.waitHealthy(t)
		rejected.Remove()
	})
}

// An idle client sends no request that could clear a failure, so the failure
// expires.
func TestIdleClientFailureExpires(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		dialer := &faultyDialer{env: env}
		c := env.consumer(kgo.Dialer(dialer.dial))
		require.NoError(t, c.Ping(t.Context()))
		time.Sleep(time.Minute)
		dialer.disconnect(connRefused())
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		require.Error(t, c.Ping(ctx))
		h := c.Health()
		require.False(t, h.Ready)
		require.Equal(t, rcconsumer.CauseUnreachable, h.Details[0].Cause)
		time.Sleep(time.Minute + time.Second)
		require.Equal(t, rcconsumer.Health{Ready: true, Live: true}, c.Health())
	})
}
