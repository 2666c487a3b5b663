package rcconsumer_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	saslplain "github.com/twmb/franz-go/pkg/sasl/plain"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

func TestFailingListOffsetsDelaysNoOtherPartition(t *testing.T) {
	withEnv(t, 1, 3, func(t *testing.T, env *testEnv) {
		for p := range int32(3) {
			env.produceLabelled(topic, p, 0, 1)
		}
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.ListOffsets}, Topic: topic, Partitions: []int32{1}, Err: kerr.NotLeaderForPartition, Count: -1})
		c, began := env.consumer(kgo.ConsumeTopics(topic)), time.Now()
		read(t, c, 2)
		require.Less(t, time.Since(began), 100*time.Millisecond)
		_, reported := findReason(c.Health(), rcconsumer.CauseLeader)
		require.True(t, reported)
	})
}

// slowConn delays each response by a duration that depends on the request.
type slowConn struct {
	net.Conn
	delay func(request []byte) time.Duration
	due   atomic.Int64 // the delay of the next read
	done  <-chan struct{}
}

func (c *slowConn) Write(b []byte) (int, error) {
	c.due.Add(int64(c.delay(b)))
	return c.Conn.Write(b)
}

func (c *slowConn) Read(b []byte) (int, error) {
	select {
	case <-time.After(time.Duration(c.due.Swap(0))):
	case <-c.done:
	}
	return c.Conn.Read(b)
}

func TestSlowTimestampLookupDoesNotDelayOthers(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.stub(0, singleRecordBatches(0, 9)...)
		env.stub(1, singleRecordBatches(0, 2)...)
		at := batchtest.Timestamp(5)
		delay := func(request []byte) time.Duration {
			if bytes.Contains(request, binary.BigEndian.AppendUint64(nil, uint64(at))) {
				return 16 * time.Second
			}
			return 0
		}
		c := env.consumer(
			kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := env.net.DialContext(ctx, network, addr)
				return &slowConn{Conn: conn, delay: delay, done: env.done}, err
			}),
			kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AfterMilli(at), 1: kgo.NewOffset().AtStart()}}))
		require.Equal(t, offsetRange(0, 2), offsets(poll(c, time.Second)))
		require.Equal(t, offsetRange(5, 9), offsets(poll(c, 17*time.Second)))
	})
}

func TestStaleTopicIDDoesNotMoveThePartition(t *testing.T) {
	for name, opts := range map[string][]kgo.Opt{
		"direct": {kgo.ConsumeTopics(topic)}, "classic": inGroup(manualCommit), "KIP-848": inGroup(manualCommit, kgo.ServerSideBalancer()),
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0, batchtest.Data(0, 4))
				var stale atomic.Int32
				env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
					if stale.Add(-1) >= 0 {
						return env.metadataResponse(req, [16]byte{1}, [2]int32{0, 0})
					}
					return env.metadataResponse(req, env.topicID, [2]int32{0, 0})
				})
				c := env.consumer(opts...)
				read(t, c, 5)
				stale.Store(2) // one response for the consumer and one for kgo
				c.ForceMetadataRefresh()
				requireEmptyPoll(t, c, 10*time.Second)
				env.update(func() { stub.log, stub.lso, stub.hw = append(stub.log, batchtest.Data(5, 6)), 7, 7 })
				require.Equal(t, offsetRange(5, 6), readOffsets(t, c, 2))
				if name != "direct" {
					require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
					require.EqualValues(t, 7, env.committed(0))
				}
			})
		})
	}
}

func TestStaleFirstTopicIDKeepsTheStartOffset(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(10)...)
		env.stubMetadata(func(req *kmsg.MetadataRequest, nth int) *kmsg.MetadataResponse {
			if nth == 0 {
				return env.metadataResponse(req, [16]byte{1}, [2]int32{0, -1})
			}
			return env.metadataResponse(req, env.topicID, [2]int32{0, -1})
		})
		require.Equal(t, offsetRange(5, 9), readOffsets(t, env.consumer(startAt(5)), 5))
	})
}

// One of the two members has no partition of the old topic.
func TestEveryMemberCommitsInARecreatedTopic(t *testing.T) {
	for name, subscription := range map[string][]kgo.Opt{"named": nil, "regex": {kgo.ConsumeRegex()}} {
		t.Run(name, func(t *testing.T) {
			forEachBalancer(t, 1, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
				opts = slices.Concat(opts, subscription, []kgo.Opt{manualCommit})
				members := []*member{env.join(nil, opts...), env.join(nil, opts...)}
				env.produce(topic, 0, "0")
				env.sleep(20 * time.Second)
				require.NoError(t, env.DeleteTopic(topic))
				require.NoError(t, env.CreateTopic(topic, 2, nil))
				env.produce(topic, 0, "1", "2")
				env.produce(topic, 1, "3", "4")
				requireConsumed(t, numbers(0, 4), members...)
				env.sleep(20 * time.Second)
				waitForBalance(t, 2, members[0].Consumer, members[1].Consumer)
				for _, m := range members {
					require.NoError(t, m.CommitUncommittedOffsets(t.Context()))
				}
				require.Equal(t, []int64{2, 2}, []int64{env.committed(0), env.committed(1)})
			})
		})
	}
}

func TestWrongPasswordReachesPolls(t *testing.T) {
	for name, opts := range map[string][]kgo.Opt{
		"direct": {kgo.ConsumeTopics(topic)}, "regex": {kgo.ConsumeTopics(topic), kgo.ConsumeRegex()},
		"group": inGroup(), "regex group": inGroup(kgo.ConsumeRegex()),
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.SASLAuthenticate}, Err: kerr.SaslAuthenticationFailed, TopLevel: true, Count: -1})
				c := env.consumer(append(opts, kgo.SASL(saslplain.Auth{User: "user", Pass: "wrong"}.AsMechanism()))...)
				for range 3 {
					require.ErrorIs(t, poll(c, 10*time.Second).Err(), kerr.SaslAuthenticationFailed)
					requireEmptyPoll(t, c, time.Second)
				}
			}, kfake.EnableSASL(), kfake.Superuser("PLAIN", "user", "right"))
		})
	}
}

func TestPartitionMissingFromFetchResponsesIsReported(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.stub(0) // the response omits partitions without a stub
		env.healthConsumer(firstPartitions(2)).waitForCause(t, rcconsumer.CauseFetch, "t/1")
	})
}

// BenchmarkPollOneRecord shows whether the cost of a poll depends on the number
// of partitions with buffered records.
func BenchmarkPollOneRecord(b *testing.B) {
	const records = 200_000
	for _, partitions := range []int32{10, 2000} {
		cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(partitions, topic))
		require.NoError(b, err)
		b.Cleanup(cluster.Close)
		seeds := kgo.SeedBrokers(cluster.ListenAddrs()...)
		producer, err := kgo.NewClient(seeds, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		require.NoError(b, err)
		for i := range int32(records) {
			producer.Produce(b.Context(), &kgo.Record{Topic: topic, Partition: i / (records / partitions)}, nil)
		}
		require.NoError(b, producer.Flush(b.Context()))
		producer.Close()
		for name, open := range map[string]func(...kgo.Opt) (directClient, error){
			"kgo":  func(opts ...kgo.Opt) (directClient, error) { return kgo.NewClient(opts...) },
			"ours": func(opts ...kgo.Opt) (directClient, error) { return rcconsumer.New(opts...) },
		} {
			b.Run(fmt.Sprintf("partitions=%d/client=%s", partitions, name), func(b *testing.B) {
				for b.Loop() {
					c, err := open(seeds, kgo.ConsumeTopics(topic))
					require.NoError(b, err)
					for n := 0; n < records; {
						n += c.PollRecords(b.Context(), 1).NumRecords()
					}
					c.Close()
				}
				b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/records, "ns/poll")
			})
		}
	}
}

func TestRegexGroupFindsATopicThatWasBrieflyMissing(t *testing.T) {
	forEachBalancer(t, 1, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
		m := env.join(nil, slices.Concat(opts, []kgo.Opt{kgo.ConsumeRegex(), manualCommit})...)
		env.produce(topic, 0, "0")
		env.sleep(20 * time.Second)
		require.NoError(t, env.DeleteTopic(topic))
		env.sleep(10 * time.Second)
		require.NoError(t, env.CreateTopic(topic, 1, nil))
		env.produce(topic, 0, "1")
		requireConsumed(t, numbers(0, 1), m)
	})
}

// To a group leader without an assignment, a topic recreated with more
// partitions looks like added partitions.
func TestIdleGroupLeaderSeesNewPartitionsOnRebalance(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		var members []*member
		for _, id := range []string{"z", "a"} { // z leads, a gets the only partition
			members = append(members, env.join(nil, kgo.ClientID(id), kgo.Balancers(kgo.RangeBalancer()), manualCommit))
			env.sleep(20 * time.Second)
		}
		require.Empty(t, assignment(members[0].Consumer))
		env.addPartitions(topic, 4)
		members[1].ForceRebalance()
		waitForBalance(t, 4, members[0].Consumer, members[1].Consumer)
	})
}

func TestIdleBrokerKeepsNoLargeReservation(t *testing.T) {
	withEnv(t, 2, 2, func(t *testing.T, env *testEnv) {
		env.stub(0, batchesOf(10, 1, 90_000, batchtest.None)...)
		env.stub(1, batchesOf(1, 1, 90_000, batchtest.None)...)
		c, began := env.consumer(kgo.ConsumeTopics(topic), rcconsumer.BufferBytes(50_000)), time.Now()
		for o := new(orderCheck); o.total < 11; env.sleep(time.Millisecond) {
			o.poll(t, c, 1)
		}
		require.Less(t, time.Since(began), 100*time.Millisecond)
	})
}
