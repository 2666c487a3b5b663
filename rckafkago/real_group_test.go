package rckafkago_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
)

// mixedGroup runs members of either kind, and records who leads and who returns what.
type mixedGroup struct {
	t       *testing.T
	cluster *kafkatest.Cluster
	id      string
	topic   string
	running map[string]func() // the functions that stop the members, by name

	mu       sync.Mutex
	leader   string // of the latest rebalance
	size     int    // the number of members in it
	returned map[string]map[location]bool
	lastErr  map[string]error
}

type location struct {
	partition int32
	offset    int64
}

func newMixedGroup(t *testing.T, c *kafkatest.Cluster, partitions int32) *mixedGroup {
	return &mixedGroup{
		t: t, cluster: c, id: kafkatest.Name(t), topic: c.Topic(t, kafkatest.TopicConfig{Partitions: partitions}),
		running: map[string]func(){}, returned: map[string]map[location]bool{}, lastErr: map[string]error{},
	}
}

// witness is a custom balancer that reveals the leader, because no other member assigns.
type witness struct {
	kafka.GroupBalancer
	group  *mixedGroup
	member string
}

func (w witness) AssignGroups(members []kafka.GroupMember, partitions []kafka.Partition) kafka.GroupMemberAssignments {
	w.group.mu.Lock()
	defer w.group.mu.Unlock()
	w.group.leader = w.member
	w.group.size = len(members)
	return w.GroupBalancer.AssignGroups(members, partitions)
}

// join starts a member that commits each message after recording it, and survives errors.
func (g *mixedGroup) join(name string, open constructor, balancer kafka.GroupBalancer, level kafka.IsolationLevel) {
	config := kafka.ReaderConfig{
		Brokers: g.cluster.Addrs(), GroupID: g.id, Topic: g.topic, IsolationLevel: level,
		GroupBalancers: []kafka.GroupBalancer{witness{balancer, g, name}},
		MaxWait:        readerMaxWait, HeartbeatInterval: 100 * time.Millisecond, SessionTimeout: 6 * time.Second, JoinGroupBackoff: 250 * time.Millisecond,
	}
	if g.cluster.Fake() != nil {
		config.Dialer = &kafka.Dialer{DialFunc: g.cluster.Dial}
	}
	returned := map[location]bool{}
	g.mu.Lock()
	g.returned[name] = returned
	g.mu.Unlock()

	r := open(config)
	ctx, cancel := context.WithCancel(g.t.Context())
	var loop sync.WaitGroup
	loop.Go(func() {
		for ctx.Err() == nil {
			m, err := r.FetchMessage(ctx)
			if err == nil {
				g.mu.Lock()
				returned[location{int32(m.Partition), m.Offset}] = true
				g.mu.Unlock()
				err = r.CommitMessages(ctx, m)
			}
			if err != nil {
				g.mu.Lock()
				g.lastErr[name] = err
				g.mu.Unlock()
			}
		}
	})
	g.running[name] = sync.OnceFunc(func() {
		cancel()
		loop.Wait()
		require.NoError(g.t, r.Close())
	})
	g.t.Cleanup(g.running[name])
}

func (g *mixedGroup) leave(name string) {
	g.running[name]()
	delete(g.running, name)
}

// wait polls a condition while holding the lock.
func (g *mixedGroup) wait(description string, condition func() bool) {
	g.t.Helper()
	kafkatest.Wait(g.t, description, func(context.Context) (string, bool) {
		g.mu.Lock()
		defer g.mu.Unlock()
		return fmt.Sprintf("%s leads %d members; latest errors: %v", g.leader, g.size, g.lastErr), condition()
	})
}

// waitLeader waits until a member has assigned the partitions to all running members.
func (g *mixedGroup) waitLeader(name string) {
	g.t.Helper()
	g.wait(name+" to lead", func() bool { return g.leader == name && g.size == len(g.running) })
}

// waitProgress waits until each running member has returned a record that is written after the call.
func (g *mixedGroup) waitProgress() {
	g.t.Helper()
	ends := map[int32]int64{}
	kafkatest.Wait(g.t, "the end offsets", func(ctx context.Context) (string, bool) {
		listed, err := g.cluster.Admin().ListEndOffsets(ctx, g.topic)
		for partition, o := range listed[g.topic] {
			ends[partition] = o.Offset
		}
		return fmt.Sprint(err, listed.Error()), err == nil && listed.Error() == nil
	})
	for name := range g.running {
		g.wait("a new record from "+name, func() bool {
			return slices.ContainsFunc(slices.Collect(maps.Keys(g.returned[name])), func(l location) bool { return l.offset >= ends[l.partition] })
		})
	}
}

// A rolling deployment under transactional load, with a broker restart in the middle.
func TestRealMixedGroup(t *testing.T) {
	const partitions = 6
	c := kafkatest.Secured(t, kafkatest.Config{Control: true}).Cluster
	g := newMixedGroup(t, c, partitions)
	config := kafkatest.LoadConfig{Topic: g.topic, Partitions: partitions, Transactional: 2, Plain: 1, Padding: 10, Seed: testseed.Add(t, 1)}
	load := c.StartLoad(t, config)
	balancer := kafka.RangeGroupBalancer{}
	settle := func(leader string) {
		t.Helper()
		g.waitLeader(leader)
		g.waitProgress()
	}

	g.join("old-1", oldReader, balancer, kafka.ReadUncommitted) // its commits can pass the LSO
	g.waitLeader("old-1")
	g.join("new-1", newReader, balancer, kafka.ReadCommitted)
	settle("old-1")
	g.leave("old-1")
	g.waitLeader("new-1")
	g.join("old-2", oldReader, balancer, kafka.ReadCommitted)
	g.join("new-2", newReader, balancer, kafka.ReadUncommitted) // the level has no effect
	settle("new-1")
	// A transaction that ends while the only broker restarts can lose its marker (KAFKA-20734), and hold its partitions.
	load.Stop(t)
	c.Restart(t, c.Local().Nodes()[0])
	load = c.StartLoad(t, config)
	g.waitProgress()
	g.leave("new-1")
	g.waitProgress()
	g.leave("old-2")
	settle("new-2")

	load.Stop(t)
	ends := c.WaitEndOffsets(t, g.topic, partitions)
	visible, aborted := map[location]bool{}, 0
	for partition, log := range c.ReadLog(t, g.topic, ends) {
		for _, r := range log.Records {
			if r.Visible() {
				visible[location{partition, r.Offset}] = true
			} else {
				aborted++
			}
		}
	}
	kafkatest.Wait(t, "lag 0", func(ctx context.Context) (string, bool) {
		committed, err := committedOffsets(ctx, c, g.id, g.topic)
		return fmt.Sprint(committed, ends, err), maps.Equal(committed, ends)
	})
	g.leave("new-2")

	t.Logf("%d visible and %d aborted records", len(visible), aborted)
	require.Positive(t, aborted)
	lost := maps.Clone(visible)
	for name, returned := range g.returned {
		for l := range returned {
			delete(lost, l)
			if name == "new-1" || name == "new-2" {
				require.True(t, visible[l], "%s returned %+v, a marker or an aborted record", name, l)
			}
		}
	}
	require.Empty(t, lost)
}

// The leader must learn the racks of members and of brokers, whichever kind it is. The member in
// the brokers' rack then gets the odd partition. On the real clock, a busy machine can expire a member's
// session, and the other member then reads all partitions.
func TestMixedGroupWithRackAffinity(t *testing.T) {
	const kfakeRack = "krack"
	kinds := map[string]constructor{"old": oldReader, "new": newReader}
	for leader, follower := range map[string]string{"old": "new", "new": "old"} {
		for _, near := range []string{leader, follower} {
			t.Run(leader+" leads and "+near+" is near", func(t *testing.T) {
				kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
					const partitions = 3
					g, racks := newMixedGroup(t, c, partitions), map[string]string{"old": "far", "new": "far"}
					racks[near] = kfakeRack
					for _, name := range []string{leader, follower} {
						g.join(name, kinds[name], kafka.RackAffinityGroupBalancer{Rack: racks[name]}, kafka.ReadCommitted)
						g.waitLeader(leader)
					}
					for partition := range int32(partitions) {
						c.Produce(t, g.topic, partition, kafkatest.Values("v"))
					}
					g.wait("two records from "+near+" and one from the other", func() bool {
						return len(g.returned[near]) == 2 && len(g.returned[leader])+len(g.returned[follower]) == partitions
					})
				})
			})
		}
	}
}
