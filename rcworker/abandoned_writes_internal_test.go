package rcworker

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/bubble"
)

func TestEndOfAnAbandonedWriteWakesAWaitingCall(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var abandoned abandonedWrites
		write := &syncWrite{outputs: make([]syncOutput, 1)}
		write.outputs[0].bytes = maxAbandonedBytes
		abandoned.add(write)

		result := make(chan error, 1)
		go func() { result <- abandoned.awaitRoom(t.Context(), func(string) bool { return true }) }()
		synctest.Wait()
		require.Empty(t, result)

		abandoned.remove(write)
		synctest.Wait()
		require.Len(t, result, 1)
		require.NoError(t, <-result)
	})
}
