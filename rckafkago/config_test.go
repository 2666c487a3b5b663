package rckafkago_test

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rckafkago"
)

// backlog returns a new topic with about the given bytes in each partition, in messages of 1 kB.
func (f *fixture) backlog(partitions int32, bytes, batchBytes int) string {
	topic := f.Topic(f.t, kafkatest.TopicConfig{Partitions: partitions})
	batch := kafkatest.Values(slices.Repeat([]string{strings.Repeat("x", 1000)}, batchBytes/1000)...)
	for p := range partitions {
		for range bytes / batchBytes {
			f.Produce(f.t, topic, p, batch)
		}
	}
	return topic
}

// handle fetches a message, and takes the given time over it.
func (f *fixture) handle(r *rckafkago.Reader, d time.Duration) kafka.Message {
	m, err := r.FetchMessage(f.within(time.Minute))
	require.NoError(f.t, err)
	time.Sleep(d)
	return m
}

func TestMaxBytesIsNotARequestToBuffer(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		topic := f.backlog(2, 6e6, 100e3)
		for _, group := range []string{"", "g"} {
			r := f.reader(kafka.ReaderConfig{Topic: topic, GroupID: group, MaxBytes: 10e6, QueueCapacity: 10})
			for range 2000 {
				f.handle(r, time.Millisecond)
				require.Less(t, r.Consumer().BufferedFetchBytes(), int64(2<<20), "group %q", group)
			}
		}
	})
}

func TestABatchAboveTheReadersLimitsArrives(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		topic := f.Topic(t, kafkatest.TopicConfig{Config: map[string]string{"max.message.bytes": "10000000"}})
		f.Produce(t, topic, 0, kafkatest.Values("0"))
		f.Produce(t, topic, 0, kafkatest.Values(strings.Repeat("x", 5e6)))
		f.Produce(t, topic, 0, kafkatest.Values("2"))
		for _, maxBytes := range []int{0, 10e6} {
			require.Len(t, f.fetch(f.reader(kafka.ReaderConfig{Topic: topic, MaxBytes: maxBytes}), 0, 1, 2)[1].Value, 5e6)
		}
	})
}

func TestAQuietTopicDoesNotWaitForABacklog(t *testing.T) {
	kafkatest.Slow(t)
	for name, test := range map[string]struct{ batchBytes, maxBytes int }{
		"small batches":    {20e3, 0},
		"large batches":    {1e6, 0},
		"a large MaxBytes": {1e6, 10e6},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				quiet := f.Topic(t, kafkatest.TopicConfig{})
				busy := f.backlog(3, 4e6, test.batchBytes)
				r := f.reader(kafka.ReaderConfig{GroupID: "g", GroupTopics: []string{busy, quiet}, MaxBytes: test.maxBytes})
				next := func() string { return f.handle(r, 20*time.Microsecond).Topic }
				for range 3000 { // kfake omits partitions from a full response, so their ends are known late
					next()
				}
				for round := range 4 {
					for range 700 {
						next()
					}
					f.Produce(t, quiet, 0, kafkatest.Values("new"))
					for first := 0; next() != quiet; first++ {
						require.Less(t, first, 1000, "round %d", round)
					}
				}
			})
		})
	}
}

// requestCounter is a kgo hook.
type requestCounter struct {
	mu     sync.Mutex
	counts map[kmsg.Key]int
}

func (c *requestCounter) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.counts[kmsg.Key(key)]++
}

// take returns the counts since the previous call.
func (c *requestCounter) take() map[kmsg.Key]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer clear(c.counts)
	return maps.Clone(c.counts)
}

func TestAnIdleReaderSendsOnlyLongPollsAndHeartbeats(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		for _, group := range []string{"", "g"} {
			requests := &requestCounter{counts: map[kmsg.Key]int{}}
			r := f.reader(kafka.ReaderConfig{GroupID: group}, kgo.WithHooks(requests))
			f.fetch(r, 0, 1, 6)
			time.Sleep(time.Second)
			requests.take()
			require.Error(t, f.fetchError(r))
			counts := requests.take()
			delete(counts, kmsg.Heartbeat)
			require.Equal(t, map[kmsg.Key]int{kmsg.Fetch: 12}, counts, "group %q", group)
		}
	})
}
