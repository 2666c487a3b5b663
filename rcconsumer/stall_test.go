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
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		for p := range int32(3) {
			w.fill(topic, p, 0, 1)
		}
		w.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.ListOffsets}, Topic: topic, Partitions: []int32{1}, Err: kerr.NotLeaderForPartition, Count: -1})
		c, began := w.consumer(kgo.ConsumeTopics(topic)), time.Now()
		read(t, c, 2)
		require.Less(t, time.Since(began), 100*time.Millisecond)
		_, reported := reason(c.Health(), rcconsumer.CauseLeader)
		require.True(t, reported)
	})
}

// slowConn delays each response by a duration that depends on the request.
type slowConn struct {
	net.Conn
	delay func(request []byte) time.Duration
	due   atomic.Int64 // the delay of the next read
	over  <-chan struct{}
}

func (c *slowConn) Write(b []byte) (int, error) {
	c.due.Add(int64(c.delay(b)))
	return c.Conn.Write(b)
}

func (c *slowConn) Read(b []byte) (int, error) {
	select {
	case <-time.After(time.Duration(c.due.Swap(0))):
	case <-c.over:
	}
	return c.Conn.Read(b)
}

func TestSlowTimestampLookupDoesNotDelayOthers(t *testing.T) {
	inWorld(t, 1, 2, func(t *testing.T, w *world) {
		w.forge(0, singles(0, 9)...)
		w.forge(1, singles(0, 2)...)
		at := batchtest.Timestamp(5)
		delay := func(request []byte) time.Duration {
			if bytes.Contains(request, binary.BigEndian.AppendUint64(nil, uint64(at))) {
				return 16 * time.Second
			}
			return 0
		}
		c := w.consumer(
			kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := w.net.DialContext(ctx, network, addr)
				return &slowConn{Conn: conn, delay: delay, over: w.over}, err
			}),
			kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AfterMilli(at), 1: kgo.NewOffset().AtStart()}}))
		require.Equal(t, span(0, 2), offsets(poll(c, time.Second)))
		require.Equal(t, span(5, 9), offsets(poll(c, 17*time.Second)))
	})
}

func TestStaleTopicIDDoesNotMoveThePartition(t *testing.T) {
	for name, opts := range map[string][]kgo.Opt{
		"direct": {kgo.ConsumeTopics(topic)}, "classic": inGroup(manually), "KIP-848": inGroup(manually, kgo.ServerSideBalancer()),
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 1, 1, func(t *testing.T, w *world) {
				f := w.forge(0, batchtest.Data(0, 4))
				var stale atomic.Int32
				w.answerMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
					if stale.Add(-1) >= 0 {
						return w.metadataOf(req, [16]byte{1}, [2]int32{0, 0})
					}
					return w.metadataOf(req, w.id, [2]int32{0, 0})
				})
				c := w.consumer(opts...)
				read(t, c, 5)
				stale.Store(2) // one response for the consumer and one for kgo
				c.ForceMetadataRefresh()
				silent(t, c, 10*time.Second)
				w.change(func() { f.log, f.lso, f.hw = append(f.log, batchtest.Data(5, 6)), 7, 7 })
				require.Equal(t, span(5, 6), readOffsets(t, c, 2))
				if name != "direct" {
					require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
					require.EqualValues(t, 7, w.committed(0))
				}
			})
		})
	}
}

func TestStaleFirstTopicIDKeepsTheStartOffset(t *testing.T) {
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		w.produce(topic, 0, values(10)...)
		w.answerMetadata(func(req *kmsg.MetadataRequest, nth int) *kmsg.MetadataResponse {
			if nth == 0 {
				return w.metadataOf(req, [16]byte{1}, [2]int32{0, -1})
			}
			return w.metadataOf(req, w.id, [2]int32{0, -1})
		})
		require.Equal(t, span(5, 9), readOffsets(t, w.consumer(startAt(5)), 5))
	})
}

// One of the two members has no partition of the old topic.
func TestEveryMemberCommitsInARecreatedTopic(t *testing.T) {
	for name, subscription := range map[string][]kgo.Opt{"named": nil, "regex": {kgo.ConsumeRegex()}} {
		t.Run(name, func(t *testing.T) {
			inGroups(t, 1, func(t *testing.T, w *world, opts []kgo.Opt) {
				opts = slices.Concat(opts, subscription, []kgo.Opt{manually})
				members := []*member{w.joins(nil, opts...), w.joins(nil, opts...)}
				w.produce(topic, 0, "0")
				w.pause(20 * time.Second)
				require.NoError(t, w.DeleteTopic(topic))
				require.NoError(t, w.CreateTopic(topic, 2, nil))
				w.produce(topic, 0, "1", "2")
				w.produce(topic, 1, "3", "4")
				got(t, numbers(0, 4), members...)
				w.pause(20 * time.Second)
				shared(t, 2, members[0].Consumer, members[1].Consumer)
				for _, m := range members {
					require.NoError(t, m.CommitUncommittedOffsets(t.Context()))
				}
				require.Equal(t, []int64{2, 2}, []int64{w.committed(0), w.committed(1)})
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
			inWorld(t, 1, 1, func(t *testing.T, w *world) {
				w.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.SASLAuthenticate}, Err: kerr.SaslAuthenticationFailed, TopLevel: true, Count: -1})
				c := w.consumer(append(opts, kgo.SASL(saslplain.Auth{User: "user", Pass: "wrong"}.AsMechanism()))...)
				for range 3 {
					require.ErrorIs(t, poll(c, 10*time.Second).Err(), kerr.SaslAuthenticationFailed)
					silent(t, c, time.Second)
				}
			}, kfake.EnableSASL(), kfake.Superuser("PLAIN", "user", "right"))
		})
	}
}

func TestPartitionMissingFromFetchResponsesIsReported(t *testing.T) {
	inWorld(t, 1, 2, func(t *testing.T, w *world) {
		w.forge(0) // the response omits partitions without a stub
		w.patient(startsAt(2)).ails(t, rcconsumer.CauseFetch, "t/1")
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
		for name, open := range map[string]func(...kgo.Opt) (mover, error){
			"kgo":  func(opts ...kgo.Opt) (mover, error) { return kgo.NewClient(opts...) },
			"ours": func(opts ...kgo.Opt) (mover, error) { return rcconsumer.New(opts...) },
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
	inGroups(t, 1, func(t *testing.T, w *world, opts []kgo.Opt) {
		m := w.joins(nil, slices.Concat(opts, []kgo.Opt{kgo.ConsumeRegex(), manually})...)
		w.produce(topic, 0, "0")
		w.pause(20 * time.Second)
		require.NoError(t, w.DeleteTopic(topic))
		w.pause(10 * time.Second)
		require.NoError(t, w.CreateTopic(topic, 1, nil))
		w.produce(topic, 0, "1")
		got(t, numbers(0, 1), m)
	})
}

// To a group leader without an assignment, a topic recreated with more
// partitions looks like added partitions.
func TestIdleGroupLeaderSeesNewPartitionsOnRebalance(t *testing.T) {
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		var members []*member
		for _, id := range []string{"z", "a"} { // z leads, a gets the only partition
			members = append(members, w.joins(nil, kgo.ClientID(id), kgo.Balancers(kgo.RangeBalancer()), manually))
			w.pause(20 * time.Second)
		}
		require.Empty(t, reads(members[0].Consumer))
		w.addPartitions(topic, 4)
		members[1].ForceRebalance()
		shared(t, 4, members[0].Consumer, members[1].Consumer)
	})
}

func TestIdleBrokerKeepsNoLargeReservation(t *testing.T) {
	inWorld(t, 2, 2, func(t *testing.T, w *world) {
		w.forge(0, batchesOf(10, 1, 90_000, batchtest.None)...)
		w.forge(1, batchesOf(1, 1, 90_000, batchtest.None)...)
		c, began := w.consumer(kgo.ConsumeTopics(topic), rcconsumer.BufferBytes(50_000)), time.Now()
		for o := new(orderCheck); o.total < 11; w.pause(time.Millisecond) {
			o.poll(t, c, 1)
		}
		require.Less(t, time.Since(began), 100*time.Millisecond)
	})
}
