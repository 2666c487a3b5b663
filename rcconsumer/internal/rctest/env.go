package rctest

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

	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/internal/txns"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/neighbour"
	"example.com/readcommitted/rcconsumer/internal/testhook"
)

// Topic is the default test topic.
const Topic = "t"

// Env is a kfake cluster, usually in a synctest bubble, that records the
// consumer's requests. Once a partition of [Topic] is stubbed, the stubs serve
// Fetch and ListOffsets. OffsetForLeaderEpoch is always stubbed, because kfake
// knows only epochs that have data. kfake handles all other requests.
type Env struct {
	*kfake.Cluster
	T       *testing.T
	TopicID [16]byte      // of [Topic] when the cluster started
	Speedup time.Duration // divides the waits of [Env.Sleep] in a test on the real clock

	// Stubs and faults. Change them inside [Env.Update]. Maps of faults are by broker.
	Stubs              map[int32]*StubPartition // by partition of [Topic]
	Epochs             EpochStub
	EditFetch          func(*kmsg.FetchRequest, *kmsg.FetchResponse) // modifies a stubbed response before it is sent
	EditListOffsets    func(*kmsg.ListOffsetsRequest, *kmsg.ListOffsetsResponse)
	FetchDelay         time.Duration   // extra latency of a stubbed Fetch
	ThrottleMillis     map[int32]int32 // the throttle time of a stubbed Fetch
	DisconnectFetch    map[int32]bool  // close the connection on a stubbed Fetch
	HangFetch          map[int32]bool  // do not respond to a stubbed Fetch
	HangListOffsets    map[int32]bool  // do not respond to ListOffsets
	DisconnectMetadata bool            // close the connection on a Metadata request

	// What the brokers have received. Read it inside [Env.Locked].
	Fetches          []*RecordedFetch
	ListOffsets      []kmsg.ListOffsetsRequest
	ListOffsetsNodes []int32 // the broker that received each request in ListOffsets
	MetadataRequests int
	MaxInFlight      int // the most stubbed fetches in flight at once

	net       kfake.VirtualNetwork
	process   neighbour.Process // parallel tests have the same addresses, but other clocks
	waitPool  kgo.Opt           // likewise
	historyID [16]byte          // of __transaction_state, if the test has seeded it
	createdAt time.Time
	done      chan struct{} // closed when the test ends

	mu       sync.Mutex    // guards the stubs, faults and requests above, and the fields below
	changed  chan struct{} // closed and replaced by each update
	inFlight int           // stubbed fetches without a response
}

// WithEnv runs test in parallel with other tests, on virtual time, with a new cluster.
// It creates [Topic] unless partitions is 0.
func WithEnv(t *testing.T, brokers int, partitions int32, test func(*testing.T, *Env), opts ...kfake.Opt) {
	t.Helper()
	t.Parallel()
	WithSerialEnv(t, brokers, partitions, test, opts...)
}

// WithSerialEnv is like [WithEnv], but does not mark the test as parallel.
func WithSerialEnv(t *testing.T, brokers int, partitions int32, test func(*testing.T, *Env), opts ...kfake.Opt) {
	t.Helper()
	bubble.Test(t, func(t *testing.T) {
		test(t, NewEnv(t, brokers, partitions, synctest.Wait, opts...))
	})
}

// NewEnv starts a cluster. During cleanup, it calls settle to wait for
// blocked request handlers.
func NewEnv(t *testing.T, brokers int, partitions int32, settle func(), opts ...kfake.Opt) *Env {
	t.Helper()
	env := &Env{
		T: t, createdAt: time.Now(), waitPool: testhook.SeparateWaitPool(),
		Stubs: make(map[int32]*StubPartition), DisconnectFetch: make(map[int32]bool), HangFetch: make(map[int32]bool), ThrottleMillis: make(map[int32]int32),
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
		all = append(all, kfake.SeedTopics(partitions, Topic))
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
		require.NoError(t, cluster.MoveTopicPartition(Topic, p, p%int32(brokers)))
	}
	if info := cluster.TopicInfo(Topic); info != nil {
		env.TopicID = info.TopicID
	}
	if info := cluster.TopicInfo(txns.StateTopic); info != nil {
		env.historyID = info.TopicID
	}
	cluster.ControlKey(int16(kmsg.Fetch), env.onFetch)
	cluster.ControlKey(int16(kmsg.ListOffsets), env.onListOffsets)
	cluster.ControlKey(int16(kmsg.Metadata), env.onMetadata)
	cluster.ControlKey(int16(kmsg.OffsetForLeaderEpoch), env.onOffsetForLeaderEpoch)
	return env
}

// Options returns the options that connect a client to the cluster.
func (env *Env) Options() []kgo.Opt {
	return []kgo.Opt{
		kgo.SeedBrokers(env.ListenAddrs()...), kgo.Dialer(env.net.DialContext), kgo.MetadataMinAge(100 * time.Millisecond), env.process.Option(), env.waitPool,
		kgo.DisableClientMetrics(), // the KIP-714 compressors take longer to create than most tests take to run
	}
}

// Consumer returns a Consumer that is closed when the test ends.
func (env *Env) Consumer(opts ...kgo.Opt) *rcconsumer.Consumer {
	env.T.Helper()
	c, err := rcconsumer.New(append(env.Options(), opts...)...)
	require.NoError(env.T, err)
	env.T.Cleanup(func() {
		c.Close()
		require.Zero(env.T, testhook.WithheldBytes(c), "a wait for a marker has leaked a part of BufferBytes")
	})
	return c
}

// KgoClient returns a kgo.Client that is closed when the test ends.
func (env *Env) KgoClient(opts ...kgo.Opt) *kgo.Client {
	env.T.Helper()
	cl, err := kgo.NewClient(append(env.Options(), opts...)...)
	require.NoError(env.T, err)
	env.T.Cleanup(cl.Close)
	return cl
}

// NewLink returns a link to the cluster.
func (env *Env) NewLink() *testnet.Link { return testnet.NewLink(env.Dial) }

// Dial connects to a broker of the cluster.
func (env *Env) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return env.net.DialContext(ctx, network, address)
}

// Done returns a channel that is closed when the test ends. A request handler that
// blocks must return then.
func (env *Env) Done() <-chan struct{} { return env.done }

// Elapsed returns the time since the cluster started.
func (env *Env) Elapsed() time.Duration { return time.Since(env.createdAt) }

// Sleep waits for d on virtual time, or d/Speedup on the real clock.
func (env *Env) Sleep(d time.Duration) { time.Sleep(env.Scaled(d)) }

// Scaled returns how long [Env.Sleep] waits for d.
func (env *Env) Scaled(d time.Duration) time.Duration { return d / max(1, env.Speedup) }

// Update runs fn under the lock and wakes waiting fetches. Use it to modify
// stubs.
func (env *Env) Update(fn func()) {
	env.UpdateOffsets(func() {
		fn()
		for _, stub := range env.Stubs {
			stub.encoded = nil
		}
	})
}

// UpdateOffsets is like [Env.Update] for an fn that changes no log. It keeps the
// encoded logs, which a test of the heap has measured.
func (env *Env) UpdateOffsets(fn func()) {
	env.mu.Lock()
	defer env.mu.Unlock()
	fn()
	close(env.changed)
	env.changed = make(chan struct{})
}

// Locked runs fn under the lock, and releases the lock even if fn fails the test.
func (env *Env) Locked(fn func()) {
	env.mu.Lock()
	defer env.mu.Unlock()
	fn()
}

// Lock takes the lock that guards the Env's fields and its stubs, and so holds up the
// requests that the Env records. Virtual time stands still while one waits.
func (env *Env) Lock() { env.mu.Lock() }

// Unlock releases the lock.
func (env *Env) Unlock() { env.mu.Unlock() }
