package offsettest

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// outage is a cluster in which broker i leads partition i, and partition 2 becomes unreadable.
type outage struct {
	*rctest.Env
	link    *testnet.Link
	leaders atomic.Pointer[[][2]int32]
	edit    atomic.Pointer[func(*kmsg.MetadataResponse)]
}

const unreadable = 2 // the partition, and its first leader

var outageFaults = map[string]func(*outage){
	"broker down": (*outage).stopBroker,
	"broker not listed": func(o *outage) {
		o.stopBroker()
		o.editMetadata(omitBroker)
	},
	"no leader": func(o *outage) {
		o.stopBroker()
		o.editMetadata(func(resp *kmsg.MetadataResponse) {
			omitBroker(resp)
			if p := &resp.Topics[0].Partitions[unreadable]; p.Leader == unreadable {
				p.Leader = -1
				p.ErrorCode = kerr.LeaderNotAvailable.Code
			}
		})
	},
	"partition not listed": func(o *outage) {
		o.fail(kerr.UnknownTopicOrPartition, kmsg.Fetch, kmsg.ListOffsets)
		o.editMetadata(func(resp *kmsg.MetadataResponse) {
			if t := &resp.Topics[0]; t.Partitions[unreadable].Leader == unreadable {
				t.Partitions = t.Partitions[:unreadable]
			}
		})
	},
	"storage error":          func(o *outage) { o.fail(kerr.KafkaStorageError, kmsg.Fetch, kmsg.ListOffsets) },
	"storage error in Fetch": func(o *outage) { o.fail(kerr.KafkaStorageError, kmsg.Fetch) },
	"not leader":             func(o *outage) { o.fail(kerr.NotLeaderForPartition, kmsg.Fetch, kmsg.ListOffsets) },
}

func newOutage(env *rctest.Env) *outage {
	o := &outage{Env: env, link: env.NewLink()}
	for p := range int32(3) {
		o.elect(p, p)
		env.Produce(rctest.Topic, p, "a")
	}
	env.StubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
		resp := env.MetadataResponse(req, env.TopicID, *o.leaders.Load()...)
		if edit := o.edit.Load(); edit != nil {
			(*edit)(resp)
		}
		return resp
	})
	return o
}

func (o *outage) elect(partition, leader int32) {
	require.NoError(o.T, o.MoveTopicPartition(rctest.Topic, partition, leader))
	leaders := make([][2]int32, 3)
	for _, p := range o.PartitionInfos(rctest.Topic) {
		leaders[p.Partition] = [2]int32{p.Leader, p.Epoch}
	}
	o.leaders.Store(&leaders)
}

func (o *outage) options(opts ...kgo.Opt) []kgo.Opt {
	return append(opts, kgo.ConsumeTopics(rctest.Topic), o.link.Option(), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
}

// requestsDuring polls for d, and returns the number of Metadata requests.
func (o *outage) requestsDuring(c rctest.Poller, d time.Duration) int {
	before := o.link.Traffic().Requests[kmsg.Metadata]
	ctx, cancel := context.WithTimeout(o.T.Context(), d)
	defer cancel()
	for ctx.Err() == nil {
		c.PollFetches(ctx)
	}
	return o.link.Traffic().Requests[kmsg.Metadata] - before
}

// timeToRead returns how long c takes to return a record.
func (o *outage) timeToRead(c rctest.Poller) time.Duration {
	began := time.Now()
	rctest.CollectRecords(o.T, c, 1)
	return time.Since(began)
}

func (o *outage) stopBroker() { o.link.Disconnect(o.ListenAddrs()[unreadable]) }

func (o *outage) editMetadata(edit func(*kmsg.MetadataResponse)) { o.edit.Store(&edit) }

func (o *outage) fail(err *kerr.Error, keys ...kmsg.Key) {
	o.Fault(kfake.Fault{Keys: keys, Nodes: []int32{unreadable}, Topic: rctest.Topic, Partitions: []int32{unreadable}, Err: err, Count: -1})
}

func omitBroker(resp *kmsg.MetadataResponse) {
	resp.Brokers = slices.DeleteFunc(resp.Brokers, func(b kmsg.MetadataResponseBroker) bool { return b.NodeID == unreadable })
}

func TestUnreadablePartitionCausesFewMetadataRequests(t *testing.T) {
	kafkatest.Slow(t)
	// kgo's count depends on its jitter, so one below usual does not count.
	test := func(t *testing.T, usual int, fault func(*outage), opts func(*outage) []kgo.Opt) {
		t.Parallel()
		var control int
		rctest.WithSerialEnv(t, 3, 3, func(t *testing.T, env *rctest.Env) {
			o := newOutage(env)
			cl := env.KgoClient(opts(o)...)
			rctest.CollectRecords(t, cl, 3)
			fault(o)
			control = o.requestsDuring(cl, time.Minute)
		})
		rctest.WithSerialEnv(t, 3, 3, func(t *testing.T, env *rctest.Env) {
			o := newOutage(env)
			c := env.Consumer(opts(o)...)
			rctest.CollectRecords(t, c, 3)
			fault(o)
			requests := o.requestsDuring(c, 2*time.Second)
			early := strings.Join(c.Health().Reasons, "\n")
			requests += o.requestsDuring(c, 58*time.Second)
			t.Logf("%d requests, kgo %d", requests, control)
			require.LessOrEqual(t, requests, min(2*max(control, usual), 34), "kgo sends hundreds in some cases")
			require.Contains(t, early, "t/2")
			require.NotContains(t, early, "t/1")
			if len(c.Positions()) > 0 { // a member may lose its partitions
				require.Contains(t, strings.Join(c.Health().Reasons, "\n"), "t/2")
			}
		})
	}
	for name, fault := range outageFaults {
		t.Run(name, func(t *testing.T) { test(t, 14, fault, func(o *outage) []kgo.Opt { return o.options() }) })
	}
	t.Run("coordinator down", func(t *testing.T) {
		test(t, 17, (*outage).stopBroker, func(o *outage) []kgo.Opt {
			group := rctest.NameCoordinatedBy(o.T, unreadable, kadm.NewClient(o.KgoClient()).FindGroupCoordinators)
			return o.options(kgo.ConsumerGroup(group), kgo.DisableAutoCommit(), kgo.AutoCommitInterval(time.Hour))
		})
	})
}

// Before Fetch v12, only Metadata names the new leader.
func TestMetadataBackoffDoesNotDelayANewLeader(t *testing.T) {
	byMetadata := kgo.MaxVersions(kversion.V2_6_0())
	for name, fault := range outageFaults {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 3, 3, func(t *testing.T, env *rctest.Env) {
				o := newOutage(env)
				producer := env.KgoClient(kgo.RecordPartitioner(kgo.ManualPartitioner()))
				produce := func(partition int32) {
					producer.PurgeTopicsFromProducing(rctest.Topic)
					require.NoError(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: rctest.Topic, Partition: partition}).FirstErr())
				}
				c := env.Consumer(o.options(byMetadata)...)
				rctest.CollectRecords(t, c, 3)
				fault(o)
				o.requestsDuring(c, 32*time.Second)

				o.elect(0, 1)
				produce(0)
				require.Less(t, o.timeToRead(c), time.Second, "another partition")
				o.elect(unreadable, 1)
				produce(unreadable)
				require.Less(t, o.timeToRead(c), 6*time.Second, "the end of the outage")
			})
		})
	}
}

// Kafka replaces a crashed leader after broker.session.timeout.ms.
func TestElectionAfterACrashIsNoticedWithinASecond(t *testing.T) {
	for _, after := range []time.Duration{3 * time.Second, 7 * time.Second, 10 * time.Second} {
		t.Run(after.String(), func(t *testing.T) {
			rctest.WithEnv(t, 3, 3, func(t *testing.T, env *rctest.Env) {
				o := newOutage(env)
				c := env.Consumer(o.options()...)
				rctest.CollectRecords(t, c, 3)
				o.stopBroker()
				env.Produce(rctest.Topic, unreadable, "b")
				env.Sleep(after)
				o.elect(unreadable, 1)
				require.Less(t, o.timeToRead(c), 1500*time.Millisecond)
			})
		})
	}
}
