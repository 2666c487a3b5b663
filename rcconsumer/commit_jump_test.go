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
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 9))
		c := env.consumer(inGroup(kgo.AutoCommitInterval(time.Second))...)
		for _, o := range [][]int64{offsetRange(0, 4), offsetRange(5, 9)} {
			require.Equal(t, o, offsets(c.PollRecords(t.Context(), 5)))
		}
		time.Sleep(2 * time.Second)
		env.update(func() {
			stub.log = batchtest.Log{batchtest.Data(20, 24)}
			stub.start, stub.lso, stub.hw = 20, 25, 25
		})
		eventually(t, "the reset to the log start offset", func() bool { return position(c).Next == 20 })
		time.Sleep(5 * time.Second)
		require.EqualValues(t, 5, env.committed(0))
		require.Equal(t, offsetRange(20, 24), offsets(poll(c, testTimeout)))
		time.Sleep(5 * time.Second)
		require.EqualValues(t, 20, env.committed(0), "the next poll makes the reset offset committable")
	})
}
