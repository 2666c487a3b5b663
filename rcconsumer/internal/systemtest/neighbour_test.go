package systemtest

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// This file tests what read-ahead takes from the other clients of a real broker.

// writeBacklog creates a topic with one partition of 100 kB records, and returns its name.
func writeBacklog(t *testing.T, c *kafkatest.Cluster, records int) string {
	t.Helper()
	topic := c.Topic(t, kafkatest.TopicConfig{})
	value := strings.Repeat("x", 100_000)
	for range records {
		c.Produce(t, topic, 0, kafkatest.Values(value))
	}
	return topic
}

// pollInBackground calls fn with each poll that has records, until the test ends.
func pollInBackground(t *testing.T, c rctest.DirectClient, fn func(kgo.Fetches)) {
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	wg.Go(func() {
		for t.Context().Err() == nil {
			if fs := c.PollRecords(t.Context(), 0); fs.NumRecords() > 0 {
				fn(fs)
			}
		}
	})
}

// openConnections is a hook that counts the connections that a broker has accepted.
type openConnections struct {
	mu    sync.Mutex
	conns map[net.Conn]bool
	most  int
}

func (o *openConnections) OnBrokerConnect(_ kgo.BrokerMetadata, _ time.Duration, conn net.Conn, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if err == nil {
		o.conns[conn] = true
		o.most = max(o.most, len(o.conns))
	}
}

func (o *openConnections) OnBrokerDisconnect(_ kgo.BrokerMetadata, conn net.Conn) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.conns, conn)
}

func (o *openConnections) highest() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.most
}

// distantBroker keeps latency the bottleneck on a busy machine too. Read-ahead opens no
// connection that the CPU cannot fill.
const distantBroker = fetchLatency(600 * time.Millisecond)

// beforeDialTimeout is half of kgo's 10 s, which a client waits if no connection closes.
const beforeDialTimeout = 5 * time.Second

// At max.connections, a plaintext client hangs in ApiVersions, and one with TLS in its dial.
func TestRealReadAheadGivesWayAtMaxConnections(t *testing.T) {
	t.Parallel()
	rooms := map[kafkatest.Listener]int{kafkatest.TLS: 11, kafkatest.SASL: 7}
	settings := make(map[string]string)
	for l, room := range rooms {
		settings["listener.name."+strings.ToLower(string(l))+".max.connections"] = fmt.Sprint(room)
	}
	c := kafkatest.Secured(t, kafkatest.Config{Settings: settings, Private: true})
	topic, output := writeBacklog(t, c.Cluster, 200), c.Topic(t, kafkatest.TopicConfig{})
	c.Grant(t, kafkatest.PlainUser, kafkatest.OnTopic(kmsg.ACLOperationRead, topic), kafkatest.OnTopic(kmsg.ACLOperationWrite, output))
	security := map[kafkatest.Listener]kgo.Opt{
		kafkatest.TLS:  kgo.DialTLSConfig(kafkatest.ClientTLS(c.Certificates.CA)),
		kafkatest.SASL: plainAuth(kafkatest.PlainUser, kafkatest.PlainPassword),
	}
	for l, room := range rooms {
		t.Run(string(l), func(t *testing.T) {
			t.Parallel()
			open := &openConnections{conns: make(map[net.Conn]bool)}
			consumer, rec := newRecordedConsumer(t, c, slices.Concat(listenerOpts(c, l, security[l]), []kgo.Opt{
				consumeFrom(topic, 0, rctest.Exactly(0)), kgo.WithHooks(open, distantBroker),
				rcconsumer.ReadAheadConnections(12), kgo.FetchMaxPartitionBytes(110_000),
			})...)
			pollInBackground(t, consumer, func(fs kgo.Fetches) {
				if pos, _ := consumer.Position(topic, 0); pos.CaughtUp() {
					consumer.SetOffsets(map[string]map[int32]kgo.EpochOffset{topic: {0: {Epoch: -1}}})
				}
			})
			kafkatest.Wait(t, "a full listener", func(context.Context) (string, bool) { return fmt.Sprint(open.highest()), open.highest() >= room })

			began := time.Now()
			require.NoError(t, consumer.ProduceSync(t.Context(), &kgo.Record{Topic: output}).FirstErr())
			t.Logf("ProduceSync took %v", time.Since(began))
			require.Less(t, time.Since(began), beforeDialTimeout)
			require.Equal(t, "[]", rec.failures())
		})
	}
}

// The consumer cannot see that a plain kgo client is waiting.
func TestRealConnectionsOfASingleBacklogLeaveRoomForAnotherClient(t *testing.T) {
	t.Parallel()
	const room, records = 11, 200
	setting := "listener.name." + strings.ToLower(string(kafkatest.TLS)) + ".max.connections"
	c := kafkatest.Secured(t, kafkatest.Config{Settings: map[string]string{setting: fmt.Sprint(room)}, Private: true})
	topic, output := writeBacklog(t, c.Cluster, records), c.Topic(t, kafkatest.TopicConfig{})
	connection := listenerOpts(c, kafkatest.TLS, kgo.DialTLSConfig(kafkatest.ClientTLS(c.Certificates.CA)))
	open := &openConnections{conns: make(map[net.Conn]bool)}
	consumer, _ := newRecordedConsumer(t, c, slices.Concat(connection, []kgo.Opt{
		consumeFrom(topic, 0, rctest.Exactly(0)), kgo.WithHooks(open, distantBroker),
		rcconsumer.ReadAheadConnections(8), kgo.FetchMaxPartitionBytes(110_000),
	})...)
	rctest.CollectRecords(t, consumer, records)
	require.GreaterOrEqual(t, open.highest(), room-1)

	producer, err := kgo.NewClient(connection...)
	require.NoError(t, err)
	defer producer.Close()
	began := time.Now()
	require.NoError(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: output}).FirstErr())
	t.Logf("ProduceSync took %v", time.Since(began))
	require.Less(t, time.Since(began), beforeDialTimeout)
}

// eventTimes records when events happen. It is a hook for throttles.
type eventTimes struct {
	mu    sync.Mutex
	times []time.Time
}

func (e *eventTimes) add() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.times = append(e.times, time.Now())
}

func (e *eventTimes) OnBrokerThrottle(kgo.BrokerMetadata, time.Duration, bool) { e.add() }

// since returns the events after a time.
func (e *eventTimes) since(t time.Time) []time.Time {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(e.times), func(at time.Time) bool { return !at.After(t) })
}

func longestGap(times []time.Time) (longest time.Duration) {
	for i := 1; i < len(times); i++ {
		longest = max(longest, times[i].Sub(times[i-1]))
	}
	return longest
}

func TestRealReadAheadUnderAQuota(t *testing.T) {
	kafkatest.SkipIfSampling(t, "it writes 400 MB and reads them for a minute")
	t.Parallel()
	const records, window = 4000, 12 * time.Second
	c := kafkatest.Real(t, kafkatest.Config{})
	backlogTopic, liveTopic := writeBacklog(t, c, records), c.Topic(t, kafkatest.TopicConfig{})
	link := testnet.NewLink(c.Dial)
	link.SetShape(testnet.Shape{RoundTrip: 20 * time.Millisecond, Window: 140_000})
	var throttles, backlogPolls eventTimes
	shared := append(c.Options(), link.Option(), kgo.ClientID(c.ClientWithQuota(t, 10e6)), kgo.WithHooks(&throttles))
	consume := func(topic string, fn func(kgo.Fetches)) {
		consumer, err := rcconsumer.New(append(slices.Clone(shared), kgo.ConsumeTopics(topic))...)
		require.NoError(t, err)
		t.Cleanup(consumer.Close)
		pollInBackground(t, consumer, fn)
	}
	var live, read atomic.Int64
	consume(liveTopic, func(fs kgo.Fetches) { live.Add(int64(fs.NumRecords())) })
	consume(backlogTopic, func(fs kgo.Fetches) {
		backlogPolls.add()
		read.Add(int64(fs.NumRecords()))
	})
	var written int64
	kafkatest.WaitWithTimeout(t, 5*time.Minute, "the end of the backlog", func(context.Context) (string, bool) {
		c.Produce(t, liveTopic, 0, kafkatest.Values("live"))
		written++
		return fmt.Sprint(read.Load()), read.Load() == records
	})
	kafkatest.Wait(t, "the live records", func(context.Context) (string, bool) { return fmt.Sprint(live.Load()), live.Load() == written })

	all := throttles.since(time.Time{})
	require.NotEmpty(t, all, "read-ahead reaches the quota")
	t.Logf("%d throttles in %v; the longest pause was %v, and %v after the first window", len(all), all[len(all)-1].Sub(all[0]),
		longestGap(backlogPolls.since(time.Time{})), longestGap(backlogPolls.since(all[0].Add(window))))
	require.Empty(t, throttles.since(all[0].Add(window)))
	require.NotEmpty(t, backlogPolls.since(all[0].Add(3*window)), "the backlog has lasted for several windows")
}
