package main

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

var (
	updateFootprints = flag.Bool("footprints.update", false, "regenerate conformance/footprints.txt from a run on kfake")
	reportFootprints = flag.String("footprints.report", "", "update conformance/footprints.txt from the JSON report in `FILE`")
)

const (
	footprintsFile = "../../conformance/footprints.txt"
	footprintsHead = "# Measured footprint of each scenario: topics, partitions, transactional IDs, groups, bytes produced, request types.\n" +
		"# Regenerate with: go test ./cmd/rcc -run TestFootprintsAreKnown -footprints.update\n" +
		"# For scenarios that restart brokers, pass -footprints.report FILE with the report of a run on three real brokers.\n"
)

// Plans derive their resource totals and ACLs from the recorded footprints.
// Every scenario must have one, and those of the smoke profile must
// match a fresh run.
func TestFootprintsAreKnown(t *testing.T) {
	t.Parallel()
	if *updateFootprints {
		writeFootprints(t, append(measureFootprints(t, "--profile", "extended"), measureFootprints(t, "--profile", "share")...))
		return
	}
	if *reportFootprints != "" {
		report, err := checkreport.Read(*reportFootprints)
		require.NoError(t, err)
		writeFootprints(t, report.Results)
		return
	}
	for _, s := range conformance.Scenarios() {
		_, ok := s.Footprint()
		require.True(t, ok, "%s: record its footprint with -footprints.update", s.ID)
	}
}

func TestFootprintsAreCurrent(t *testing.T) {
	kafkatest.SkipIfShort(t, "runs the smoke profile")
	t.Parallel()
	results := measureFootprints(t, "--profile", "smoke", "--slow", "3")
	require.Len(t, results, len(conformance.OfProfile(conformance.Smoke)))
	for _, r := range results {
		recorded, _ := conformance.Find(r.ID).Footprint()
		require.NotNil(t, r.Made, "%s: %s", r.ID, r.Why())
		require.InDelta(t, recorded.Bytes, r.Made.Bytes, float64(recorded.Bytes)/4, "%s: bytes produced", r.ID) // varies with the seed
		recorded.Bytes = r.Made.Bytes
		require.Equal(t, recorded, *r.Made, "%s: stale footprint; run with -footprints.update", r.ID)
	}
}

// measureFootprints runs scenarios on three kfake brokers. Scenarios that fail on
// kfake have a footprint too.
func measureFootprints(t *testing.T, selection ...string) []conformance.Result {
	t.Helper()
	_, results := checkResults(t, selection, []string{"--local", "kfake", "--local-nodes", "3"})
	return slices.Collect(maps.Values(results))
}

// writeFootprints updates the footprints file, keeping the entries of scenarios
// that did not run.
func writeFootprints(t *testing.T, results []conformance.Result) {
	t.Helper()
	measured := map[string]*conformance.Footprint{}
	for i := range results {
		if r := &results[i]; r.Outcome != conformance.Skip {
			measured[r.ID] = r.Made
		}
	}
	var b strings.Builder
	b.WriteString(footprintsHead)
	for _, s := range conformance.Scenarios() {
		f, ok := s.Footprint()
		if made := measured[s.ID]; made != nil {
			f = *made
			ok = true
		}
		if ok && len(f.Requests) == 0 {
			f.Requests = []string{"-"}
		}
		if ok {
			fmt.Fprintf(&b, "%s %d %d %d %d %d %s\n", s.ID, f.Topics, f.Partitions, f.TransactionalIDs, f.Groups, f.Bytes, strings.Join(f.Requests, ","))
		}
	}
	require.NoError(t, os.WriteFile(footprintsFile, []byte(b.String()), 0o644))
}
