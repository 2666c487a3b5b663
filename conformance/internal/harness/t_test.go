package harness

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/bubble"
)

// newRunningT is like newOfflineT, but the T has a context, so it can wait and
// be stopped.
func newRunningT(t *testing.T) *T {
	tr := newOfflineT()
	tr.ctx = t.Context()
	return tr
}

func TestConcurrentlyWaitsForAll(t *testing.T) {
	tr := newRunningT(t)
	var a, b bool
	require.Nil(t, tr.Try(func() { tr.Concurrently(func() { a = true }, func() { b = true }) }))
	require.True(t, a && b)
	require.NoError(t, tr.ctx.Err())
}

func TestConcurrentlyReportsFirstStop(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tr := newRunningT(t)
		begin := time.Now()
		end := tr.Try(func() {
			tr.Concurrently(
				func() { tr.Sleep(time.Minute, "cancellation") },
				func() { tr.Skip(ReasonRefused, "x") },
				func() { tr.WaitUntil(time.Minute, "cancellation", func() bool { return false }) },
			)
		})
		require.Less(t, time.Since(begin), 30*time.Second)
		require.Equal(t, &Stop{Outcome: Skip, Reason: ReasonRefused, Detail: "x"}, end)
		require.NoError(t, tr.ctx.Err(), "the scenario's context must stay valid for the final checks")
	})
}

func TestWaitUntilChecksAfterLastSleep(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tr := newRunningT(t)
		checks := 0
		require.True(t, tr.WaitUntil(time.Nanosecond, "x", func() bool { checks++; time.Sleep(time.Millisecond); return true }))
		require.Equal(t, 1, checks)
		require.True(t, tr.WaitUntil(5*time.Millisecond, "x", func() bool { checks++; return checks == 3 }), "the condition became true during the last sleep")
		require.False(t, tr.WaitUntil(time.Millisecond, "x", func() bool { return false }))
	})
}

// The second attempt must not see transactions that the first left open.
func TestRetryUsesNewNames(t *testing.T) {
	first, second := &T{Case: &Case{ID: "T-01"}, TxnVersion: TV1}, &T{Case: &Case{ID: "T-01"}, TxnVersion: TV1, attempt: 2}
	require.NotEqual(t, first.label(), second.label())
}

func TestMergeResultsAcrossTxnVersions(t *testing.T) {
	pass, fail := Result{Outcome: Pass}, Result{Outcome: Fail, Findings: []Finding{{Outcome: Fail}}}
	skip := Result{Outcome: Skip, Reason: ReasonRefused}
	inconclusive, flaky := Result{Outcome: Inconclusive, Reason: "cut"}, Result{Outcome: Warn, Reason: "flaky"}
	for _, k := range []struct {
		name        string
		first, then Result
		want        Outcome
		reason      string
		note        string
	}{
		{"both pass", pass, pass, Pass, "", ""},
		{"TV1 fails", fail, pass, Fail, "", ""},
		{"TV2 fails", pass, fail, Fail, "", ""},
		{"inconclusive then fail", inconclusive, fail, Fail, "", ""},
		{"fail then inconclusive", fail, inconclusive, Fail, "", ""},
		{"pass then inconclusive", pass, inconclusive, Inconclusive, "cut", ""},
		{"inconclusive then warn", inconclusive, flaky, Inconclusive, "cut", ""},
		{"both skipped", skip, skip, Skip, ReasonRefused, ""},
		{"TV1 skipped", skip, pass, Pass, "", "skipped at TV1: config-refused"},
		{"TV2 skipped", pass, skip, Pass, "", "skipped at TV2: config-refused"},
		{"flaky", pass, flaky, Warn, "flaky", ""},
	} {
		t.Run(k.name, func(t *testing.T) {
			var r Result
			r.merge(TV1, k.first)
			r.merge(TV2, k.then)
			require.Equal(t, k.want, r.Outcome)
			require.Equal(t, k.reason, r.Reason)
			require.Equal(t, []string{"TV1", "TV2"}, r.Levels)
			require.Equal(t, k.note, strings.Join(r.Facts, ","))
		})
	}
}
