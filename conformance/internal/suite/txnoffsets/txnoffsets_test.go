package txnoffsets

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/model"
)

func TestWantEachOnce(t *testing.T) {
	copies := func(values ...string) (out []harness.Delivered) {
		for i, v := range values {
			out = append(out, harness.Delivered{Offset: int64(i), Value: []byte(v)})
		}
		return out
	}
	out := []model.Partition{{Topic: "out"}, {Topic: "out", Index: 1}}
	for _, test := range []struct {
		name          string
		first, second []harness.Delivered
		want          []string
	}{
		{"exactly once", copies("a", "b"), copies("c"), nil},
		{"duplicate within a partition", copies("a", "b", "a"), copies("c"), []string{"the copy of a is at out/0@0 and at out/0@2"}},
		{"duplicate across partitions", copies("a", "b"), copies("c", "b"), []string{"the copy of b is at out/0@1 and at out/1@1"}},
		{"missing copy", copies("a"), copies("c"), []string{"the copy of b, which was committed, is missing"}},
		{"unexpected copy", copies("a", "b"), copies("c", "d"), []string{"out/1@1 has the copy of d"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := harnesstest.RunOnce(t, harness.TV1, func(tr *harness.T) {
				c := &copyJob{t: tr, out: []output{{p: out[0], after: test.first}, {p: out[1], after: test.second}}}
				c.wantEachOnce("a consumer", []string{"a", "b", "c"}, func(o output) []harness.Delivered { return o.after })
			})
			var got []string
			for _, f := range r.Findings {
				got = append(got, f.Observed)
			}
			require.Equal(t, test.want, got)
		})
	}
}

// An offset that stays pending is a liveness violation, so the scenario is
// retried.
func TestStuckPendingOffsetIsRetried(t *testing.T) {
	t.Parallel()
	scenario := *harnesstest.Find(t, Cases, "O-09")
	scenario.Limit = time.Hour // allow for the wait after each EndTxn
	r, _ := harnesstest.RunWithFault(t, harnesstest.DelayedOffsetCommits(15*time.Second), nil, &scenario)
	require.Equal(t, harness.Warn, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
	require.Contains(t, r.Reason, "flaky")
	r, _ = harnesstest.RunWithFault(t, harnesstest.DelayedOffsetCommits(time.Hour), nil, &scenario)
	require.Equal(t, harness.Fail, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
}
