package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"example.com/readcommitted/cmd/rcc/internal/clientconf"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// shop is a cluster of two brokers. orders/0 has a committed record at offset 0, an aborted
// one at 2, and the open transaction "app" at 4. orders/1 and payments/0 have one committed
// record. Group billing is at offset 0.
type shop struct {
	*kafkatest.Cluster
	connection []string // the flags of a user who may do all that is not denied
}

func newShop(t *testing.T, denied ...kfake.ACL) *shop {
	acls := append([]kfake.ACL{
		allow(kmsg.ACLResourceTypeTopic, "*", kmsg.ACLOperationAll),
		allow(kmsg.ACLResourceTypeGroup, "*", kmsg.ACLOperationAll),
		allow(kmsg.ACLResourceTypeTransactionalId, "*", kmsg.ACLOperationAll),
		allow(kmsg.ACLResourceTypeCluster, "kafka-cluster", kmsg.ACLOperationAll),
	}, denied...)
	fake, err := kfake.NewCluster(kfake.NumBrokers(2), kfake.SeedTopics(2, "orders"), kfake.SeedTopics(1, "payments"),
		kfake.EnableSASL(), kfake.EnableACLs(), kfake.Superuser("PLAIN", "root", "root"), kfake.User("PLAIN", "alice", secret, acls...))
	require.NoError(t, err)
	t.Cleanup(fake.Close)
	c := kafkatest.Attach(t, fake, kgo.SASL(plain.Auth{User: "root", Pass: "root"}.AsMechanism()))

	other := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: "other"})
	other.Produce(t, "orders", 1, kafkatest.Values("committed"))
	other.Produce(t, "payments", 0, kafkatest.Values("committed"))
	other.Commit(t)
	app := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: "app"})
	app.Produce(t, "orders", 0, kafkatest.Values("committed"))
	app.Commit(t)
	app.Produce(t, "orders", 0, kafkatest.Values("aborted"))
	app.Abort(t)
	app.Produce(t, "orders", 0, kafkatest.Values("open"))
	lagCommit(t, c, "billing", "orders", 0, 0)
	lagCommit(t, c, "billing", "payments", 0)

	login := properties("security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN", "sasl.username=alice", "sasl.password="+secret)
	return &shop{c, append(login, "-b", c.Addrs()[0])}
}

// brokerFault is a condition of a [shop].
type brokerFault struct {
	name   string
	acls   []kfake.ACL
	inject func(*testing.T, *shop) // may be nil

	broken    part   // the partition that cannot be read, if any
	err       string // its error
	onlyReads bool   // its offsets can still be listed
	throttles bool
	before30  bool // the brokers predate Kafka 3.0
}

func (f brokerFault) start(t *testing.T, s *shop) {
	if f.inject != nil {
		f.inject(t, s)
	}
}

func deny(topic string, operation kmsg.ACLOperation) []kfake.ACL {
	acl := allow(kmsg.ACLResourceTypeTopic, topic, operation)
	acl.Allow = false
	return []kfake.ACL{acl}
}

var brokerFaults = []brokerFault{
	{name: "throttling", inject: throttle, throttles: true},
	{name: "slow broker", inject: delayMetadata},
	{name: "moving leaders", inject: moveLeaders},
	{name: "forbidden topic", acls: deny("payments", kmsg.ACLOperationAll), broken: payments, err: "TOPIC_AUTHORIZATION_FAILED"},
	{name: "unreadable topic", acls: deny("payments", kmsg.ACLOperationRead), broken: payments, err: "TOPIC_AUTHORIZATION_FAILED", onlyReads: true},
	{name: "failing partition", inject: failOrders1, broken: orders1, err: "UNKNOWN_SERVER_ERROR"},
	{name: "one unexplained Fetch error", inject: failOneFetch},
	{name: "no ApiVersions v5", inject: disconnectAbove(4)},
	{name: "Kafka 0.11", inject: advertise(kversion.V0_11_0), before30: true},
	{name: "Kafka 3.0", inject: advertise(kversion.V3_0_0)},
}

// throttle withholds every other Fetch response. For the commands that send no Fetch, the
// first Metadata response has a throttle time too.
func throttle(t *testing.T, s *shop) {
	brokers, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}}).RequestWith(t.Context(), s.Client(t))
	require.NoError(t, err)
	s.Fake().ControlKey(kmsg.Metadata.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		topics := req.(*kmsg.MetadataRequest).Topics
		brokers.Version = req.GetVersion()
		brokers.ThrottleMillis = 10
		return brokers, nil, topics != nil && len(topics) == 0
	})
	s.ThrottleFetches(1, 10*time.Millisecond)
}

// delayMetadata makes the first Metadata response take longer than the default timeout of
// the first request, and raises the timeout.
func delayMetadata(_ *testing.T, s *shop) {
	fake := s.Fake()
	fake.ControlKey(kmsg.Metadata.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		fake.DropControl()
		fake.SleepControl(func() { time.Sleep(clientconf.DefaultDialTimeout + 200*time.Millisecond) })
		return nil, nil, false
	})
	s.connection = append(s.connection, "-X", "request.timeout.ms=60000")
}

// moveLeaders moves all partitions to the other broker just before the first request of each
// kind that needs a leader.
func moveLeaders(t *testing.T, s *shop) {
	fake := s.Fake()
	for _, key := range []kmsg.Key{kmsg.ListOffsets, kmsg.Fetch, kmsg.DescribeProducers} {
		fake.ControlKey(key.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			fake.DropControl()
			for topic, partitions := range map[string]int32{"orders": 2, "payments": 1} {
				for p := range partitions {
					assert.NoError(t, fake.MoveTopicPartition(topic, p, 1-fake.LeaderFor(topic, p)))
				}
			}
			return nil, nil, false
		})
	}
}

func failOneFetch(_ *testing.T, s *shop) {
	s.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Err: kerr.UnknownServerError})
}

func failOrders1(_ *testing.T, s *shop) {
	s.Fake().Fault(kfake.Fault{
		Keys:  []kmsg.Key{kmsg.ListOffsets, kmsg.Fetch, kmsg.DescribeProducers},
		Topic: "orders", Partitions: []int32{1}, Err: kerr.UnknownServerError, Count: -1,
	})
}

// advertise limits rcc to the requests of a Kafka release, except for the login: kfake lacks
// the SASL handshake of Kafka 0.11.
func advertise(release func() *kversion.Versions) func(*testing.T, *shop) {
	return func(_ *testing.T, s *shop) {
		versions := release()
		versions.SetMaxKeyVersion(kmsg.SASLHandshake.Int16(), 1)
		versions.SetMaxKeyVersion(kmsg.SASLAuthenticate.Int16(), 0)
		s.Advertise(versions)
	}
}
