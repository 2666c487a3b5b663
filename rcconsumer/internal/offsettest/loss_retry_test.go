package offsettest

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestDeletionDuringRetriesIsOneLoss(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	for mode, opts := range map[string][]kgo.Opt{
		"direct":   {rctest.StartAt(0)},
		"group":    rctest.InGroup(rctest.ManualCommit),
		"markers":  {rctest.StartAt(0), rcconsumer.RequireMarkers()},
		"no reset": {rctest.StartAt(0), kgo.ConsumeResetOffset(kgo.NoResetOffset())},
	} {
		for _, pollSize := range []int{1, 1000} {
			for _, pauseFollowsSeek := range []bool{false, true} {
				t.Run(fmt.Sprint(mode, " ", pollSize, pauseFollowsSeek), func(t *testing.T) {
					rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
						env.Produce(rctest.Topic, 0, rctest.Values(100)...)
						var log lossLog
						c := env.Consumer(append(opts, kgo.WithLogger(&log))...)
						for attempt := range 6 {
							c.PollRecords(t.Context(), pollSize)
							if pauseFollowsSeek {
								rctest.Seek(c, 0)
							}
							env.Sleep(time.Second)
							if attempt == 2 {
								require.NoError(t, env.DeleteRecords(rctest.Topic, 0, 50))
							}
							env.Produce(rctest.Topic, 0, "live")
							env.Sleep(5 * time.Second)
							if !pauseFollowsSeek {
								rctest.Seek(c, 0)
							}
						}
						log.require(t, c, "deleted 0 50")
					})
				})
			}
		}
	}
}

func TestSeekToAnOffsetKnownToBeGoneIsNoLoss(t *testing.T) {
	for name, retries := range map[string]int{"the first seek": 0, "after a successful retry": 1} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, rctest.Values(100)...)
				var log lossLog
				c := env.Consumer(rctest.StartAt(0), kgo.WithLogger(&log))
				rctest.Read(t, c, 100)
				for range retries {
					rctest.Seek(c, 0)
					rctest.Read(t, c, 100)
				}
				require.NoError(t, env.DeleteRecords(rctest.Topic, 0, 50))
				env.Produce(rctest.Topic, 0, "a")
				rctest.Read(t, c, 1)
				rctest.Seek(c, 0)
				require.Equal(t, rctest.OffsetRange(50, 100), rctest.ReadOffsets(t, c, 51))
				log.require(t, c, "")
			})
		})
	}
}

func TestDeletionBeforeARewindIsOneLoss(t *testing.T) {
	for name, seek := range map[string]int64{"an abort": -1, "an abort that undoes a seek": 500} {
		t.Run(name, func(t *testing.T) {
			var log lossLog
			rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
				e.Read("abc")
				e.Cluster.DeleteRecords(t, e.In, 0, 2)
				e.Client().PauseFetchTopics(e.In)
				rctest.RequireEmptyPoll(t, e.Client(), 5*time.Second)
				e.Client().SetOffsets(map[string]map[int32]kgo.EpochOffset{e.In: {0: {Epoch: -1, Offset: seek}}})
				for range 3 {
					e.RequireEnd(kgo.TryAbort, false, nil)
					e.Client().ResumeFetchTopics(e.In)
					e.Read("c")
				}
				log.require(t, e.Client(), "deleted 0 2")
			}, kgo.WithLogger(&log))
		})
	}
}
