package rcworker_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

// Config.Key runs between a poll and the tracker, so a slow one keeps the records there.
func TestHandoverWaitsForThePollInProgress(t *testing.T) {
	for name, code := range map[string]*kerr.Error{"revoked": kerr.RebalanceInProgress, "lost": kerr.UnknownMemberID} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				f.produce(0, "a")
				var polling atomic.Bool
				slowKey := func(r *kgo.Record) []byte {
					polling.Store(true)
					defer polling.Store(false)
					time.Sleep(3 * time.Second)
					return r.Key
				}
				duringPoll := make(chan bool, 9)
				handedOver := func(context.Context, *rcconsumer.Consumer, map[string][]int32) { duringPoll <- polling.Load() }
				f.start(rcworker.Config{Concurrency: 2, Key: slowKey, Handle: new(journal).handle},
					kgo.Balancers(kgo.RangeBalancer()), rcconsumer.OnPartitionsRevoked(handedOver), rcconsumer.OnPartitionsLost(handedOver))
				f.await("the poll", polling.Load)

				f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat}, Err: code, Count: 1})
				require.False(t, <-duringPoll, "the record would be handled after the handover")
			})
		})
	}
}

func TestDrainTimeoutWaitsForCancelledHandlersAndStartsNoOthers(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "ssb")
		var j journal
		m := f.start(rcworker.Config{Concurrency: 2, Handle: j.after(func(ctx context.Context, r *kgo.Record) error {
			if r.Offset > 0 {
				return nil
			}
			<-ctx.Done()
			return work(context.Background(), 100*time.Millisecond)
		})})
		f.await("the other key", func() bool { return len(j.of(0)) == 1 })

		require.ErrorIs(t, m.stop(), rcworker.ErrDrainTimeout)
		require.Equal(t, []int64{2, 0}, j.of(0))
		require.EqualValues(t, 1, f.committed(0))
	})
}

func TestPartitionThatWasLostWhilePausedIsFetchedWhenItReturns(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		f.Produce(t, topic, 0, keyedRecords(100, 1, "s"))
		var called atomic.Bool
		cfg := rcworker.Config{Concurrency: 2, Handle: func(ctx context.Context, _ *kgo.Record) error {
			if called.Swap(true) {
				return nil
			}
			return work(ctx, time.Hour)
		}}
		cfg.MaxUnfinished.Records = 20
		m := f.start(cfg)
		f.await("the pause", func() bool { return len(m.Consumer().PauseFetchPartitions(nil)) > 0 })

		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat}, Err: kerr.UnknownMemberID, Count: 1})
		f.awaitCommit(0, 100)
	})
}

func TestOutputsOfALostPartitionHoldUpNoJob(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		p := newBacklogPipeline(t, f.Cluster, 3000)
		p.outputBytes = 1000
		p.cfg.Concurrency = 1 // if the first call were overtaken, the outputs behind it would get room of their own
		outage := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: p.output, Err: kerr.NotEnoughReplicas, Count: -1})
		defer outage.Remove()
		m := p.start()
		time.Sleep(5 * time.Second)
		handled := m.Stats().Handled
		require.Less(t, handled, p.records, "the outbox is full")

		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat}, Err: kerr.UnknownMemberID, Count: 1})
		time.Sleep(5 * time.Second)
		require.Greater(t, m.Stats().Handled, handled)
	})
}
