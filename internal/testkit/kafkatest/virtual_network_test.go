package kafkatest

import (
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/bubble"
)

func TestLoopOfRefusedDialsLetsTheClockAdvance(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network, began := newVirtualNetwork(-1), time.Now()
		for range maxInstantRefusals + 5 {
			_, err := network.dial(t.Context(), "tcp", "127.0.0.1:1")
			require.ErrorIs(t, err, syscall.ECONNREFUSED)
		}
		require.Equal(t, 5*time.Millisecond, time.Since(began))
	})
}
