package harness_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// Brokers that a scenario disabled are restarted however the scenario ends.
func TestDisabledBrokersAreRestored(t *testing.T) {
	for name, k := range map[string]struct {
		after func(*harness.T)
		want  harness.Outcome
	}{
		"completed":    {func(t *harness.T) { t.PreconditionMet() }, harness.Pass},
		"inconclusive": {func(t *harness.T) { t.Inconclusivef("no") }, harness.Inconclusive},
		"skipped":      {func(t *harness.T) { t.Skip(harness.ReasonRefused, "") }, harness.Skip},
		"panicked":     {func(*harness.T) { panic("oh") }, harness.Inconclusive},
		"interrupted":  {func(t *harness.T) { t.Sleep(time.Minute, "the end") }, harness.Inconclusive},
		"stopped during concurrent steps": {func(t *harness.T) {
			t.Concurrently(func() { t.DisableBroker(harness.ActionStop, 2) }, func() { t.Inconclusivef("no") })
		}, harness.Inconclusive},
	} {
		t.Run(name, func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{Nodes: 3}, func(t *testing.T, c *kafkatest.Cluster) {
				h := harnesstest.NewFakeHook(t, c)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				report := harnesstest.Run(ctx, t, c, h.Install, harnesstest.NewCase(func(t *harness.T) {
					t.DisableBroker(harness.ActionKill, 1)
					if name == "interrupted" {
						cancel()
					}
					k.after(t)
				}))
				require.Equal(t, k.want, report.Results[0].Outcome, report.Results[0].Reason)
				require.Empty(t, report.Left)
				require.Contains(t, h.Calls, "start 1")
				h.RequireAllRunning(t)
			})
		})
	}
}

func TestHookFailureIsInconclusive(t *testing.T) {
	for name, k := range map[string]struct{ fails, reason, left string }{
		"kill fails": {fails: "kill 1", reason: "the hook could not kill broker 1: exit status 1: no such machine"}, // the broker never went down
		"start fails": {
			fails: "start 1", reason: "the hook could not start broker 1: exit status 1: no such machine",
			left: "broker 1, after kill in T-01: the hook could not start broker 1: exit status 1: no such machine",
		},
	} {
		t.Run(name, func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{Nodes: 3}, func(t *testing.T, c *kafkatest.Cluster) {
				h := harnesstest.NewFakeHook(t, c)
				h.FailingCall = k.fails
				report := harnesstest.Run(t.Context(), t, c, h.Install, harnesstest.NewCase(func(t *harness.T) {
					t.DisableBroker(harness.ActionKill, 1)
					t.RestoreBroker(1)
					t.PreconditionMet()
				}))
				require.Equal(t, harness.Inconclusive, report.Results[0].Outcome)
				require.Equal(t, k.reason, report.Results[0].Reason)
				require.Equal(t, k.left, strings.Join(report.Left, ", "))
			})
		})
	}
}

// One goroutine can discover a new leader while another has a Fetch in flight.
// The former leader still responds, as a follower, with a stale high watermark.
func TestFetchIgnoresFormerLeader(t *testing.T) {
	t.Parallel()
	var tr *harness.T
	moved := false
	fault := mutant.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Response: func(c *mutant.Call) {
		if p := &c.Response.(*kmsg.FetchResponse).Topics[0].Partitions[0]; p.HighWatermark == 3 && !moved {
			moved = true
			p.HighWatermark = 1
			p.LastStableOffset = 1
			p.RecordBatches = nil
			tr.RotateLeader(tr.FirstPartition())
		}
	}}
	r, _ := harnesstest.RunWithFaultOnBrokers(t, 3, fault, nil, harnesstest.NewCase(func(t *harness.T) {
		p := t.NewPartition()
		tr = t
		t.WriteNonTransactional(p, 3)
		t.WantHighWatermark(t.FetchUncommitted(p, 0), 3)
		t.Precondition(moved, "the leader did not change")
	}))
	require.Equal(t, harness.Pass, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
}
