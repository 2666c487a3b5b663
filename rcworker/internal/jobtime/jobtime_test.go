package jobtime

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func (e *Estimate) queueLength() (jobs int) {
	for e.HasRoom(jobs) {
		jobs++
	}
	return jobs
}

func TestQueuesGrowWithTheEvidence(t *testing.T) {
	e := New(10 * time.Second)
	require.Equal(t, 3, e.queueLength())
	stuck := e
	stuck.EndCaution()
	require.Equal(t, 16, stuck.queueLength())

	e.Add(100*time.Millisecond, 0)
	require.Equal(t, 4, e.queueLength(), "the quickest job finishes first")
	for range 100 {
		e.Add(100*time.Millisecond, 0)
	}
	require.Equal(t, 100, e.queueLength())
	e.Add(time.Hour, 0)
	require.Equal(t, 14, e.queueLength(), "one outlier")
}
