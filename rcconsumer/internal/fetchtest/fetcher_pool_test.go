package fetchtest

import (
	"errors"
	"regexp"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// fetcherCount returns the number of fetcher goroutines in the current synctest
// bubble.
func fetcherCount() (n int) {
	synctest.Wait()
	own := make([]byte, 200)
	own = own[:runtime.Stack(own, false)]
	bubble := regexp.MustCompile(`synctest bubble \d+`).FindString(string(own))
	all := make([]byte, 64<<10)
	for size := runtime.Stack(all, true); size == len(all); size = runtime.Stack(all, true) {
		all = make([]byte, 2*size)
	}
	for _, g := range strings.Split(string(all), "\n\n") {
		head, frames, _ := strings.Cut(g, "\n")
		if strings.Contains(head, bubble+"]") && strings.Contains(frames, "rcconsumer.(*fetcher).run(") {
			n++
		}
	}
	return n
}

func moveLeader(c *rctest.Topology, leader int32) {
	c.Epoch.Add(1)
	c.Leader.Store(leader)
}

func TestFetcherStopsWhenBrokerIsRemoved(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		topo := env.StubTopology()
		stub := env.Stub(0, rctest.SingleRecordBatches(0, 4)...)
		c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0))...)
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		require.Equal(t, 1, fetcherCount())

		moveLeader(topo, 1)
		rctest.Eventually(t, "the new leader", func() bool { return len(env.FetchesAt(stub, 1)) > 0 })
		require.Equal(t, 2, fetcherCount(), "the old leader keeps its fetcher while it is in the cluster")
		topo.Removed.Store(0)
		require.Eventually(t, func() bool { return fetcherCount() == 1 }, rctest.Timeout, 5*time.Second, "the old leader's fetcher must stop")
		env.AppendLog(stub, rctest.SingleRecordBatches(5, 9)...)
		require.Equal(t, rctest.OffsetRange(5, 9), rctest.ReadOffsets(t, c, 5))

		before := len(env.FetchesAt(stub, 0))
		topo.Removed.Store(-1)
		moveLeader(topo, 0)
		rctest.Eventually(t, "a fetch from the old leader", func() bool { return len(env.FetchesAt(stub, 0)) > before })
		require.Equal(t, 2, fetcherCount())
		env.AppendLog(stub, rctest.SingleRecordBatches(10, 14)...)
		require.Equal(t, rctest.OffsetRange(10, 14), rctest.ReadOffsets(t, c, 5))
	})
}

// Stale metadata can omit a live broker.
func TestFetcherSurvivesLeaderMissingFromMetadata(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		topo := env.StubTopology()
		stub := env.Stub(0, rctest.SingleRecordBatches(0, 4)...)
		c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0))...)
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		topo.Removed.Store(0)
		time.Sleep(10 * time.Second)
		require.Equal(t, 1, fetcherCount())
		topo.Removed.Store(-1)
		env.AppendLog(stub, rctest.SingleRecordBatches(5, 9)...)
		require.Equal(t, rctest.OffsetRange(5, 9), rctest.ReadOffsets(t, c, 5))
	})
}

func TestFetchersDoNotLeakDuringLeaderChanges(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		topo := env.StubTopology()
		stub := env.Stub(0)
		c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0))...)
		for o := range int64(60) {
			topo.Removed.Store(int32(o+1) % 3)
			switch {
			case o%2 == 0:
				moveLeader(topo, int32(o)%3)
			case o%5 == 0:
				topo.Removed.Store(-1)
			}
			env.AppendLog(stub, rctest.SingleRecordBatches(o, o)...)
			require.Equal(t, rctest.OffsetRange(o, o), rctest.ReadIgnoringErrors(t, c, 1))
			time.Sleep(time.Duration(o) * 50 * time.Millisecond)
			if o%7 == 3 { // the count dumps every goroutine of the process
				require.LessOrEqual(t, fetcherCount(), 3)
			}
		}
	})
}

func TestResponseFromRemovedBrokerIsIgnored(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		topo := env.StubTopology()
		stub := env.Stub(0, rctest.SingleRecordBatches(0, 4)...)
		c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0))...)
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		env.Update(func() { env.HangFetch[0] = true })
		env.AppendLog(stub, rctest.SingleRecordBatches(5, 9)...)
		rctest.Eventually(t, "a hanging fetch", env.FetchInFlight)
		moveLeader(topo, 1)
		topo.Removed.Store(0)
		require.Equal(t, rctest.OffsetRange(5, 9), rctest.ReadOffsets(t, c, 5))
		rctest.EventuallyWithin(t, rctest.Timeout, "the old leader's fetcher to stop", func() bool { return fetcherCount() == 1 })
		env.Update(func() { env.HangFetch[0] = false })
		rctest.RequireEmptyPoll(t, c, 20*time.Second)
		require.Equal(t, int64(10), rctest.Position(c).Next)
	})
}

// A suspended broker process keeps its connections open but never responds.
func TestFailoverFromUnresponsiveLeader(t *testing.T) {
	for name, hangMetadata := range map[string]bool{"Fetch hangs": false, "Fetch and Metadata hang": true} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
				var stopped atomic.Bool
				env.ControlKey(int16(kmsg.Metadata), func(kmsg.Request) (kmsg.Response, error, bool) {
					env.KeepControl()
					if !hangMetadata || !stopped.Load() || env.CurrentNode() != 0 {
						return nil, nil, false
					}
					env.SleepControl(func() { <-env.Done() })
					return nil, errors.New("test finished"), true
				})
				f := env.Stub(0, rctest.SingleRecordBatches(0, 4)...)
				c := env.Consumer(rctest.StartAt(0))
				require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
				env.Update(func() { env.HangFetch[0] = true })
				stopped.Store(true)
				require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, 1))
				env.AppendLog(f, rctest.SingleRecordBatches(5, 9)...)
				began := time.Now()
				require.Equal(t, rctest.OffsetRange(5, 9), rctest.ReadOffsets(t, c, 5))
				limit := 2 * time.Second
				if hangMetadata { // the Metadata request may go to the suspended broker
					limit += 2100 * time.Millisecond
				}
				require.LessOrEqual(t, time.Since(began), limit)
			})
		})
	}
}
