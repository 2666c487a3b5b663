package rcconsumer

import (
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/rcconsumer/internal/monitor"
)

// kgo stops dialing seeds once it knows a broker, so no successful dial would
// clear the failure.
func TestResponseClearsSeedFailure(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		mon := monitor.New(func() {})
		seed := kgo.BrokerMetadata{NodeID: -7, Host: "::1", Port: 9092}
		snapshot := func() []Reason {
			fs := make(findings)
			fs.addDialFailures(mon.DialFailures(time.Now(), map[int32]bool{1: true}))
			return fs.reasons(time.Now())
		}
		time.Sleep(time.Second)
		mon.OnBrokerConnect(seed, 0, nil, io.EOF)
		mon.OnBrokerConnect(kgo.BrokerMetadata{NodeID: 1}, 0, nil, io.EOF)
		mon.OnBrokerConnect(kgo.BrokerMetadata{NodeID: 2}, 0, nil, io.EOF)
		require.Equal(t, []string{"broker unreachable: broker 1, seed broker [::1]:9092 (connection closed); since 2000-01-01T00:00:01Z"}, textsOf(snapshot()),
			"broker 2 has left the cluster")
		time.Sleep(time.Second)
		mon.OnBrokerRead(seed, int16(kmsg.Metadata), 1, 0, 0, nil)
		require.Equal(t, []string{"broker unreachable: broker 1 (connection closed); since 2000-01-01T00:00:01Z"}, textsOf(snapshot()))
		time.Sleep(monitor.FailureTTL)
		require.Empty(t, snapshot(), "the failure has expired")
	})
}

// A request to a hung broker takes at least ten seconds to time out.
func TestOverdueRequestStartsOutage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		mon := monitor.New(func() {})
		read := func() { mon.OnBrokerRead(kgo.BrokerMetadata{}, int16(kmsg.Fetch), 1, 0, 0, nil) }
		time.Sleep(time.Hour)
		read()
		time.Sleep(time.Second)
		sent := time.Now()
		require.False(t, mon.Outage(time.Now(), time.Time{}).Active(), "no request is overdue")
		time.Sleep(3 * time.Second)
		require.False(t, mon.Outage(time.Now(), sent).Active(), "the last response is under five seconds old")
		time.Sleep(time.Second)
		s := mon.Outage(time.Now(), sent)
		require.Equal(t, sent, s.Since)
		require.Equal(t, "no response", summarize(s.Err))
		mon.RequestFailed(io.EOF)
		s = mon.Outage(time.Now(), sent)
		require.Equal(t, sent, s.Since, "the outage starts with the overdue request")
		require.Equal(t, "connection closed", summarize(s.Err))
		time.Sleep(time.Second)
		read()
		time.Sleep(time.Minute)
		require.False(t, mon.Outage(time.Now(), sent).Active(), "a later response ends the outage")
	})
}

// Metadata requests go to any broker, so not every broker needs a dial failure.
func TestMetadataFailureConfirmsOutage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := &Consumer{monitor: monitor.New(func() {})}
		c.meta = newMetadata(c)
		known := map[int32]bool{1: true, 2: true}
		time.Sleep(time.Minute)
		c.monitor.OnBrokerConnect(kgo.BrokerMetadata{NodeID: 1}, 0, nil, io.EOF)
		fs := make(findings)
		c.checkOutage(time.Now(), known, nil, fs)
		require.Empty(t, fs)
		c.meta.recordRequestFailure(io.EOF)
		c.checkOutage(time.Now(), known, nil, fs)
		require.True(t, fs.has(CauseUnreachable))
	})
}

// Once Metadata requests fail too, dial failures must not bypass their backoff.
func TestDialFailureRefreshesMetadata(t *testing.T) {
	c := &Consumer{monitor: monitor.New(func() {})}
	c.meta = newMetadata(c)
	c.onDialFailure()
	require.Len(t, c.meta.wake, 1)
	<-c.meta.wake
	c.meta.failures.Fail(io.EOF, time.Now())
	c.onDialFailure()
	require.Empty(t, c.meta.wake)
}

func textsOf(reasons []Reason) (texts []string) {
	for _, r := range reasons {
		texts = append(texts, r.Text)
	}
	return texts
}

// A prompt retry keeps the start time. A much later attempt resets it.
func TestOffsetFetchWaitSpansRetries(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := &group{c: &Consumer{monitor: monitor.New(func() {})}}
		since := func() time.Duration {
			at, overdue := g.offsetFetchPending(time.Now())
			require.Equal(t, time.Since(at) > slowOffsetFetchAfter, overdue)
			return time.Since(at)
		}
		time.Sleep(time.Second)
		g.beginOffsetFetch()
		require.Zero(t, since())
		time.Sleep(30 * time.Second)
		g.beginOffsetFetch()
		require.Equal(t, 30*time.Second, since())
		time.Sleep(time.Hour)
		g.beginOffsetFetch()
		require.Zero(t, since())
		g.offsetFetchSince.Clear()
		_, overdue := g.offsetFetchPending(time.Now())
		require.False(t, overdue)
	})
}

func TestHealthTrackingDoesNotAllocate(t *testing.T) {
	mon, f := monitor.New(func() {}), newFetcher(new(Consumer), 1)
	c := new(Consumer)
	allocs := testing.AllocsPerRun(1000, func() {
		mon.OnBrokerWrite(kgo.BrokerMetadata{}, int16(kmsg.Fetch), 100, 0, 0, nil)
		mon.OnBrokerRead(kgo.BrokerMetadata{}, int16(kmsg.Fetch), 100, 0, 0, nil)
		f.beginRequest(time.Second)
		f.endRequest(true)
		f.failures.Reset()
		c.activity.yield()
	})
	require.Zero(t, allocs)
}

func BenchmarkHealthPerResponse(b *testing.B) {
	mon, br := monitor.New(func() {}), newFetcher(new(Consumer), 1)
	b.ReportAllocs()
	for b.Loop() {
		mon.OnBrokerWrite(kgo.BrokerMetadata{}, int16(kmsg.Fetch), 100, 0, 0, nil)
		mon.OnBrokerRead(kgo.BrokerMetadata{}, int16(kmsg.Fetch), 100, 0, 0, nil)
		br.beginRequest(time.Second)
		br.endRequest(true)
		br.failures.Reset()
	}
}
