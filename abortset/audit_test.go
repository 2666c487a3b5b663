package abortset_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/abortset"
)

// The logs use the notation of parseBatches. A "!" suffix marks a dropped batch,
// each "+" raises the producer epoch, "clear" calls Clear, and "<3" calls Rewind.
func TestAudit(t *testing.T) {
	tests := []struct{ name, log, want string }{
		{name: "committed data was delivered", log: "T1@0 C1@1"},
		{name: "aborted data was dropped", log: "T1@0! A1@1"},
		{name: "aborted data was delivered", log: "T1@0 A1@1", want: "leaked 1@0"},
		{name: "committed data was dropped", log: "T1@0! C1@1", want: "contradicted 1@0"},
		{name: "leak is reported once, at the first batch", log: "T1@3 T1@4-7 N@8 T1@9 A1@10", want: "leaked 1@3"},
		{name: "one leak for each transaction", log: "T1@0 A1@1 T1@2 A1@3", want: "leaked 1@0, leaked 1@2"},
		{name: "delivered, dropped, then aborted", log: "T1@0 T1@1! A1@2", want: "leaked 1@0"},
		{name: "dropped, delivered, then committed", log: "T1@0! T1@1 C1@2", want: "contradicted 1@0"},
		{name: "marker without data", log: "A1@0 C1@1"},
		{name: "second abort marker", log: "T1@0! A1@1 A1@2"},
		{name: "commit marker ends tracking", log: "T1@0 C1@1 A1@2"},
		{name: "marker of another producer", log: "T1@0 A2@1 C1@2"},
		{name: "overlapping transactions", log: "T1@0! T2@1 T1@2 T3@3! A1@4 A2@5 C3@6", want: "leaked 1@2, leaked 2@1, contradicted 3@3"},
		{name: "older transaction outlasts a newer one", log: "T1@0 T2@1 C2@2 T1@3 T2@4 A1@5 A1@6 A2@7", want: "leaked 1@0, leaked 2@4"},
		{name: "idempotent data is non-transactional", log: "N1@0 A1@1"},
		{name: "batch without producer ID is non-transactional", log: "T-1@0 A-1@1"},
		{name: "other control type is ignored", log: "T1@0 O1@1 A1@2", want: "leaked 1@0"},
		{name: "empty control batch may have been a marker", log: "T1@0 E1@1 A1@2"},
		{name: "empty control batch of another producer", log: "T1@0 E2@1 A1@2", want: "leaked 1@0"},
		{name: "gap may have held a marker", log: "T1@0 A1@2"},
		{name: "gap between other batches", log: "T1@0 N@1 N@3 A1@4"},
		{name: "gap before the data", log: "N@0 T1@5 A1@6", want: "leaked 1@5"},
		{name: "offsets decrease", log: "T1@5 N@3-5 A1@6"},
		{name: "cleared after a seek", log: "T1@0 clear A1@1"},
		{name: "reused after Clear", log: "clear T1@0 A1@1", want: "leaked 1@0"},
		{name: "two epochs before a commit", log: "T1@0 T1@1+ C1@2++", want: "unmarked 1@0"},
		{name: "two epochs before an abort", log: "N@0 T1@1+! T1@2++! A1@3+++", want: "unmarked 1@1"},
		{name: "two epochs in an older transaction", log: "T1@0 T2@1+ T1@2+ C2@3++ C1@4++", want: "unmarked 1@0"},
		{name: "an earlier epoch in between", log: "T1@0+ T1@1 T1@2+ C1@3+", want: "unmarked 1@0"},
		{name: "an epoch for each transaction", log: "T1@0 C1@1+ T1@2+ T2@3 T1@4+ C1@5++ C2@6+"},
		{name: "a marker's epoch is no evidence", log: "T1@0 C1@1+++"},
		{name: "two epochs without a marker", log: "T1@0 T1@1+ T1@2++"},
		{name: "two epochs around a gap", log: "T1@0 T1@2+ C1@3++"},
		{name: "two epochs around an emptied marker", log: "T1@0 E1@1+ T1@2+ C1@3++"},
		{name: "rewound", log: "T1@0 T2@1 T1@2+ <2 T1@2+ C1@3++ A2@4", want: "unmarked 1@0, leaked 2@1"},
		{name: "rewound into a batch", log: "T1@0-3 <2 T1@0-3 T1@4+ C1@5++", want: "unmarked 1@0"},
		{name: "rewound verdicts are forgotten", log: "T1@0! T1@1 T2@2 T3@3 <1 T1@1! T2@2! T3@3! A1@4 A2@5 A3@6"},
		{name: "rewound epochs are forgotten", log: "T1@0 T1@1+ <1 C1@1+"},
		{name: "a rewind skips nothing", log: "T1@0 <2 T1@2+ C1@3++"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			var a abortset.Audit
			var found []abortset.Anomaly
			for word := range strings.FieldsSeq(test.log) {
				if word == "clear" {
					a.Clear()
					continue
				}
				if offset, ok := strings.CutPrefix(word, "<"); ok {
					a.Rewind(parseInt(t, offset))
					continue
				}
				word, dropped := strings.CutSuffix(word, "!")
				v := abortset.Deliver
				if dropped {
					v = abortset.Drop
				}
				b := parseBatches(t, strings.TrimRight(word, "+"))[0]
				b.ProducerEpoch = int16(strings.Count(word, "+"))
				if anomaly, wrong := observeOne(&a, b, v); wrong {
					found = append(found, anomaly)
				}
			}
			require.Equal(t, test.want, formatAnomalies(found))
		})
	}
}

func TestMarkerCanShowTwoAnomalies(t *testing.T) {
	for _, test := range []struct {
		verdicts []abortset.Verdict
		want     string
	}{
		{[]abortset.Verdict{abortset.Deliver, abortset.Drop, abortset.Control}, "contradicted 1@1, unmarked 1@0"},
		{[]abortset.Verdict{abortset.Drop, abortset.Deliver, abortset.Control}, "contradicted 1@0, unmarked 1@0"},
	} {
		batches := parseBatches(t, "T1@0 T1@1 C1@2")
		batches[1].ProducerEpoch = 1
		require.Equal(t, test.want, formatAnomalies(new(abortset.Audit).ObserveAll(nil, batches, test.verdicts)))
	}
}

// Each log of up to 5 batches is split into two responses at every position.
// With correct lists, Audit reports nothing. Without lists, it reports a leak
// for exactly the aborted transactions that span the split.
func TestAuditAcrossTwoResponses(t *testing.T) {
	var r abortset.Response
	var list []abortset.AbortedTransaction
	leaks := 0
	for length := 1; length <= min(maxLogLength(6), 5); length++ {
		eachLog(length, 1, func(m *modelLog) {
			for split := range m.lso {
				var a abortset.Audit
				list = m.list(list[:0], 0, length)
				found := audit(&a, &r, nil, m.batches[:split], list)
				list = m.list(list[:0], split, length)
				found = audit(&a, &r, found, m.batches[split:m.lso], list)
				if len(found) > 0 {
					require.Fail(t, "anomaly despite correct lists", "%v split at %d: %v", m.log, split, found)
				}

				a.Clear()
				found = audit(&a, &r, nil, m.batches[:split], nil)
				found = audit(&a, &r, found, m.batches[split:m.lso], nil)
				var want []abortset.Anomaly
				for _, x := range m.aborted {
					if x.first < split && x.marker >= split && x.marker < m.lso {
						want = append(want, abortset.Anomaly{
							Kind: abortset.Leaked, ProducerID: x.producer, Offset: int64(x.first), FirstOffset: -1, Batch: -1,
						})
					}
				}
				if len(found)+len(want) > 0 {
					require.Equal(t, want, found, "%v split at %d, no lists", m.log, split)
				}
				leaks += len(want)
			}
		})
	}
	require.Positive(t, leaks)
}

func TestAuditToleratesCompaction(t *testing.T) {
	var r abortset.Response
	for length := 1; length <= 4; length++ {
		var c compactor
		c.visit = func(m *modelLog) {
			for split := range length {
				var a abortset.Audit
				c.fetch(m, 0, split)
				c.listFrom(m, 0, exact)
				found := audit(&a, &r, nil, c.batches, c.list)
				c.fetch(m, split, length)
				c.listFrom(m, split, exact)
				found = audit(&a, &r, found, c.batches, c.list)
				if len(found) > 0 {
					require.Fail(t, "anomaly", "%v compacted to %v, split at %d: %v", m.log, c.outcome, split, found)
				}
			}
		}
		eachLog(length, 1, func(m *modelLog) {
			if m.lso == length {
				c.outcome = make([]int, length)
				c.compact(m, 0, 0)
			}
		})
	}
}

// audit filters one response with r, passes the verdicts to a, and appends the
// anomalies that a reports to found.
func audit(a *abortset.Audit, r *abortset.Response, found []abortset.Anomaly, batches []abortset.Batch, list []abortset.AbortedTransaction) []abortset.Anomaly {
	verdicts, _ := r.Judge(batches, list)
	for i, b := range batches {
		if anomaly, wrong := observeOne(a, b, verdicts[i]); wrong {
			found = append(found, anomaly)
		}
	}
	return found
}

// Memory stays bounded even if transactions never end.
func TestAuditLimitsTrackedProducers(t *testing.T) {
	const producers = 20_000
	var a abortset.Audit
	observe := func(offset int, id int, kind abortset.Kind) bool {
		_, wrong := observeOne(&a, abortset.Batch{BaseOffset: int64(offset), LastOffset: int64(offset), ProducerID: int64(id), Kind: kind}, abortset.Deliver)
		return wrong
	}
	for i := range producers {
		require.False(t, observe(i, i, abortset.Transactional))
	}
	require.False(t, observe(producers, 0, abortset.Abort), "the first producer must be evicted")
	require.True(t, observe(producers+1, producers-1, abortset.Abort), "the last producer must still be tracked")
}

func TestStringMethods(t *testing.T) {
	var names []string
	for k := abortset.AnomalyKind(0); k <= abortset.Unmarked+1; k++ {
		names = append(names, k.String())
	}
	for v := abortset.Deliver; v <= abortset.Control+1; v++ {
		names = append(names, v.String())
	}
	for k := abortset.Plain; k <= abortset.OtherControl+1; k++ {
		names = append(names, k.String())
	}
	require.Equal(t, "unknown, missing, contradicted, duplicate, leaked, unmarked, unknown, "+
		"deliver, drop, control, unknown, "+
		"plain, transactional, commit, abort, empty control, other control, unknown", strings.Join(names, ", "))
}

func TestObserveAllAppendsWithIndexOfMarker(t *testing.T) {
	var a abortset.Audit
	earlier := abortset.Anomaly{Kind: abortset.Missing}
	verdicts := []abortset.Verdict{abortset.Deliver, abortset.Drop, abortset.Control, abortset.Control}
	require.Equal(t, []abortset.Anomaly{
		earlier,
		{Kind: abortset.Contradicted, ProducerID: 2, Offset: 1, FirstOffset: -1, Batch: 2},
		{Kind: abortset.Leaked, ProducerID: 1, Offset: 0, FirstOffset: -1, Batch: 3},
	}, a.ObserveAll([]abortset.Anomaly{earlier}, parseBatches(t, "T1@0 T2@1 C2@2 A1@3"), verdicts))
}

// observeOne returns the first anomaly of a batch. Its Batch is -1, since an index in a call of one batch says nothing.
func observeOne(a *abortset.Audit, b abortset.Batch, v abortset.Verdict) (abortset.Anomaly, bool) {
	found := a.ObserveAll(nil, []abortset.Batch{b}, []abortset.Verdict{v})
	if len(found) == 0 {
		return abortset.Anomaly{}, false
	}
	found[0].Batch = -1
	return found[0], true
}
