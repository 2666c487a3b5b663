package failover

import (
	"context"
	"os"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/kafkatest"
)

func TestMain(m *testing.M) { harnesstest.Main(m) }

// Producers and readers that get no answer go on: whether that takes too long is
// judged elsewhere. What nobody can go on with ends the script.
func TestTrafficKeepsOn(t *testing.T) {
	for _, k := range []struct {
		name  string
		step  func(tr *harness.T)
		tries int
		end   *harness.Stop
	}{
		{"without an answer", func(tr *harness.T) { tr.Inconclusivef("no answer in time") }, 3, nil},
		{"without a right", func(tr *harness.T) { tr.Skip(harness.ReasonNotAuthorized, "x") }, 1, &harness.Stop{Outcome: harness.Skip, Reason: harness.ReasonNotAuthorized, Detail: "x"}},
		{"with a fault of the checker's own", func(*harness.T) { panic("oh") }, 1, &harness.Stop{Outcome: harness.Inconclusive, Reason: "the checker failed: oh", Cause: harness.CauseChecker}},
	} {
		t.Run(k.name, func(t *testing.T) {
			var stop atomic.Bool
			tries := 0
			var end *harness.Stop
			harnesstest.RunOnce(t, harness.TV1, func(tr *harness.T) {
				end = tr.Try(func() {
					(&traffic{t: tr}).keepOn(&stop, func() {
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

// Replication may be slow, or throttled. What a follower has, it has to give.
func TestFollowersMayBeSlow(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name   string
		damage func(*kmsg.FetchResponseTopicPartition)
		want   harness.Outcome
	}{
		{"nothing is late", func(*kmsg.FetchResponseTopicPartition) {}, harness.Pass},
		{"the follower lags", func(p *kmsg.FetchResponseTopicPartition) { p.HighWatermark, p.LastStableOffset = 2, 2 }, harness.Inconclusive},
		{"its last stable offset stays", func(p *kmsg.FetchResponseTopicPartition) { p.LastStableOffset = 2 }, harness.Fail},
	} {
		t.Run(test.name, func(t *testing.T) {
			d := mutant.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Response: func(c *mutant.Call) {
				test.damage(&c.Response.(*kmsg.FetchResponse).Topics[0].Partitions[0])
			}}
			r, _ := harnesstest.RunWithFault(t, d, func(c *harness.Options) { c.TimeoutScale, c.AssertionsOnly = 0.1, true }, harnesstest.NewCase(func(t *harness.T) {
				p := t.NewPartition()
				t.WriteNonTransactional(p, 3)
				t.Precondition(true, "")
				caughtUp(t, p, harness.FetchSpec{Isolation: model.ReadCommitted, Broker: t.Leader(p) + 1}, 3)
			}))
			require.Equal(t, test.want, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
			if test.want == harness.Inconclusive {
				require.Contains(t, r.Reason, "follows")
			}
		})
	}
}

// A hook that does nothing proves nothing.
func TestHooksThatDoNothingDecideNothing(t *testing.T) {
	c := kafkatest.Fake(t, kafkatest.Config{Nodes: 3})
	for _, s := range brokersGone {
		t.Run(s.ID, func(t *testing.T) {
			t.Parallel()
			report := harnesstest.Run(t.Context(), t, c, func(c *harness.Options) {
				c.Hook = func(context.Context, string, int32) error { return nil }
				c.TimeoutScale = 0.1
			}, s)
			r := report.Results[0]
			require.Equal(t, harness.Inconclusive, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
			require.Contains(t, r.Reason, "of the hook")
			require.Empty(t, report.Left)
		})
	}
}

// A cluster in this process loses and gets brokers too. R-04 is left out: one of
// these brokers is the controller, and no other one takes over from it.
func TestScenariosWithAHookOnAFakeCluster(t *testing.T) {
	for _, id := range []string{"R-03", "R-05", "R-07", "R-08"} {
		t.Run(id, func(t *testing.T) {
			if id == "R-07" && os.Getenv("KAFKA_TEST") == "" {
				t.Skip("a broker stands still for 20 s: set KAFKA_TEST=local")
			}
			t.Parallel()
			c := kafkatest.Fake(t, kafkatest.Config{Nodes: 3})
			h := harnesstest.NewFakeHook(t, c)
			once := *harnesstest.Find(t, Cases, id)
			once.TxnVersions = harness.OnlyTV1 // the topic of a second one might need the controller
			r := harnesstest.Run(t.Context(), t, c, func(c *harness.Options) {
				h.Install(c)
				c.Keep = true
			}, &once).Results[0]
			require.Equal(t, harness.Pass, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
			h.RequireAllRunning(t)
		})
	}
}
