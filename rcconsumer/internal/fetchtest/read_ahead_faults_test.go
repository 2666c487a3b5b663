package fetchtest

import (
	"context"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestLinkSlowsDownDuringReadAhead(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	t.Parallel()
	for name, test := range map[string]struct {
		roundTrip  time.Duration
		partitions int32
		bandwidth  int
	}{
		"to 1 MB/s":             {20 * time.Millisecond, 1, rctest.Megabyte},
		"to 250 kB/s":           {20 * time.Millisecond, 1, rctest.Megabyte / 4},
		"far away":              {100 * time.Millisecond, 1, rctest.Megabyte},
		"with several backlogs": {20 * time.Millisecond, 4, rctest.Megabyte / 4},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, test.partitions, func(t *testing.T, env *rctest.Env) {
				stubBacklog(env, test.partitions, int64(600/test.partitions))
				shape := rctest.TCP(test.roundTrip)
				b, c := rctest.NewBacklog(env, shape, kgo.RequestTimeoutOverhead(time.Minute))
				b.ReadUntilAhead()
				shape.Bandwidth = test.bandwidth
				b.Link.SetShape(shape)
				stop := watchHealth(c)
				_, longest := b.ReadTo(b.Total + 200)
				kgoLongest := time.Duration(test.partitions) * rctest.MiB * time.Second / time.Duration(test.bandwidth)
				require.Less(t, longest, kgoLongest+3*time.Second)
				require.Subset(t, []rcconsumer.Cause{rcconsumer.CauseLate}, stop())
			})
		})
	}
}

// watchHealth collects the causes that Health reports until stop is called.
func watchHealth(c *rcconsumer.Consumer) (stop func() []rcconsumer.Cause) {
	stopped, causes := make(chan struct{}), make(chan []rcconsumer.Cause, 1)
	go func() {
		var all []rcconsumer.Cause
		for {
			select {
			case <-time.After(250 * time.Millisecond):
				all = append(all, rctest.Causes(c.Health())...)
			case <-c.Context().Done():
				return
			case <-stopped:
				slices.Sort(all)
				causes <- slices.Compact(all)
				return
			}
		}
	}()
	return func() []rcconsumer.Cause {
		close(stopped)
		return <-causes
	}
}

func TestSlowResponseIsNotAnUnreachableBroker(t *testing.T) {
	rctest.WithEnv(t, 1, 8, func(t *testing.T, env *rctest.Env) {
		stubBacklog(env, 8, 10)
		b, c := rctest.NewBacklog(env, testnet.Shape{Bandwidth: rctest.Megabyte / 4}, rcconsumer.ReadAheadConnections(0))
		rctest.Eventually(t, "the start", func() bool { return env.FetchCount() > 0 })
		stop := watchHealth(c)
		b.ReadTo(20)
		require.Equal(t, []rcconsumer.Cause{rcconsumer.CauseLate}, stop())
	})
}

func TestRefusedConnectionsCostOnlySpeed(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	t.Parallel()
	for name, refuse := range map[string]func(context.Context) error{
		"refused": func(context.Context) error { return net.ErrClosed },
		"ignored": func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				const records, allowed = 300, rctest.OrdinaryConnections + 1
				stubBacklog(env, 1, records)
				var (
					dials atomic.Int32
					log   rctest.WarningLog
					errs  rctest.ErrorHook
				)
				link := env.NewLink()
				link.SetShape(rctest.TCP(100 * time.Millisecond))
				dial := func(ctx context.Context, network, address string) (net.Conn, error) {
					if dials.Add(1) > allowed {
						return nil, refuse(ctx)
					}
					return link.Dial(ctx, network, address)
				}
				c := env.Consumer(rctest.SeparateProcess(), rctest.StartAt(0), kgo.Dialer(dial), kgo.WithLogger(&log), rcconsumer.WithHooks(&errs))
				b := &rctest.Backlog{DirectClient: c, T: t}
				b.ReadTo(1)
				stop := watchHealth(c)
				_, longest := b.ReadTo(records)
				require.Less(t, longest, 1500*time.Millisecond, "an ordinary response takes 0.8 s, and giving way cancels a range")
				require.Empty(t, stop())
				require.Empty(t, log.Lines())
				require.Zero(t, errs.Count())
				require.Greater(t, dials.Load(), int32(allowed))
				require.LessOrEqual(t, dials.Load(), int32(allowed+3), "each attempt ends at its first refusal")
			})
		})
	}
}

func TestUnusableRangeIsFetchedAgainInTheOrdinaryWay(t *testing.T) {
	t.Parallel()
	type partition = kmsg.FetchResponseTopicPartition
	for name, edit := range map[string]func(*kmsg.FetchResponse, *partition){
		"a partition error":     func(_ *kmsg.FetchResponse, p *partition) { *p = *rctest.ErrorPartition(kerr.OffsetOutOfRange) },
		"a request error":       func(r *kmsg.FetchResponse, _ *partition) { r.ErrorCode = kerr.UnknownServerError.Code },
		"no records":            func(_ *kmsg.FetchResponse, p *partition) { p.RecordBatches = nil }, // as from slow tiered storage
		"no partition":          func(r *kmsg.FetchResponse, _ *partition) { r.Topics = nil },
		"a throttle":            func(r *kmsg.FetchResponse, _ *partition) { r.ThrottleMillis = 100 },
		"a redirect":            func(_ *kmsg.FetchResponse, p *partition) { p.PreferredReadReplica = 7 },
		"a corrupt batch":       func(_ *kmsg.FetchResponse, p *partition) { p.RecordBatches[len(p.RecordBatches)/2+1000]++ },
		"a corrupt base offset": func(_ *kmsg.FetchResponse, p *partition) { p.RecordBatches[0]++ },
		"a cut batch":           func(_ *kmsg.FetchResponse, p *partition) { p.RecordBatches = p.RecordBatches[:100] },
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				const records, faultyRange = 160, 3
				stubBacklog(env, 1, records)
				ranges := 0
				env.Update(func() {
					env.EditFetch = func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
						if len(req.Topics) == 0 || req.Topics[0].Partitions[0].PartitionMaxBytes == rctest.MiB {
							return
						}
						ranges++
						if ranges == faultyRange {
							edit(resp, &resp.Topics[0].Partitions[0])
						}
					}
				})
				var errs rctest.ErrorHook
				b, c := rctest.NewBacklog(env, rctest.TCP(20*time.Millisecond), rcconsumer.WithHooks(&errs))
				_, longest := b.ReadTo(records)
				require.Less(t, longest, time.Second)
				require.Zero(t, errs.Count())
				require.Empty(t, c.Health().Reasons)
				env.Locked(func() {
					require.GreaterOrEqual(t, ranges, faultyRange, "the fault was injected")
					require.LessOrEqual(t, ranges, 16, "it does not try again at once")
				})
			})
		})
	}
}
