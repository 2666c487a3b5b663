package rcconsumer_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// CaughtUp stays false while remote reads time out or exceed the quota, and every
// partition is read in full afterwards.
func TestRealTieredTopicIsNotCaughtUpEarly(t *testing.T) {
	t.Parallel()
	cluster := kafkatest.Tiered(t)
	tiered, want := cluster.TieredTopic(t, 3, 12)
	require.NoError(t, cluster.Local().SetRemoteReadDelay(tiered, kafkatest.SlowRemoteRead))
	c := newConsumer(t, cluster, kgo.ConsumeTopics(tiered))

	delivered := make(map[int32][]int64)
	pollOnce := func() (caughtUp int) {
		fetches := poll(c, 100*time.Millisecond)
		if !timedOut(fetches) {
			require.NoError(t, fetches.Err())
		}
		fetches.EachRecord(func(r *kgo.Record) { delivered[r.Partition] = append(delivered[r.Partition], r.Offset) })
		for p, pos := range c.Positions()[tiered] {
			if pos.CaughtUp() {
				require.Equal(t, len(want[p]), len(delivered[p]), "records of partition %d when it is caught up", p)
				caughtUp++
			}
		}
		return caughtUp
	}
	noData := func() bool {
		return slices.ContainsFunc(c.Health().Details, func(r rcconsumer.Reason) bool { return r.Cause == rcconsumer.CauseNoData })
	}

	kafkatest.Wait(t, "Health to report the wait", func(context.Context) (string, bool) {
		pollOnce()
		return fmt.Sprint(c.Health().Reasons), noData()
	})
	require.NoError(t, cluster.Local().SetRemoteReadDelay(tiered, 0))
	kafkatest.Wait(t, "all partitions to catch up", func(context.Context) (string, bool) {
		return fmt.Sprint(c.Positions()), pollOnce() == len(want)
	})
	require.Equal(t, want, delivered)
	require.False(t, noData(), c.Health().Reasons)
	cluster.RequireKgoReads(t, tiered, want)
}
