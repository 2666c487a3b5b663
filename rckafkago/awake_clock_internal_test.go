package rckafkago

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/bubble"
)

func TestAwakeClockOmitsASuspension(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newAwakeClock()
		began := c.now()
		time.Sleep(time.Minute) // run does not tick, as in a suspended process
		require.Zero(t, c.since(began))

		go c.run(t.Context())
		time.Sleep(time.Hour)
		require.Equal(t, time.Hour, c.since(began))
		require.Equal(t, time.Hour, c.sinceSuspension())
	})
}
