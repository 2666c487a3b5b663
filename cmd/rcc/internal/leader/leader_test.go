package leader

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// open returns a client and the partitions of a topic, with their offsets.
func open(t *testing.T, c *kafkatest.Cluster, topic string, opts ...kgo.Opt) (*Client, []*Partition) {
	client := &Client{Kgo: c.Client(t, opts...), RetryTimeout: time.Minute}
	described := client.Describe(t.Context(), topic)[topic]
	require.NoError(t, described.Err)
	client.LoadOffsets(t.Context(), described.Partitions)
	return client, described.Partitions
}

// readAll reads the partitions to their ends, starting with requests of 100 bytes.
func readAll(t *testing.T, client *Client, partitions []*Partition) (cursors []*Cursor) {
	for _, p := range partitions {
		cur := &Cursor{Partition: p, Next: p.LogStart, End: p.HW, Size: 100}
		cur.Consume = func(f *Fetched) error {
			b, _, err := batchdecode.Next(f.RecordBatches)
			if err == nil {
				cur.Next = b.LastOffset() + 1
				cur.Grow()
			}
			return err
		}
		cursors = append(cursors, cur)
	}
	client.Read(t.Context(), broker.ReadUncommitted, cursors)
	return cursors
}

func requireRead(t *testing.T, cursors []*Cursor) {
	t.Helper()
	for _, cur := range cursors {
		require.NoError(t, cur.Err, cur)
		require.Equal(t, cur.End, cur.Next, cur)
		require.Positive(t, cur.End)
	}
}

// filled creates a compacted topic with one record in each partition.
func filled(t *testing.T, c *kafkatest.Cluster, partitions int32, size int) string {
	topic := c.Topic(t, kafkatest.TopicConfig{Partitions: partitions, Config: map[string]string{"cleanup.policy": "compact"}})
	for p := range partitions {
		c.Produce(t, topic, p, kafkatest.Batch{Records: []kafkatest.Record{{Key: []byte("k"), Value: []byte(strings.Repeat("v", size))}}})
	}
	return topic
}

// A broker returns a batch above the size limit only for the first partition.
func TestCrowdedOutIsNotACompactedTail(t *testing.T) {
	kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		client, partitions := open(t, c, filled(t, c, 12, 20_000))
		requireRead(t, readAll(t, client, partitions))
	})
}

func TestCompactedTailsShareRequests(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		client, partitions := open(t, c, filled(t, c, 12, 1))
		fetches := 0
		c.Fake().ControlKey(kmsg.Fetch.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			c.Fake().KeepControl()
			fetches++
			asked, resp := req.(*kmsg.FetchRequest).Topics[0], req.ResponseKind().(*kmsg.FetchResponse)
			resp.Topics = []kmsg.FetchResponseTopic{{TopicID: asked.TopicID}}
			for _, p := range asked.Partitions {
				resp.Topics[0].Partitions = append(resp.Topics[0].Partitions, Fetched{Partition: p.Partition, HighWatermark: 1})
			}
			return resp, nil, true
		})
		for _, cur := range readAll(t, client, partitions) {
			require.True(t, cur.EmptyTail, cur.Err)
			require.Zero(t, cur.Next)
		}
		require.Equal(t, 1+broker.TailProbes, fetches)
	})
}

func TestTopicWithoutID(t *testing.T) {
	kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		versions := kversion.Stable()
		versions.SetMaxKeyVersion(kmsg.Metadata.Int16(), 9)
		client, partitions := open(t, c, filled(t, c, 2, 1), kgo.MaxVersions(versions))
		require.Zero(t, partitions[0].TopicID)
		requireRead(t, readAll(t, client, partitions))
	})
}

func TestVersionsWithoutIsolationAreRefused(t *testing.T) {
	for key, version := range map[kmsg.Key]int16{kmsg.ListOffsets: 1, kmsg.Fetch: 3} {
		kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
			topic := filled(t, c, 1, 1)
			c.Fake().ControlKey(kmsg.ApiVersions.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
				c.Fake().KeepControl()
				resp := req.ResponseKind().(*kmsg.ApiVersionsResponse)
				for k, v := range map[kmsg.Key]int16{kmsg.Metadata: 9, kmsg.ListOffsets: 4, kmsg.Fetch: 11} {
					if k == key {
						v = version
					}
					resp.ApiKeys = append(resp.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: k.Int16(), MaxVersion: v})
				}
				return resp, nil, true
			})
			c.Fake().ControlKey(key.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) { return req.ResponseKind(), nil, true })
			client, partitions := open(t, c, topic)
			require.ErrorAs(t, readAll(t, client, partitions)[0].Err, new(*broker.VersionError), key.Name())
		})
	}
}

func TestOnlyFailedPartitionsAreRetried(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{Nodes: 2}, func(t *testing.T, c *kafkatest.Cluster) {
		topic := filled(t, c, 3, 1)
		client, partitions := open(t, c, topic)
		stalls := 0
		client.OnStall = func(*Partition) { stalls++ }
		client.RetryTimeout = 2 * stallWarning
		require.NoError(t, c.Fake().MoveTopicPartition(topic, 0, 1-partitions[0].Leader))
		c.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Topic: topic, Partitions: []int32{2}, Err: kerr.KafkaStorageError, Count: -1})
		began := time.Now()
		cursors := readAll(t, client, partitions)
		requireRead(t, cursors[:2])
		require.ErrorIs(t, cursors[2].Err, kerr.KafkaStorageError)
		require.InDelta(t, client.RetryTimeout, time.Since(began), float64(time.Second))
		require.Equal(t, 1, stalls)
	})
}

func TestRejectedConnectionIsNotRetried(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		client := Client{RetryTimeout: time.Minute, Kgo: c.Client(t, kgo.RequestRetries(0), kgo.Dialer(func(context.Context, string, string) (net.Conn, error) {
			return nil, tls.RecordHeaderError{Msg: "not TLS"}
		}))}
		began := time.Now()
		require.ErrorContains(t, client.Describe(t.Context(), "t")["t"].Err, "not TLS")
		require.Zero(t, time.Since(began))
	})
}

func TestWaitForAQuotaIsNoStall(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		client, partitions := open(t, c, filled(t, c, 3, 1))
		client.RetryTimeout = 0
		c.ThrottleFetches(2, 2*client.fetchTimeout())
		client.SampleOffsets(t.Context(), partitions)
		requireRead(t, readAll(t, client, partitions))
	})
}

// A broker returns a batch above the quota only for the first partition, and then withholds
// the whole response.
func TestBatchAboveTheQuotaFailsOnlyItsPartition(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		topic := filled(t, c, 3, 1)
		c.Produce(t, topic, 0, kafkatest.Batch{Records: []kafkatest.Record{{Key: []byte("k"), Value: make([]byte, 2*baseResponseBytes/10)}}})
		c.DeleteRecords(t, topic, 0, 1)
		client, partitions := open(t, c, topic, kgo.FetchMaxBytes(100_000))
		c.Fake().ControlKey(kmsg.Fetch.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			c.Fake().KeepControl()
			resp := req.ResponseKind().(*kmsg.FetchResponse)
			resp.ThrottleMillis = 30_000
			return resp, nil, req.(*kmsg.FetchRequest).Topics[0].Partitions[0].Partition == 0
		})
		cursors := readAll(t, client, partitions)
		require.ErrorIs(t, cursors[0].Err, broker.ErrQuotaTooLow)
		requireRead(t, cursors[1:])
	})
}

func TestOneBrokerCannotFailMetadata(t *testing.T) {
	for name, closes := range map[string]error{"silent": nil, "closes connections": io.EOF} {
		kafkatest.Virtual(t, kafkatest.Config{Nodes: 2}, func(t *testing.T, c *kafkatest.Cluster) {
			topic := filled(t, c, 1, 1)
			c.Fake().Control(func(kmsg.Request) (kmsg.Response, error, bool) {
				c.Fake().KeepControl()
				return nil, closes, c.Fake().CurrentNode() == 1
			})
			client := Client{Kgo: c.Client(t, kgo.SeedBrokers(c.Addrs()[0]))}
			for range 10 { // kgo takes the brokers in turn
				began := time.Now()
				require.NoError(t, client.Describe(t.Context(), topic)[topic].Err, name)
				require.Less(t, time.Since(began), 4*time.Second, name)
			}
		})
	}
}
