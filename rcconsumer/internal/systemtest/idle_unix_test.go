//go:build unix

package systemtest

import (
	"context"
	"flag"
	"runtime"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

var idleFor = flag.Duration("idle-for", 5*time.Second, "how long to measure an idle group on a real cluster; 1m or more also checks CPU usage")

// writeCounter tallies a client's requests by API.
type writeCounter struct {
	all, fetches, listOffsets atomic.Int64
}

func (w *writeCounter) OnBrokerWrite(_ kgo.BrokerMetadata, k int16, _ int, _, _ time.Duration, _ error) {
	w.all.Add(1)
	switch kmsg.Key(k) {
	case kmsg.Fetch:
		w.fetches.Add(1)
	case kmsg.ListOffsets:
		w.listOffsets.Add(1)
	default:
	}
}

func cpuTime(t *testing.T) time.Duration {
	t.Helper()
	var u syscall.Rusage
	require.NoError(t, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func liveHeap() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// An idle group uses few requests and little CPU and memory, even when an open
// transaction blocks some partitions.
func TestRealIdleGroupResourceUsage(t *testing.T) {
	checkGoroutineLeaks(t)
	const partitions = 200
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{Partitions: partitions})
	open := l.writer(t, "open", kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t), Timeout: 14 * time.Minute})
	open.begin(abort)
	plain := l.nonTxnWriter(t, "plain")
	for p := int32(0); p < partitions; p += 10 {
		open.batch(t, p, 1)
		plain.batch(t, p, 5) // beyond the LSO
	}
	var w writeCounter
	var sniffer fetchSniffer
	c := rctest.NewConsumer(t, l.c, kgo.ConsumerGroup(kafkatest.Name(t)), kgo.ConsumeTopics(l.topic), kgo.WithHooks(&w), sniffer.dialer())
	col := rctest.NewCollector(c)
	col.PollUntil(t, "all positions", func() bool {
		known := 0
		for _, pos := range c.Positions()[l.topic] {
			if pos.CaughtUp() {
				known++
			}
		}
		return known == partitions
	})
	// Partitions that start one by one are followed by a second of short polls.
	atStart := len(sniffer.seen(t))
	col.PollUntil(t, "a new long poll", func() bool {
		since := sniffer.seen(t)[atStart:]
		return len(since) > 0 && since[len(since)-1].MaxWaitMillis == 500
	})
	polled := make(chan struct{})
	ctx, cancel := context.WithTimeout(t.Context(), *idleFor)
	defer cancel()
	before, cpu, all, fetches, lists, began := liveHeap(), cpuTime(t), w.all.Load(), w.fetches.Load(), w.listOffsets.Load(), time.Now()
	go func() {
		defer close(polled)
		for ctx.Err() == nil {
			c.PollFetches(ctx)
		}
	}()
	oldest := time.Duration(0)
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
		for _, pos := range c.Positions()[l.topic] {
			oldest = max(oldest, time.Since(pos.UpdatedAt))
		}
	}
	<-polled
	took := time.Since(began)
	perSecond := func(n int64) float64 { return float64(n) / took.Seconds() }
	share := (cpuTime(t) - cpu).Seconds() / took.Seconds()
	t.Logf("%v: CPU %.2f %% of a core; %.1f requests/s (Fetch %.1f, ListOffsets %.1f); heap %+d KiB; max end offset age %v",
		took.Round(time.Second), 100*share, perSecond(w.all.Load()-all), perSecond(w.fetches.Load()-fetches), perSecond(w.listOffsets.Load()-lists),
		(liveHeap()-before)/1024, oldest.Round(time.Millisecond))
	require.Less(t, perSecond(w.all.Load()-all), 5.0, "requests per second")
	require.Less(t, oldest, 5*time.Second+time.Second, "end offsets must be at most 5 s old, plus the 1 s sampling interval")
	require.Less(t, liveHeap()-before, int64(2<<20), "heap growth")
	if *idleFor >= time.Minute {
		require.Less(t, share, 0.01, "CPU usage as a fraction of one core")
	}
	pos, _ := c.Position(l.topic, 0)
	require.EqualValues(t, 6, pos.HeldBack())
}
