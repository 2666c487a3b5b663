package systemtest

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"go.uber.org/goleak"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// consumeFrom assigns one partition, starting at o.
func consumeFrom(topic string, partition int32, o kgo.Offset) kgo.Opt {
	return kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {partition: o}})
}

// read reads [start, end) of a partition with a new Consumer.
func (l *expectedLog) read(t *testing.T, partition int32, start, end int64, opts ...kgo.Opt) []rctest.LogRecord {
	t.Helper()
	c := rctest.NewConsumer(t, l.c, append([]kgo.Opt{consumeFrom(l.topic, partition, rctest.Exactly(start))}, opts...)...)
	defer c.Close()
	got := rctest.NewCollector(c).PollTo(t, l.topic, partition, end)
	pos, _ := c.Position(l.topic, partition)
	require.Equal(t, end, pos.Next, "position at the end")
	require.Zero(t, c.Stats()[l.topic][partition].Anomalies, "complete lists cause no anomalies")
	return got
}

// kgoRead reads a partition with a kgo.Client, from start through last.
func (l *expectedLog) kgoRead(t *testing.T, partition int32, start, last int64, isolation kgo.IsolationLevel, opts ...kgo.Opt) []rctest.LogRecord {
	t.Helper()
	opts = append(opts, consumeFrom(l.topic, partition, rctest.Exactly(start)), kgo.FetchIsolationLevel(isolation), kgo.FetchMaxWait(200*time.Millisecond))
	cl := l.c.Client(t, opts...)
	defer cl.Close()
	ctx, cancel := context.WithTimeout(t.Context(), kafkatest.Timeout)
	defer cancel()
	var got []rctest.LogRecord
	for len(got) == 0 || got[len(got)-1].Offset < last {
		fetches := cl.PollFetches(ctx)
		require.NoError(t, fetches.Err(), "kgo, after %v", got)
		fetches.EachRecord(func(r *kgo.Record) { got = append(got, rctest.LogRecord{Offset: r.Offset, Value: string(r.Value)}) })
	}
	return got
}

// verify reads [start, end) at both isolation levels, and requires that the
// Consumer matches the expected log and kgo.
func (l *expectedLog) verify(t *testing.T, partition int32, start, end int64) {
	t.Helper()
	for _, level := range []struct {
		name        string
		uncommitted bool
		isolation   kgo.IsolationLevel
	}{{"read_committed", false, kgo.ReadCommitted()}, {"read_uncommitted", true, kgo.ReadUncommitted()}} {
		want := l.visible(partition, level.uncommitted, start, end)
		got := l.read(t, partition, start, end, kgo.FetchIsolationLevel(level.isolation))
		require.Equal(t, want, got, "%s from %d: records differ from the expected log", level.name, start)
		if len(want) > 0 {
			ref := l.kgoRead(t, partition, start, want[len(want)-1].Offset, level.isolation)
			require.Equal(t, ref, got, "%s from %d: records differ from kgo's", level.name, start)
		}
	}
}

// checkGoroutineLeaks fails the test if it leaks goroutines. Call it first.
func checkGoroutineLeaks(t *testing.T) {
	t.Helper()
	current := goleak.IgnoreCurrent()
	t.Cleanup(func() { goleak.VerifyNone(t, append(kafkatest.LeakOptions(), current)...) })
}

// drainLog polls until every partition reaches its expected end offset.
func drainLog(col *rctest.Collector, t *testing.T, l *expectedLog, partitions int32) {
	t.Helper()
	for p := range partitions {
		col.PollTo(t, l.topic, p, l.end(p))
	}
}

const keyFetch = int16(kmsg.Fetch)

// requestCounter is a kgo hook that tallies requests by API key.
type requestCounter struct {
	mu    sync.Mutex
	byKey map[int16]int
}

var _ kgo.HookBrokerWrite = (*requestCounter)(nil)

func (r *requestCounter) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if err != nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byKey == nil {
		r.byKey = map[int16]int{}
	}
	r.byKey[key]++
}

func (r *requestCounter) fetches() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.byKey[keyFetch]
}

func (r *requestCounter) total() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := 0
	for _, c := range r.byKey {
		n += c
	}
	return n
}

// fetchSniffer keeps the Fetch requests that a client sends.
type fetchSniffer struct {
	mu   sync.Mutex
	sent []testnet.Request
}

// dialer returns an option that attaches the sniffer to a client.
func (sniffer *fetchSniffer) dialer() kgo.Opt {
	link := testnet.NewLink(new(net.Dialer).DialContext)
	link.SetRule(func(r testnet.Request) (lose bool) {
		if r.Key() == kmsg.Fetch {
			sniffer.mu.Lock()
			defer sniffer.mu.Unlock()
			sniffer.sent = append(sniffer.sent, r)
		}
		return false
	})
	return link.Option()
}

// seen returns the Fetch requests so far.
func (sniffer *fetchSniffer) seen(t *testing.T) (fetches []*kmsg.FetchRequest) {
	t.Helper()
	sniffer.mu.Lock()
	defer sniffer.mu.Unlock()
	for _, r := range sniffer.sent {
		req, err := r.Decode()
		require.NoError(t, err)
		fetches = append(fetches, req.(*kmsg.FetchRequest))
	}
	return fetches
}

// fetchVersion limits the version of Fetch requests.
func fetchVersion(version int16) kgo.Opt {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(keyFetch, version)
	return kgo.MaxVersions(versions)
}
