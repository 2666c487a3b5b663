package harness

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// playing is a trial without a cluster that can be stopped.
func playing(t *testing.T) *T {
	tr := bare()
	tr.ctx = t.Context()
	return tr
}

func TestTogetherWaitsForAll(t *testing.T) {
	tr := playing(t)
	var a, b bool
	require.Nil(t, tr.Try(func() { tr.Concurrently(func() { a = true }, func() { b = true }) }))
	require.True(t, a && b)
	require.NoError(t, tr.ctx.Err())
}

func TestTogetherTheFirstCauseCounts(t *testing.T) {
	tr := playing(t)
	begin := time.Now()
	end := tr.Try(func() {
		tr.Concurrently(
			func() { tr.Sleep(time.Minute, "the other") },
			func() { tr.Skip(ReasonConfigRejected, "x") },
			func() { tr.WaitUntil(time.Minute, "the other", func() bool { return false }) },
		)
	})
	require.Less(t, time.Since(begin), 30*time.Second)
	require.Equal(t, &Stop{Outcome: Skip, Reason: ReasonConfigRejected, Detail: "x"}, end)
	require.NoError(t, tr.ctx.Err(), "the script itself may go on to its judgement")
}

func TestUntilLooksOnceMoreAfterItsPause(t *testing.T) {
	tr := playing(t)
	looks := 0
	require.True(t, tr.WaitUntil(time.Nanosecond, "x", func() bool { looks++; time.Sleep(time.Millisecond); return true }))
	require.Equal(t, 1, looks)
	require.True(t, tr.WaitUntil(5*time.Millisecond, "x", func() bool { looks++; return looks == 3 }), "it became true in the last pause")
	require.False(t, tr.WaitUntil(time.Millisecond, "x", func() bool { return false }))
}

// The second attempt must not find what the first one left open.
func TestASecondAttemptHasNamesOfItsOwn(t *testing.T) {
	first, second := &T{Case: &Case{ID: "T-01"}, TxnVersion: TV1}, &T{Case: &Case{ID: "T-01"}, TxnVersion: TV1, attempt: 2}
	require.NotEqual(t, first.label(), second.label())
}

func TestLevelsAreMerged(t *testing.T) {
	pass, fail := Result{Outcome: Pass}, Result{Outcome: Fail, Findings: []Finding{{Outcome: Fail}}}
	skip := Result{Outcome: Skip, Reason: ReasonConfigRejected}
	undecided, flaky := Result{Outcome: Inconclusive, Reason: "cut"}, Result{Outcome: Warn, Reason: "flaky"}
	for _, k := range []struct {
		name        string
		first, then Result
		want        Outcome
		reason      string
		fact        string
	}{
		{"both pass", pass, pass, Pass, "", ""},
		{"the first fails", fail, pass, Fail, "", ""},
		{"the second fails", pass, fail, Fail, "", ""},
		{"a failure outweighs what is undecided", undecided, fail, Fail, "", ""},
		{"the other way round", fail, undecided, Fail, "", ""},
		{"undecided is not a pass", pass, undecided, Inconclusive, "cut", ""},
		{"undecided outweighs a warning", undecided, flaky, Inconclusive, "cut", ""},
		{"both skipped", skip, skip, Skip, ReasonConfigRejected, ""},
		{"the first skipped", skip, pass, Pass, "", "skipped at TV1: config-refused"},
		{"the second skipped", pass, skip, Pass, "", "skipped at TV2: config-refused"},
		{"flaky", pass, flaky, Warn, "flaky", ""},
	} {
		t.Run(k.name, func(t *testing.T) {
			var r Result
			r.merge(TV1, k.first)
			r.merge(TV2, k.then)
			require.Equal(t, k.want, r.Outcome)
			require.Equal(t, k.reason, r.Reason)
			require.Equal(t, []string{"TV1", "TV2"}, r.TxnVersions)
			require.Equal(t, k.fact, strings.Join(r.Notes, ","))
		})
	}
}
