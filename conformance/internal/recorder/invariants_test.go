package recorder

import (
	"bytes"
	"encoding/json"
	"maps"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/clientcase"
)

func TestEachCaseHasOneFile(t *testing.T) {
	var want []string
	for _, c := range recordedCases() {
		want = append(want, recordingFile(c.Name))
	}
	got, err := filepath.Glob(recordingFile("*"))
	require.NoError(t, err)
	require.ElementsMatch(t, want, got)
}

func TestRecordingsHoldTheInvariants(t *testing.T) {
	for _, c := range recordedCases() {
		t.Run(c.Name, func(t *testing.T) { checkInvariants(t, c, load(t, c)) })
	}
}

// finding is a kind of violation.
type finding struct {
	invariant string
	severity  model.Severity
}

// expectedFindings has the cases whose very purpose the model reports.
var expectedFindings = map[string][]finding{
	"tiered": {{"U5", model.Warning}}, // one producer's aborted transactions are unsorted
}

func checkInvariants(t *testing.T, c *clientcase.Case, r *clientcase.Recording) {
	steps := parseScript(t, c.Script)
	require.NotEmpty(t, r.Kafka)
	require.Len(t, r.Partitions, int(steps.partitions()))
	var violations []model.Violation
	for i, phases := range decode(t, r) {
		require.Len(t, phases, steps.phases())
		last := phases[len(phases)-1]
		for _, p := range phases {
			checkComplete(t, p)
		}
		checkOutcomes(t, r.Partitions[i], last.log)
		checkTokens(t, last.log)
		violations = append(violations, applyRules(phases)...)
	}
	found := map[finding]bool{}
	for _, v := range violations {
		found[finding{v.Invariant, v.Severity}] = true
	}
	require.ElementsMatch(t, expectedFindings[c.Name], slices.Collect(maps.Keys(found)), "%+v", violations)
}

// applyRules checks a partition's responses against the log of its last phase, so U11 also shows
// that the earlier phase is a prefix of it. U12 needs ListOffsets: [stager.snapshot] checks it.
func applyRules(phases []phase) []model.Violation {
	final := phases[len(phases)-1].log
	violations := model.CheckMarkerEpoch(final)
	var history model.MonotonicityChecker
	for _, p := range phases {
		for _, v := range slices.Concat(p.fetches[:]...) {
			for _, rule := range model.Rules {
				if rule.Applies(v) {
					violations = append(violations, rule.Check(v, final)...)
				}
			}
			decreases, _ := history.Check(v)
			violations = append(violations, decreases...)
		}
	}
	return violations
}

// checkComplete requires a response for every offset, which skips no batch of the log.
func checkComplete(t *testing.T, p phase) {
	require.Equal(t, p.log.LSO(), p.LastStableOffset)
	for isolation, end := range endOffsets(p.Snapshot) {
		require.Len(t, p.fetches[isolation], int(end))
		for _, v := range p.fetches[isolation] {
			require.NotEmpty(t, v.Batches, "fetch at %d", v.FetchOffset)
			for i, b := range v.Batches {
				require.Equal(t, p.log.Batches[p.log.Search(v.FetchOffset)+i].Base, b.Base, "fetch at %d", v.FetchOffset)
			}
		}
	}
}

// checkOutcomes compares the outcomes that came from the script with those that the markers give.
func checkOutcomes(t *testing.T, p clientcase.Partition, l *model.Log) {
	require.Equal(t, l.End, l.LSO(), "no transaction stays open")
	all, err := l.DataOffsets(0, l.End)
	require.NoError(t, err)
	committed, err := l.VisibleOffsets(0, l.End)
	require.NoError(t, err)
	aborted, _ := model.Difference(all, committed)
	require.True(t, slices.Equal(committed, p.Committed), "committed: the model has %v, the recording %v", committed, p.Committed)
	require.True(t, slices.Equal(aborted, p.Aborted), "aborted: the model has %v, the recording %v", aborted, p.Aborted)
	require.Equal(t, diagram(l), p.Log)
}

// checkTokens requires each record's token in its value, and no token elsewhere.
func checkTokens(t *testing.T, l *model.Log) {
	const tokenPrefix = "RCC"
	for _, b := range l.Batches {
		if b.Control() {
			continue
		}
		for _, r := range records(t, b) {
			if bytes.Equal(r.Value, markerValue) {
				continue
			}
			var value struct{ ID, Padding string }
			require.NoError(t, json.Unmarshal(r.Value, &value))
			require.Equal(t, clientcase.Record{Partition: l.Partition.Index, Offset: r.Offset}.Token(), value.ID)
			others := value.Padding + string(r.Key)
			for _, h := range r.Headers {
				others += h.Key + string(h.Value)
			}
			require.NotContains(t, others, tokenPrefix)
		}
	}
}
