package systemtest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/localkafka"
)

// fault is one step of a schedule. The seed determines its fields, but not which
// broker leads the partition.
type fault struct {
	kind      string
	partition int32
	node      int
	downtime  time.Duration // how long the broker is down
	cooldown  time.Duration // delay before the next fault
}

func (f fault) details() string {
	switch {
	case f.downtime > 0:
		return fmt.Sprintf("(partition %d, broker down %v)", f.partition, f.downtime)
	case f.kind == restartOne:
		return fmt.Sprintf("(broker %d)", f.node+1)
	default:
		return fmt.Sprintf("(partition %d)", f.partition)
	}
}

const (
	restartOne      = "clean restart of one broker"
	restartAll      = "rolling restart"
	killLeader      = "kill -9 of a leader"
	killCoordinator = "kill -9 of a transaction coordinator"
	pauseLeader     = "SIGSTOP of a leader"
	moveReplicas    = "leader replica removed and re-added"
	electLeaders    = "preferred leader election"
	killGroup       = "kill -9 of a group coordinator"
	replaceMember   = "group member replaced"
)

// injectors implement the faults. Each returns once the fault is over, although
// replicas may still be catching up.
var injectors = map[string]func(*chaos, fault){
	restartOne: func(x *chaos, f fault) { x.cluster.Restart(x.t, x.local().Node(f.node)) },
	restartAll: func(x *chaos, _ fault) {
		for _, n := range x.local().Nodes() {
			x.cluster.Restart(x.t, n)
			x.cluster.WaitInSync(x.t)
		}
	},
	killLeader:      func(x *chaos, f fault) { x.kill(x.leaderOf(f.partition), f.downtime) },
	killCoordinator: func(x *chaos, f fault) { x.kill(x.transactionCoordinator(f), f.downtime) },
	pauseLeader: func(x *chaos, f fault) {
		node := x.leaderOf(f.partition)
		require.NoError(x.t, node.Pause())
		x.sleep(f.downtime)
		require.NoError(x.t, node.Continue())
	},
	moveReplicas: (*chaos).moveReplicas,
	electLeaders: (*chaos).electLeaders,
	killGroup:    func(x *chaos, f fault) { x.kill(x.groupCoordinator(f), f.downtime) },
	replaceMember: func(x *chaos, _ fault) {
		for _, g := range x.groups() {
			g.replaceMember()
		}
	},
}

// schedule generates the faults of a long run. Each round has every kind once,
// in random order.
type schedule struct {
	r     *rand.Rand
	kinds []string
	round []string
}

func newSchedule(seed uint64, kinds ...string) *schedule {
	return &schedule{r: rand.New(rand.NewPCG(seed, 1<<32)), kinds: kinds}
}

func (s *schedule) next() fault {
	if len(s.round) == 0 {
		s.round = slices.Clone(s.kinds)
		s.r.Shuffle(len(s.round), func(i, j int) { s.round[i], s.round[j] = s.round[j], s.round[i] })
	}
	kind := s.round[0]
	s.round = s.round[1:]
	f := s.short(kind, 10*time.Second)
	switch kind {
	case pauseLeader:
		f.downtime = 20 * time.Second
	case killLeader, killCoordinator, killGroup:
	default:
		f.downtime = 0 // no extra downtime
	}
	f.cooldown = time.Duration(s.r.IntN(5000)) * time.Millisecond
	return f
}

// short returns a fault of the given kind with a downtime below limit.
func (s *schedule) short(kind string, limit time.Duration) fault {
	return fault{
		kind: kind, partition: s.r.Int32N(chaosPartitions), node: s.r.IntN(chaosNodes),
		downtime: time.Duration(s.r.Int64N(int64(limit))).Truncate(time.Millisecond),
	}
}

func TestChaosScheduleIsDeterministic(t *testing.T) {
	take := func(seed uint64) (faults []fault, kinds []string) {
		s := newSchedule(seed, restartOne, killLeader, pauseLeader)
		for range 9 {
			f := s.next()
			faults = append(faults, f)
			kinds = append(kinds, f.kind)
		}
		return faults, kinds
	}
	first, kinds := take(1)
	again, _ := take(1)
	other, _ := take(2)
	require.Equal(t, first, again)
	require.NotEqual(t, first, other)
	for round := range 3 {
		require.ElementsMatch(t, []string{restartOne, killLeader, pauseLeader}, kinds[3*round:3*round+3])
	}
}

func (x *chaos) local() *localkafka.Cluster { return x.cluster.Local() }

// sleep waits for d or until the test ends.
func (x *chaos) sleep(d time.Duration) {
	select {
	case <-time.After(d):
	case <-x.t.Context().Done():
	}
}

func (x *chaos) kill(node *localkafka.Node, downtime time.Duration) {
	require.NoError(x.t, node.Kill())
	x.sleep(downtime)
	require.NoError(x.t, node.Start(x.t.Context()))
}

func (x *chaos) leaderOf(partition int32) *localkafka.Node {
	return x.local().Node(int(x.cluster.WaitLeader(x.t, x.topic, partition, -1)) - 1)
}

func (x *chaos) transactionCoordinator(f fault) *localkafka.Node {
	return x.coordinator(x.admin.FindTxnCoordinators, x.load.TransactionalID(int(f.partition)%chaosTransactional))
}

func (x *chaos) coordinator(find func(context.Context, ...string) kadm.FindCoordinatorResponses, id string) *localkafka.Node {
	var node int32
	x.waitFor("the coordinator of "+id, time.Minute, func(ctx context.Context) (string, bool) {
		found := find(ctx, id)[id]
		node = found.NodeID
		return fmt.Sprint(found.Err), found.Err == nil && node > 0
	})
	return x.local().Node(int(node) - 1)
}

// moveReplicas removes the leader from a partition's replica set, which forces
// an election, and then adds it back.
func (x *chaos) moveReplicas(f fault) {
	old := x.cluster.Partition(x.t, x.topic, f.partition)
	rest := slices.DeleteFunc(slices.Clone(old.Replicas), func(id int32) bool { return id == old.Leader })
	x.cluster.Reassign(x.t, x.topic, f.partition, rest)
	x.cluster.Reassign(x.t, x.topic, f.partition, append(rest, old.Leader))
}

// electLeaders rotates the preferred replica of every partition and runs a
// preferred leader election.
func (x *chaos) electLeaders(fault) {
	var all kadm.TopicsSet
	for p := range int32(chaosPartitions) {
		replicas := x.cluster.Partition(x.t, x.topic, p).Replicas
		x.cluster.Reassign(x.t, x.topic, p, append(replicas[1:], replicas[0]))
		all.Add(x.topic, p)
	}
	x.waitFor("an election", time.Minute, func(ctx context.Context) (string, bool) {
		_, err := x.admin.ElectLeaders(ctx, kadm.ElectPreferredReplica, all)
		return fmt.Sprint(err), err == nil
	})
}

// adminClient returns a client with short timeouts, so that an unresponsive
// broker does not stall the harness.
func adminClient(t *testing.T, addrs []string) *kgo.Client {
	t.Helper()
	cl, err := kgo.NewClient(kgo.SeedBrokers(addrs...), kgo.RequestTimeoutOverhead(2*time.Second), kgo.RetryTimeout(5*time.Second),
		kgo.MetadataMinAge(100*time.Millisecond))
	require.NoError(t, err)
	t.Cleanup(cl.Close)
	return cl
}
