package rcconsumer_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// docs/development.md shows the rest of this file.

func TestAbortDuringOutageHidesItsRecords(t *testing.T) {
	// One broker and one partition of rctest.Topic, on virtual time.
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a")                  // offset 0
		endTxn := env.BeginTxn(rctest.Topic, 0, "aborted") // offset 1
		env.Produce(rctest.Topic, 0, "b")                  // offset 2

		link := env.NewLink()
		c := env.Consumer(rctest.StartAt(0), link.Option())
		require.Equal(t, []int64{0}, rctest.ReadOffsets(t, c, 1))
		rctest.RequireEmptyPoll(t, c, 5*time.Second) // the open transaction holds back "b"

		link.Disconnect()
		endTxn(false)
		env.Sleep(time.Minute) // takes no real time
		link.Restore()

		require.Equal(t, []int64{2}, rctest.ReadOffsets(t, c, 1))
		require.Less(t, link.Traffic().Requests[kmsg.Fetch], 30, "no busy loop")
	})
}
