package aheadfetch

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/rcconsumer/internal/partition"
	"example.com/readcommitted/rcconsumer/internal/readahead"
)

// The fetcher hands over its only backlog, and sends its next request, in the middle of a step.
func TestRunWaitsForAStreamThatItHasNotAdopted(t *testing.T) {
	for handsOver, want := range map[bool]runEnd{true: notEnded, false: endDrained} {
		const connections = 2
		now := time.Now()
		a := New(new(Env), 1, nil)
		limits := readahead.Limits{Connections: connections, Range: 1 << 20, Window: 16 << 20}
		r := newRun(a, limits, readahead.NewPace(readahead.Sample{Bytes: 1 << 20, Took: time.Second}, connections, connections, now))
		a.RecordRequest(true)

		r.adopt(connections)
		if handsOver {
			require.True(t, a.enqueue(new(partition.Stream)))
		}
		a.RecordRequest(false)
		require.Equal(t, want, r.checkWork(false, now))
	}
}
