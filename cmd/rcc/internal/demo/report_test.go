package demo

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestReportDetectsDifferences(t *testing.T) {
	s := &Script{markers: 2, batches: []writtenBatch{
		{producer: "plain", first: 0, last: 1, outcome: "plain"},
		{producer: "orders", first: 2, last: 3, outcome: "committed"},
		{producer: "billing", first: 5, last: 6, outcome: "aborted"},
	}}
	all, visible, dropped, batches := s.expected()
	require.Equal(t, []int64{0, 1, 2, 3, 5, 6}, all)
	require.Equal(t, []int64{0, 1, 2, 3}, visible)
	require.EqualValues(t, 2, dropped)
	require.EqualValues(t, 1, batches)

	records := func(offsets ...int64) *reader {
		r := &reader{}
		for _, o := range offsets {
			r.records = append(r.records, &kgo.Record{Offset: o})
		}
		return r
	}
	stage := Stage{Next: 8, HighWatermark: 8}
	stage.stats.AbortedRecords = 2
	stage.stats.AbortedBatches = 1
	stage.stats.ControlBatches = 2
	for name, tt := range map[string]struct {
		committed *reader
		lag       int64 // readable lag
		group     int64 // lag of the rcconsumer group
		want      string
	}{
		"correct":        {records(0, 1, 2, 3), 0, 0, ""},
		"aborted record": {records(0, 1, 2, 3, 5), 0, 0, "delivered at read_committed: 5, want 4"},
		"missing record": {records(0, 1, 3), 0, 0, "delivered at read_committed: 3, want 4"},
		"wrong record":   {records(0, 1, 2, 5), 0, 0, "offsets at read_committed"},
		"out of order":   {records(0, 2, 1, 3), 0, 0, "offsets at read_committed"},
		"readable lag":   {records(0, 1, 2, 3), 1, 0, "readable lag"},
		"group lag":      {records(0, 1, 2, 3), 0, 2, "committed offset at the end: 6, want 8"},
	} {
		t.Run(name, func(t *testing.T) {
			last := stage
			last.ReadableLag = tt.lag
			d := &demo{script: s, committed: tt.committed, uncommitted: records(0, 1, 2, 3, 5, 6)}
			for _, offset := range []int64{4, 7} {
				m := &kgo.Record{Offset: offset, Attrs: kgo.NewRecordAttrs(kgo.RecordAttrsOpts{Transactional: true, Control: true})}
				d.uncommitted.records = append(d.uncommitted.records, m)
			}
			group := GroupLag{Title: "at the end", HighWatermark: 8, LastStableOffset: 8, Committed: 8 - tt.group, Lag: tt.group}
			report := Report{Stages: []Stage{last}, Groups: []GroupLag{group}}
			report.finish(d)
			if tt.want == "" {
				require.Empty(t, report.Differences)
				return
			}
			require.NotEmpty(t, report.Differences)
			require.Contains(t, report.Differences[0], tt.want)
		})
	}
}
