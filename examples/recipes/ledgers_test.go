package recipes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/servicetest"
	"example.com/readcommitted/rcworker"
)

// cachingLedger caches the stored offset of its partition. It has no lock, so the race detector sees concurrent calls.
type cachingLedger struct {
	t      *testing.T
	stored []atomic.Int64 // the next offset of each partition
	loaded bool
	next   int64
}

func (l *cachingLedger) Post(ctx context.Context, r *kgo.Record) error {
	stored := &l.stored[r.Partition]
	if !l.loaded {
		l.next = stored.Load()
		l.loaded = true
	}
	if r.Offset < l.next {
		return nil
	}
	assert.Equal(l.t, l.next, r.Offset, "the state of partition %d is stale", r.Partition)
	if err := work(context.WithoutCancel(ctx), 300*time.Millisecond); err != nil { // it outlasts a loss
		return err
	}
	if !stored.CompareAndSwap(r.Offset, r.Offset+1) {
		l.loaded = false
		return errors.New("another member has posted the record")
	}
	if r.Offset%40 == 7 {
		l.loaded = false
		return errors.New("the write has timed out, although it has succeeded")
	}
	l.next++
	return nil
}

func TestRecipeKeepsStateThroughRevocationAndLoss(t *testing.T) {
	const partitions, records = 4, 150
	for i, protocol := range []kgo.Opt{kgo.Balancers(kgo.RangeBalancer()), kgo.Balancers(kgo.CooperativeStickyBalancer()), kgo.ServerSideBalancer()} {
		t.Run(fmt.Sprint("protocol ", i), func(t *testing.T) {
			withFixture(t, partitions, func(t *testing.T, f *fixture) {
				for p := range int32(partitions) {
					f.produce(p, strings.Repeat("abcde", records/5))
				}
				stored := make([]atomic.Int64, partitions)
				var lateCalls atomic.Int32
				start := func() *member {
					cfg, opts := WithLedgers(func() Ledger { return &cachingLedger{t: t, stored: stored} })
					handle := cfg.Handle
					cfg.Handle = func(ctx context.Context, r *kgo.Record) error {
						if r.Partition == 0 && r.Offset == 100 && lateCalls.Add(1) == 1 { // this call begins after a loss
							f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat, kmsg.ConsumerGroupHeartbeat}, Err: kerr.UnknownMemberID, Count: 1})
							assert.ErrorIs(t, work(ctx, time.Minute), rcworker.ErrPartitionLost)
							assert.NoError(t, work(t.Context(), time.Nanosecond)) // lets the callback run
						}
						return handle(ctx, r)
					}
					m := f.start(cfg, append(opts, protocol)...)
					servicetest.Await(f.t, "the new member's calls", func() bool { return m.Stats().Handled > 10 })
					return m
				}
				first := start()
				require.NoError(t, start().stop()) // its partitions return to the first
				servicetest.Await(f.t, "the loss", func() bool { return lateCalls.Load() > 1 })
				for p := range int32(partitions) {
					f.awaitCommit(p, records)
					require.EqualValues(t, records, stored[p].Load())
				}
				require.NoError(t, first.stop())
				require.NotContains(t, first.log(), "panic")
			})
		})
	}
}
