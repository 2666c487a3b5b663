package failover

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// Producers and consumers retry after a timeout, because progress is checked
// separately. A non-retriable error stops the scenario.
func TestTrafficRetriesOnlyTransientErrors(t *testing.T) {
	for _, k := range []struct {
		name  string
		step  func(tr *harness.T)
		tries int
		end   *harness.Stop
	}{
		{"timeout", func(tr *harness.T) { tr.Inconclusivef("request timed out") }, 3, nil},
		{"missing ACL", func(tr *harness.T) { tr.Skip(harness.ReasonNotAuthorized, "x") }, 1, &harness.Stop{Outcome: harness.Skip, Reason: harness.ReasonNotAuthorized, Detail: "x"}},
		{"checker panic", func(*harness.T) { panic("oh") }, 1, &harness.Stop{Outcome: harness.Inconclusive, Reason: "the checker failed: oh", Cause: harness.CauseChecker}},
	} {
		t.Run(k.name, func(t *testing.T) {
			var stop atomic.Bool
			tries := 0
			var end *harness.Stop
			harnesstest.RunOnce(t, harness.TV1, func(tr *harness.T) {
				end = tr.Try(func() {
					(&traffic{t: tr}).repeatUntil(&stop, func() {
						tries++
						stop.Store(tries == 3)
						k.step(tr)
					})
				})
			})
			require.Equal(t, k.end, end)
			require.Equal(t, k.tries, tries)
		})
	}
}

// Replication may be slow or throttled, but a follower must serve the records
// that it has replicated.
func TestSlowFollowerIsInconclusive(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name   string
		inject func(*kmsg.FetchResponseTopicPartition)
		want   harness.Outcome
	}{
		{"follower in sync", func(*kmsg.FetchResponseTopicPartition) {}, harness.Pass},
		{"follower lags", func(p *kmsg.FetchResponseTopicPartition) {
			p.HighWatermark = 2
			p.LastStableOffset = 2
		}, harness.Inconclusive},
		{"follower LSO stuck", func(p *kmsg.FetchResponseTopicPartition) { p.LastStableOffset = 2 }, harness.Fail},
	} {
		t.Run(test.name, func(t *testing.T) {
			fault := mutant.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Response: func(c *mutant.Call) {
				test.inject(&c.Response.(*kmsg.FetchResponse).Topics[0].Partitions[0])
			}}
			r, _ := harnesstest.RunWithFault(t, fault, func(c *harness.Options) { c.AssertionsOnly = true }, harnesstest.NewCase(func(t *harness.T) {
				p := t.NewPartition()
				t.WriteNonTransactional(p, 3)
				t.PreconditionMet()
				waitFollowerLSO(t, p, harness.FetchSpec{Isolation: model.ReadCommitted, Broker: t.Leader(p) + 1}, 3)
			}))
			require.Equal(t, test.want, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
			if test.want == harness.Inconclusive {
				require.Contains(t, r.Reason, "replication may be slow")
			}
		})
	}
}

func TestNoOpHookIsInconclusive(t *testing.T) {
	for _, s := range brokerFaultCases {
		t.Run(s.ID, func(t *testing.T) {
			t.Parallel()
			kafkatest.Virtual(t, kafkatest.Config{Nodes: 3, Latency: 25 * time.Millisecond}, func(t *testing.T, c *kafkatest.Cluster) {
				report := harnesstest.Run(t.Context(), t, c, func(c *harness.Options) {
					c.Hook = func(context.Context, string, int32) error { return nil }
				}, s)
				r := report.Results[0]
				require.Equal(t, harness.Inconclusive, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
				require.Contains(t, r.Reason, "still responds after the hook's")
				require.Empty(t, report.Left)
			})
		})
	}
}

// The in-process cluster can also stop and restart brokers. R-04 is omitted
// because it restarts the controller, and the fake cluster has no controller
// failover.
func TestHookScenariosPassOnFakeCluster(t *testing.T) {
	for _, id := range []string{"R-03", "R-05", "R-07", "R-08"} {
		t.Run(id, func(t *testing.T) {
			t.Parallel()
			kafkatest.Virtual(t, kafkatest.Config{Nodes: 3}, func(t *testing.T, c *kafkatest.Cluster) {
				h := harnesstest.NewFakeHook(t, c)
				once := *harnesstest.Find(t, Cases, id)
				once.TxnVersions = harness.OnlyTV1 // a second run might need the controller to create its topic
				r := harnesstest.Run(t.Context(), t, c, func(o *harness.Options) {
					h.Install(o)
					o.Keep = true
					if id == "R-03" {
						stopAfterEndTxn(c, o)
					}
				}, &once).Results[0]
				require.Equal(t, harness.Pass, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
				h.RequireAllRunning(t)
			})
		})
	}
}

// stopAfterEndTxn delays each broker shutdown until an EndTxn request arrives. R-03
// needs the two to overlap, and a kfake broker stops so quickly that it can be gone
// before any producer goroutine is scheduled.
func stopAfterEndTxn(c *kafkatest.Cluster, o *harness.Options) {
	arrived := make(chan struct{}, 1)
	c.Fake().ControlKey(int16(kmsg.EndTxn), func(kmsg.Request) (kmsg.Response, error, bool) {
		select {
		case arrived <- struct{}{}:
		default:
		}
		return nil, nil, false
	})
	hook := o.Hook
	o.Hook = func(ctx context.Context, action string, broker int32) error {
		if action == harness.ActionStart {
			select {
			case <-arrived: // left over from the finished round
			default:
			}
			return hook(ctx, action, broker)
		}
		select {
		case <-arrived:
			return hook(ctx, action, broker)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
