package rcconsumer_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/batchtest"
)

// When retention passes the position, the consumer resets to the log start
// offset. The application may still be processing earlier records, so a commit
// of the new position would lose them in a crash.
func TestResetDoesNotCommitUnprocessedRecords(t *testing.T) {
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		f := w.forge(0, batchtest.Data(0, 9))
		c := w.consumer(inGroup(kgo.AutoCommitInterval(time.Second))...)
		for _, o := range [][]int64{span(0, 4), span(5, 9)} {
			require.Equal(t, o, offsets(c.PollRecords(t.Context(), 5)))
		}
		time.Sleep(2 * time.Second)
		w.change(func() {
			f.log = batchtest.Log{batchtest.Data(20, 24)}
			f.start, f.lso, f.hw = 20, 25, 25
		})
		eventually(t, "the reset to the log start offset", func() bool { return position(c).Next == 20 })
		time.Sleep(5 * time.Second)
		require.EqualValues(t, 5, w.committed(0))
		require.Equal(t, span(20, 24), offsets(poll(c, patience)))
		time.Sleep(5 * time.Second)
		require.EqualValues(t, 20, w.committed(0), "the next poll makes the reset offset committable")
	})
}
