package job

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTailingCountsAfterSettling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startMeter(Job{Mode: Tail, Partitions: 2, Records: 3 + Settling})
		for partition := range int32(3 + Settling) {
			time.Sleep(time.Second)
			m.CountFetch()
			m.Add(partition%2, 0, make([]byte, 16), 0)
		}
		require.Equal(t, time.Second, m.report.Wall)
		require.EqualValues(t, 1, m.report.Fetches)
	})
}

func TestSlowHandlerStopsBeforeTheEndOfTheTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startMeter(Job{Mode: Slow, Records: 2 * HandlerRecords})
		for offset := range int64(3 * HandlerRecords) {
			m.Add(0, offset, nil, 0)
		}
		require.Equal(t, m.job.Records, m.report.Records)
		require.Equal(t, 2*SlowWait, m.report.Wall)
	})
}
