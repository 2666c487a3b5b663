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
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		w.forge(0, batchtest.Data(0, 99))
		c := w.consumer(startAt(0))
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
		r, ok := reason(h, rcconsumer.CauseNotPolled)
		require.True(t, ok, "%q", h.Reasons)
		require.WithinDuration(t, left, r.Since, 31*time.Second, "activity is sampled every 10 s, and the last record took 20 s")
	})
}

// If records arrive after the last poll, the age is measured from their arrival.
func TestNotPolledAgeStartsWhenRecordsArrive(t *testing.T) {
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		f := w.forge(0)
		c := w.consumer(startAt(0))
		time.Sleep(time.Hour)
		w.change(func() { f.log, f.lso, f.hw = append(f.log, batchtest.Data(0, 4)), 5, 5 })
		time.Sleep(50 * time.Second)
		require.Empty(t, c.Health().Reasons)
		time.Sleep(20 * time.Second)
		r, ok := reason(c.Health(), rcconsumer.CauseNotPolled)
		require.True(t, ok)
		require.InDelta(t, 70*time.Second, r.Age, float64(time.Second))
		readOffsets(t, c, 5)
		require.Empty(t, c.Health().Reasons)
	})
}

// Overlapping transactions keep the LSO below the high watermark, but no record
// waits long.
func TestAdvancingLSOIsNotBlocked(t *testing.T) {
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		f := w.forge(0, batchtest.Data(0, 4))
		p := w.patient(kgo.ConsumeTopics(topic))
		p.well(t)
		for range 30 {
			w.change(func() {
				f.lso = f.hw
				f.log, f.hw = append(f.log, batchtest.Data(f.hw, f.hw+2)), f.hw+3
			})
			time.Sleep(20 * time.Second)
			require.Empty(t, p.Health().Reasons)
		}
	})
}

func manualCommits(w *world) *patient {
	return w.patient(inGroup(kgo.DisableAutoCommit(), kgo.AutoCommitInterval(time.Hour))...)
}

func commitNow(p *patient) { _ = p.CommitUncommittedOffsets(context.Background()) }

// Any successful commit, manual or automatic, clears the failure.
func TestSuccessfulCommitClearsCommitFailure(t *testing.T) {
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		p := manualCommits(w)
		w.produce(topic, 0, "x")
		eventually(t, "a record", func() bool { return position(p.Consumer).Next == 1 })
		refused := w.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.OffsetMetadataTooLarge, Count: -1})
		commitNow(p)
		_, first := p.ails(t, rcconsumer.CauseCommit)
		time.Sleep(10 * time.Minute)
		commitNow(p)
		_, r := p.ails(t, rcconsumer.CauseCommit)
		require.Equal(t, first.Since, r.Since)
		refused.Remove()
		commitNow(p)
		require.Empty(t, p.Health().Reasons)
	})
}

// A commit failure is irrelevant once the member no longer owns the partition.
func TestUnassignmentClearsCommitFailure(t *testing.T) {
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		p := w.patient(inGroup(kgo.AutoCommitInterval(time.Second), kgo.Balancers(kgo.RangeBalancer()))...)
		w.produce(topic, 0, "x")
		refused := w.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.OffsetMetadataTooLarge, Count: -1})
		p.ails(t, rcconsumer.CauseCommit)
		p.PurgeTopicsFromConsuming(topic)
		eventually(t, "an empty assignment", func() bool { return len(reads(p.Consumer)) == 0 })
		p.well(t)
		refused.Remove()
	})
}

// An idle client sends no request that could clear a failure, so the failure
// expires.
func TestIdleClientFailureExpires(t *testing.T) {
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		l := &cable{w: w}
		c := w.consumer(kgo.Dialer(l.dial))
		require.NoError(t, c.Ping(t.Context()))
		time.Sleep(time.Minute)
		l.cut(refusal())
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
