package demo

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// served is a broker whose ticks the test runs.
type served struct {
	*kafkatest.Cluster
	orders *orderWriter
}

func newServed(t *testing.T, retention int) served {
	fake, err := startBroker(t.Context(), 0, retention)
	require.NoError(t, err)
	t.Cleanup(fake.Close)
	orders := newOrderWriter([]kgo.Opt{kgo.SeedBrokers(fake.ListenAddrs()...)})
	t.Cleanup(orders.close)
	return served{kafkatest.Attach(t, fake), orders}
}

func (s served) tickTo(t *testing.T, tick int64) {
	for s.orders.ticks < tick {
		require.NoError(t, s.orders.tick(t.Context()))
	}
}

func (s served) heldBack(partition int32) int64 {
	p := s.Fake().PartitionInfo(ordersTopic, partition)
	return p.HighWatermark - p.LastStableOffset
}

// The reader is plain kgo, which trusts the list of aborted transactions, with full responses.
func TestOnlyCommittedOrdersAreDelivered(t *testing.T) {
	s := newServed(t, retentionBytes)
	s.tickTo(t, 2*cycleTicks)
	const committed = 2*cycleTicks/abortEvery*(abortEvery-1)*ordersPerTxn + 1 // one is the loader's
	reader := s.Client(t, kgo.ConsumeTopics(ordersTopic), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxBytes(4096))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	seen := make(map[int64]bool)
	for int64(len(seen)) < committed {
		fetches := reader.PollFetches(ctx)
		require.NoError(t, fetches.Err())
		for _, r := range fetches.Records() {
			var order struct {
				ID, Cents int64
				Account   string
				Aborted   bool
			}
			require.NoError(t, json.Unmarshal(r.Value, &order))
			require.False(t, order.Aborted || seen[order.ID], "%s", r.Value)
			require.Equal(t, order.Account, string(r.Key))
			require.Positive(t, order.Cents)
			seen[order.ID] = true
		}
	}
}

func TestLoaderHoldsBackOnePartition(t *testing.T) {
	s := newServed(t, retentionBytes)
	s.tickTo(t, endTick-1)
	require.Positive(t, s.heldBack(0))
	require.Zero(t, s.heldBack(1))
	s.tickTo(t, endTick)
	require.Zero(t, s.heldBack(0))
}

func TestFencedProducersAreReplaced(t *testing.T) {
	s := newServed(t, retentionBytes)
	s.tickTo(t, endTick-1)
	s.Fence(t, "loader")
	s.Fence(t, "checkout")
	require.Error(t, s.orders.tick(t.Context()))
	s.tickTo(t, cycleTicks+openTick)
	require.Positive(t, s.heldBack(0))
}

// Dead letters and transformed copies may be twice as large as the orders.
func TestRetentionHoldsTwoHoursOfOrders(t *testing.T) {
	s := newServed(t, retentionBytes/120) // the share of one minute
	s.tickTo(t, int64(time.Minute/tickInterval))
	s.Fake().ApplyRetention()
	for _, p := range s.Fake().PartitionInfos(ordersTopic) {
		require.Zero(t, p.LogStartOffset)
	}
}

func TestRetentionAppliesToEveryTopic(t *testing.T) {
	const retention = 1024
	s := newServed(t, retention)
	topics := append([]string{s.Topic(t, kafkatest.TopicConfig{})}, servedTopics...)
	for _, topic := range topics {
		s.Produce(t, topic, 0, kafkatest.Values(strings.Repeat("x", retention)))
	}
	for _, topic := range topics {
		kafkatest.Wait(t, "retention in "+topic, func(context.Context) (string, bool) {
			start := s.Fake().PartitionInfo(topic, 0).LogStartOffset
			return fmt.Sprint(start), start > 0
		})
	}
}

func TestOtherProtocolsAreDisconnected(t *testing.T) {
	s := newServed(t, retentionBytes)
	for name, request := range map[string]string{
		"HTTP":        "GET / HTTP/1.1\r\n\r\n",
		"TLS":         "\x16\x03\x01\x02\x00\x01",
		"unknown key": "\x00\x00\x00\x02\x7f\x00",
	} {
		conn, err := s.Dial(t.Context(), "tcp", s.Addrs()[0])
		require.NoError(t, err)
		require.NoError(t, conn.SetDeadline(time.Now().Add(time.Minute)))
		_, err = conn.Write([]byte(request))
		require.NoError(t, err)
		_, err = conn.Read(make([]byte, 1))
		require.Error(t, err, name)
		require.NotErrorIs(t, err, os.ErrDeadlineExceeded, name)
		require.NoError(t, conn.Close())
	}
	s.tickTo(t, 1)
}

func TestRealKafkaToolsCreateAndDescribeATopic(t *testing.T) {
	tools, s := kafkatest.Real(t, kafkatest.Config{Tools: true}).Local(), newServed(t, retentionBytes)
	for _, action := range []string{"--create", "--describe"} {
		output, err := tools.Tool(t.Context(), "org.apache.kafka.tools.TopicCommand", "--bootstrap-server", s.Addrs()[0], action, "--topic", "mine")
		require.NoError(t, err)
		require.Contains(t, output, "mine")
	}
}

func TestTopicsAreCreatedAtFirstUse(t *testing.T) {
	s := newServed(t, retentionBytes)
	client := s.Client(t, kgo.AllowAutoTopicCreation())
	require.NoError(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: "test"}).FirstErr())
	exists := func(topic string, create bool) bool {
		req := kmsg.MetadataRequest{AllowAutoTopicCreation: create, Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}
		resp, err := req.RequestWith(t.Context(), client)
		require.NoError(t, err)
		return resp.Topics[0].ErrorCode == 0
	}
	require.False(t, exists("only-read", false))
	require.False(t, exists("no spaces", true))
	for i := 1; i <= maxAutoTopics; i++ {
		require.Equal(t, i < maxAutoTopics, exists(fmt.Sprint("topic-", i), true))
	}
	require.NoError(t, s.Fake().DeleteTopic("topic-1"))
	require.True(t, exists("another", true))
}
