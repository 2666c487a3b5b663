package rcconsumer_test

import (
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// topic is the default test topic.
const topic = "t"

// testEnv is a kfake cluster, usually in a synctest bubble, that records the
// consumer's requests. Once a partition of [topic] is stubbed, the stubs serve
// Fetch and ListOffsets. OffsetForLeaderEpoch is always stubbed, because kfake
// knows only epochs that have data. kfake handles all other requests.
type testEnv struct {
	*kfake.Cluster
	t         *testing.T
	net       kfake.VirtualNetwork
	createdAt time.Time
	topicID   [16]byte
	done      chan struct{} // closed when the test ends
	speedup   time.Duration // divisor for waits on the real clock

	mu                 sync.Mutex
	stubs              map[int32]*stubPartition
	editFetch          func(*kmsg.FetchRequest, *kmsg.FetchResponse) // modifies a stubbed response before it is sent
	editListOffsets    func(*kmsg.ListOffsetsRequest, *kmsg.ListOffsetsResponse)
	disconnectFetch    map[int32]bool  // brokers that close the connection on a stubbed Fetch
	hangFetch          map[int32]bool  // brokers that do not respond to a stubbed Fetch
	throttle           map[int32]int32 // milliseconds, by broker
	changed            chan struct{}
	fetches            []*recordedFetch
	listOffsets        []kmsg.ListOffsetsRequest
	epochs             epochStub
	listOffsetsNodes   []int32        // receiving broker of each request in listOffsets
	hangListOffsets    map[int32]bool // brokers that do not respond to ListOffsets
	fetchDelay         time.Duration  // extra latency of a stubbed Fetch
	metadataRequests   int
	disconnectMetadata bool // close the connection on a Metadata request
	inFlight           int  // stubbed fetches in flight
	maxInFlight        int
}

// withEnv is like withSerialEnv, but marks the test as parallel.
func withEnv(t *testing.T, brokers int, partitions int32, test func(*testing.T, *testEnv), opts ...kfake.Opt) {
	t.Helper()
	t.Parallel()
	withSerialEnv(t, brokers, partitions, test, opts...)
}

// withSerialEnv runs test in a synctest bubble with a new cluster. It creates
// [topic] unless partitions is 0.
func withSerialEnv(t *testing.T, brokers int, partitions int32, test func(*testing.T, *testEnv), opts ...kfake.Opt) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		test(t, newTestEnv(t, brokers, partitions, synctest.Wait, opts...))
	})
}

// newTestEnv starts a cluster. During cleanup, it calls settle to wait for
// blocked request handlers.
func newTestEnv(t *testing.T, brokers int, partitions int32, settle func(), opts ...kfake.Opt) *testEnv {
	t.Helper()
	env := &testEnv{
		t: t, createdAt: time.Now(),
		stubs: make(map[int32]*stubPartition), disconnectFetch: make(map[int32]bool), hangFetch: make(map[int32]bool), throttle: make(map[int32]int32),
		changed: make(chan struct{}), done: make(chan struct{}),
	}
	ports := make([]int, brokers)
	for i := range ports {
		ports[i] = 9092 + i
	}
	all := []kfake.Opt{
		kfake.NumBrokers(brokers), kfake.Ports(ports...), kfake.ListenFn(env.net.Listen),
		kfake.SleepOutOfOrder(), // otherwise kfake has a data race between two sleeps on one connection
	}
	if partitions > 0 {
		all = append(all, kfake.SeedTopics(partitions, topic))
	}
	cluster, err := kfake.NewCluster(append(all, opts...)...)
	require.NoError(t, err)
	t.Cleanup(func() {
		close(env.done) // sleeping handlers must return before kfake closes
		settle()
		cluster.Close()
	})
	env.Cluster = cluster
	for p := range partitions { // kfake picks leaders at random
		require.NoError(t, cluster.MoveTopicPartition(topic, p, p%int32(brokers)))
	}
	if info := cluster.TopicInfo(topic); info != nil {
		env.topicID = info.TopicID
	}
	cluster.ControlKey(int16(kmsg.Fetch), env.onFetch)
	cluster.ControlKey(int16(kmsg.ListOffsets), env.onListOffsets)
	cluster.ControlKey(int16(kmsg.Metadata), env.onMetadata)
	cluster.ControlKey(int16(kmsg.OffsetForLeaderEpoch), env.onOffsetForLeaderEpoch)
	return env
}

func (env *testEnv) opts() []kgo.Opt {
	return []kgo.Opt{
		kgo.SeedBrokers(env.ListenAddrs()...), kgo.Dialer(env.net.DialContext), kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.DisableClientMetrics(), // the KIP-714 compressors take longer to create than most tests take to run
	}
}

// consumer returns a Consumer that is closed when the test ends.
func (env *testEnv) consumer(opts ...kgo.Opt) *rcconsumer.Consumer {
	env.t.Helper()
	c, err := rcconsumer.New(append(env.opts(), opts...)...)
	require.NoError(env.t, err)
	env.t.Cleanup(c.Close)
	return c
}

// kgoClient returns a kgo.Client that is closed when the test ends.
func (env *testEnv) kgoClient(opts ...kgo.Opt) *kgo.Client {
	env.t.Helper()
	cl, err := kgo.NewClient(append(env.opts(), opts...)...)
	require.NoError(env.t, err)
	env.t.Cleanup(cl.Close)
	return cl
}

// newLink returns a link to the cluster.
func (env *testEnv) newLink() *rctest.Link { return rctest.NewLink(env.dial) }

// dial connects to a broker of the cluster.
func (env *testEnv) dial(ctx context.Context, network, address string) (net.Conn, error) {
	return env.net.DialContext(ctx, network, address)
}

// ended returns a channel that is closed when the test ends. A request handler that
// blocks must return then.
func (env *testEnv) ended() <-chan struct{} { return env.done }

// elapsed returns the time since the cluster started.
func (env *testEnv) elapsed() time.Duration { return time.Since(env.createdAt) }

// sleep waits for d on the fake clock, or d/speedup on the real clock.
func (env *testEnv) sleep(d time.Duration) { time.Sleep(env.scaled(d)) }

// scaled returns how long [Env.Sleep] waits for d.
func (env *testEnv) scaled(d time.Duration) time.Duration { return d / max(1, env.speedup) }

// update runs fn under the lock and wakes waiting fetches. Use it to modify
// stubs.
func (env *testEnv) update(fn func()) {
	env.updateOffsets(func() {
		fn()
		for _, stub := range env.stubs {
			stub.encoded = nil
		}
	})
}

// updateOffsets is like [Env.Update] for an fn that changes no log. It keeps the
// encoded logs, which a test of the heap has measured.
func (env *testEnv) updateOffsets(fn func()) {
	env.mu.Lock()
	defer env.mu.Unlock()
	fn()
	close(env.changed)
	env.changed = make(chan struct{})
}

// locked runs fn under the lock, and releases the lock even if fn fails the test.
func (env *testEnv) locked(fn func()) {
	env.mu.Lock()
	defer env.mu.Unlock()
	fn()
}

// Lock takes the lock that guards the Env's fields and its stubs, and so holds up the
// requests that the Env records. Virtual time stands still while one waits.
func (env *testEnv) Lock() { env.mu.Lock() }

// Unlock releases the lock.
func (env *testEnv) Unlock() { env.mu.Unlock() }
