package conformance

import (
	"encoding/json"
	"slices"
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

func runBehind(t *testing.T, s dialectStack, fault mutant.Fault, ids ...string) (report *Report) {
	t.Helper()
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		report = s.run(t, c, fault, "", ids)
	})
	return report
}

// requireReplays requires each saved violation of an invariant to keep its outcome.
func requireReplays(t *testing.T, report *Report) {
	t.Helper()
	saved, err := json.Marshal(report)
	require.NoError(t, err)
	var loaded Report
	require.NoError(t, json.Unmarshal(saved, &loaded))
	for _, replayed := range loaded.Replay() {
		if f := replayed.Finding; f.Invariant != "" {
			require.Equal(t, f.Outcome, replayed.Outcome, "%s: %s", f.Observed, replayed.Reason)
		}
	}
}

func TestOmittedOffsetsAreOneWarningAndNoWait(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	ids := []string{"P-05", "L-04", "F-04", "T-01", "T-05", "S-07"}
	control := runBehind(t, nil, mutant.Fault{}, ids...)
	for habit, d := range map[string]mutant.Dialect{"at the log's end": mutant.NoEndOffsetsAtEnd, "without the log start": mutant.NoLogStart} {
		report := runBehind(t, dialectStack{d}, mutant.Fault{}, ids...)
		require.Equal(t, Warn, report.Results[0].Outcome)
		for i, r := range report.Results {
			require.Contains(t, []Outcome{Pass, Warn}, r.Outcome, "%s: %s\n%s", r.ID, r.Reason, formatFindings(r))
			require.Less(t, r.Duration, 2*control.Results[i].Duration, r.ID)
			for _, f := range r.Findings {
				require.Equal(t, report.Results[0].Findings[0].Requirement, f.Requirement)
				require.Contains(t, f.Observed, habit)
			}
		}
		requireReplays(t, report)
	}
}

func TestOtherOmittedOrWrongOffsetsFail(t *testing.T) {
	t.Parallel()
	type partition = kmsg.FetchResponseTopicPartition
	for name, edit := range map[string]func(p *partition){
		"no LSO beside records": func(p *partition) {
			if len(p.RecordBatches) > 0 {
				p.LastStableOffset = -1
			}
		},
		"only the LSO omitted at the end": func(p *partition) {
			if len(p.RecordBatches) == 0 && p.LastStableOffset == p.HighWatermark {
				p.LastStableOffset = -1
			}
		},
		"no end offsets at an open transaction": func(p *partition) {
			if len(p.RecordBatches) == 0 {
				p.LastStableOffset = -1
				p.HighWatermark = -1
			}
		},
		"log start of -2":         func(p *partition) { p.LogStartOffset = -2 },
		"log start above the end": func(p *partition) { p.LogStartOffset = 99 },
	} {
		t.Run(name, func(t *testing.T) {
			report := runBehind(t, nil, onFetched(edit), "P-03", "L-01")
			r := Result{Findings: slices.Concat(report.Results[0].Findings, report.Results[1].Findings)}
			require.True(t, slices.ContainsFunc(r.Findings, func(f Finding) bool { return f.Invariant != "" && f.Outcome == Fail }), formatFindings(r))
			requireReplays(t, report)
		})
	}
}

func TestOmittedEndOffsetsBelowTheEndFailInEveryScenarioAndReport(t *testing.T) {
	t.Parallel()
	report := runBehind(t, nil, onFetched(func(p *kmsg.FetchResponseTopicPartition) {
		if len(p.RecordBatches) == 0 {
			p.LastStableOffset = -1
			p.HighWatermark = -1
		}
	}), "L-01", "L-02", "L-03")
	for _, r := range report.Results {
		require.Equal(t, Fail, r.Outcome, "%s\n%s", r.ID, formatFindings(r))
		for i := range r.Findings { // a saved report may lack both fields
			r.Findings[i].Harm = ""
			for k := range r.Findings[i].Answers {
				r.Findings[i].Answers[k].EarlierHighWatermark = 0
			}
		}
	}
	for _, replayed := range report.Replay() {
		if f := replayed.Finding; f.Invariant == "U1" && f.Outcome == Fail {
			require.Contains(t, []Outcome{Fail, Skip}, replayed.Outcome, "it stands, or is not judged")
		}
	}
}

func TestEndOffsetsThatNoFetchHasEndTheScenarioAtOnce(t *testing.T) {
	t.Parallel()
	nothing := onFetched(func(p *kmsg.FetchResponseTopicPartition) {
		p.RecordBatches = []byte{}
		p.LastStableOffset = -1
		p.HighWatermark = -1
	})
	r, _ := harnesstest.RunWithFault(t, nothing, nil, harnesstest.NewCase(func(t *harness.T) {
		p := t.NewPartition()
		t.WriteNonTransactional(p, 1)
		took := t.Stopwatch()
		end := t.Try(func() { t.WantEventuallyStable(p) })
		t.Precondition(took() < time.Second, "it waited")
		end.Propagate()
	}))
	require.Contains(t, strings.Join(r.Facts, "\n"), "no end offsets at offset 1, nor at the last batch")
	for _, f := range r.Findings { // the Fetch of that batch is below the log's end
		require.Equal(t, "U1", f.Invariant, harnesstest.FormatFindings(r))
	}
}

func TestDeletedTransactionHoldsNoLSOWithoutALogStart(t *testing.T) {
	t.Parallel()
	// Unlike Kafka, kfake does not raise the LSO to the log start.
	raisesLSO := onFetched(func(p *kmsg.FetchResponseTopicPartition) {
		p.LastStableOffset = max(p.LastStableOffset, p.LogStartOffset)
	})
	r := runBehind(t, dialectStack{asLayer(raisesLSO), mutant.NoLogStart}, mutant.Fault{}, "S-06").Results[0]
	require.Equal(t, Warn, r.Outcome, formatFindings(r))
}

func TestHabitDoesNotHideASkip(t *testing.T) {
	t.Parallel()
	r, _ := harnesstest.RunWithFault(t, mutant.NoLogStart.NewFault(), nil, harnesstest.NewCase(func(t *harness.T) {
		t.FetchCommitted(t.NewPartition(), 0)
		t.Skip(harness.ReasonNotAuthorized, "no ACL")
	}))
	require.NotEmpty(t, r.Findings)
	require.Equal(t, harness.Skip, r.Outcome)
}

func TestFindingsHaveTheirOwnHarm(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	ignoresIsolation := mutant.Fault{Keys: []kmsg.Key{kmsg.ListOffsets}, Request: func(c *mutant.Call) {
		c.Request.(*kmsg.ListOffsetsRequest).IsolationLevel = 0
	}}
	stuckLSO := onFetched(func(p *kmsg.FetchResponseTopicPartition) {
		p.LastStableOffset = min(p.LastStableOffset, 0)
	})
	for _, tt := range []struct {
		fault mutant.Fault
		id    string
		want  Harm
	}{
		{mutantFault(t, 31), "F-02", HarmRecords},
		{mutantFault(t, 31), "M-08", HarmOther}, // the acknowledgement is wrong, but the records are right
		{stuckLSO, "L-04", HarmStall},
		{ignoresIsolation, "L-05", HarmOther},
		{ignoresIsolation, "P-06", HarmOther}, // its other assertions are about records
	} {
		r := runBehind(t, kopHabits, tt.fault, tt.id).Results[0]
		i := slices.IndexFunc(r.Findings, func(f Finding) bool { return f.Invariant == "" && f.Outcome == Fail })
		require.GreaterOrEqual(t, i, 0, tt.id)
		require.Equal(t, tt.want, r.Findings[i].Harm, formatFindings(r))
	}
}

func TestDroppedAPIVersionsOnlyWarns(t *testing.T) {
	t.Parallel()
	for newest, want := range map[int16]Outcome{5: Pass, 4: Warn, 3: Warn} {
		r, _ := runWithFault(t, mutant.DisconnectAboveAPIVersions(newest), nil, "P-16")
		require.Equal(t, want, r.Outcome, "%d: %s\n%s", newest, r.Reason, formatFindings(r))
		require.Len(t, r.Findings, 5-int(newest))
	}
}
