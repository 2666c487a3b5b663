package conformance

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/conformance/internal/wire"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// firstOffset is the first offset that O-09 commits for each group.
const firstOffset int64 = 7

// Only kfake's known deviations from Kafka may cause warnings.
func TestTxnOffsetScenariosOnFakeCluster(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	for _, r := range runProxied(t, mutant.Fault{}, "O").Results {
		want := Pass
		switch r.ID {
		case "O-03": // kfake reports an unknown group while its first offset is pending
			want = Warn
		case "O-04": // in kfake, one pending offset makes all the group's offsets unstable
			want = Warn
		}
		require.Equal(t, want, r.Outcome, "%s: %s\n%s", r.ID, r.Reason, formatFindings(r))
	}
}

func TestLostTxnOffsetsAreDetected(t *testing.T) {
	t.Parallel()
	for _, m := range mutant.All() {
		if m.Number != 219 && m.Number != 220 {
			continue
		}
		for _, r := range runProxied(t, m.NewFault(), m.Kills...).Results {
			require.Equal(t, Fail, r.Outcome, "%s: %s\n%s", r.ID, r.Reason, formatFindings(r))
		}
	}
}

// staleOffsets is like harnesstest.DelayedOffsetCommits, but returns the
// previous offset instead of an error. In O-09 that is the previous
// transaction's offset, or none.
func staleOffsets(delay time.Duration) mutant.Fault {
	return harnesstest.EditOffsetsAfterEndTxn(delay, func(_ bool, p *kmsg.OffsetFetchResponseGroupTopicPartition) {
		p.Offset--
		if p.Offset < firstOffset {
			p.Offset = wire.NoOffset
		}
	})
}

// intermittentOffsetErrors fails every third AddOffsetsToTxn or OffsetFetch request with a
// retriable error.
func intermittentOffsetErrors(code *kerr.Error) mutant.Fault {
	n := 0
	return mutant.Fault{
		Keys: []kmsg.Key{kmsg.AddOffsetsToTxn, kmsg.OffsetFetch},
		Request: func(c *mutant.Call) {
			n++
			if n%3 != 0 {
				return
			}
			switch req := c.Request.(type) {
			case *kmsg.AddOffsetsToTxnRequest:
				resp := req.ResponseKind().(*kmsg.AddOffsetsToTxnResponse)
				resp.ErrorCode = code.Code
				c.Response = resp
			case *kmsg.OffsetFetchRequest:
				resp := req.ResponseKind().(*kmsg.OffsetFetchResponse)
				for _, g := range req.Groups {
					rg := kmsg.NewOffsetFetchResponseGroup()
					rg.Group = g.Group
					rg.ErrorCode = code.Code
					resp.Groups = append(resp.Groups, rg)
				}
				c.Response = resp
			}
		},
	}
}

// oldOffsetFetch advertises only the OffsetFetch versions that lack
// RequireStable.
func oldOffsetFetch() mutant.Fault {
	return mutant.Fault{Keys: []kmsg.Key{kmsg.ApiVersions}, Response: func(c *mutant.Call) {
		resp := c.Response.(*kmsg.ApiVersionsResponse)
		for i := range resp.ApiKeys {
			if resp.ApiKeys[i].ApiKey == int16(kmsg.OffsetFetch) {
				resp.ApiKeys[i].MaxVersion = harness.RequireStableVersion - 1
			}
		}
	}}
}

func TestLegalOffsetCommitVariationsPass(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	for _, c := range []struct {
		name      string
		fault     mutant.Fault
		scenarios []string
	}{
		{"delayed commits in a loop", harnesstest.DelayedOffsetCommits(20 * time.Millisecond), []string{"O-08"}},
		{"delayed commits", harnesstest.DelayedOffsetCommits(200 * time.Millisecond), []string{"O-02", "O-06", "O-09"}},
		{"stale offsets without an error", staleOffsets(200 * time.Millisecond), []string{"O-09"}},
		{"coordinator moves", intermittentOffsetErrors(kerr.NotCoordinator), []string{"O-01", "O-02", "O-06", "O-07", "O-09"}},
		{"coordinator loading", intermittentOffsetErrors(kerr.CoordinatorLoadInProgress), []string{"O-01", "O-02", "O-09"}},
		{"slow", delayResponses(20*time.Millisecond, kmsg.OffsetFetch, kmsg.TxnOffsetCommit), []string{"O-01", "O-02", "O-05", "O-07", "O-09"}},
		{"no RequireStable", oldOffsetFetch(), []string{"O-01", "O-02", "O-09"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			for _, r := range runProxied(t, c.fault, c.scenarios...).Results {
				require.Equal(t, Pass, r.Outcome, "%s: %s\n%s", r.ID, r.Reason, formatFindings(r))
			}
		})
	}
}

func TestScenariosSkippedWithoutRequireStable(t *testing.T) {
	t.Parallel()
	for _, r := range runProxied(t, oldOffsetFetch(), "O-03", "O-04", "O-05", "O-06", "O-08").Results {
		require.Equal(t, Skip, r.Outcome, r.ID)
		require.Equal(t, ReasonAbsent, r.Reason, r.ID)
	}
}
