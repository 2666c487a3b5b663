package systemtest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/localkafka"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// chaosReader is a consumer or consumer group that runs during the faults.
type chaosReader interface {
	name() string
	uncommitted() bool
	// next returns the position of a partition, or -1 if it is unassigned.
	next(partition int32) int64
	// stop stops consuming and waits for the poll loops. Call it before runs and
	// dropped.
	stop()
	// runs returns the consumed records of each assignment, oldest first.
	runs(partition int32) []assignmentRun
	// dropped returns the number of aborted records, according to the batch
	// headers.
	dropped() int64
	// recentLog returns the consumers' latest log lines.
	recentLog() string
}

// logTail keeps the last 100 lines of a consumer's log.
type logTail struct {
	mu    sync.Mutex
	lines []string
}

func (l *logTail) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines[max(0, len(l.lines)-99):], string(b))
	return len(b), nil
}

func (l *logTail) recentLog() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Join(l.lines, "")
}

// logger returns an option that sends a consumer's log to l.
func (l *logTail) logger() kgo.Opt {
	return rcconsumer.WithSlog(slog.New(slog.NewTextHandler(l, nil)))
}

// directReader is a consumer without a group.
type directReader struct {
	logTail
	x               *chaos
	label           string
	readUncommitted bool
	c               *rcconsumer.Consumer
	cancel          context.CancelFunc
	wg              sync.WaitGroup
	got             map[int32][]assignmentRun // a seek begins a new run
	stats           map[int32]rcconsumer.PartitionStats
}

// startDirect starts a direct consumer at the beginning of the topic.
func (x *chaos) startDirect(label string, maxRecords int, opts ...kgo.Opt) *directReader {
	d := x.newDirect(label)
	d.connect(opts...)
	d.start(func(ctx context.Context) { d.record(ctx, d.c.PollRecords(ctx, maxRecords)) })
	return d
}

func (x *chaos) newDirect(label string) *directReader {
	d := &directReader{x: x, label: label, got: map[int32][]assignmentRun{}}
	for p := range int32(chaosPartitions) {
		d.got[p] = []assignmentRun{{member: label}}
	}
	return d
}

func (d *directReader) connect(opts ...kgo.Opt) {
	x := d.x
	base := []kgo.Opt{
		kgo.SeedBrokers(x.cluster.Addrs()...), kgo.MetadataMinAge(50 * time.Millisecond), kgo.ConsumeTopics(x.topic),
		rcconsumer.WithHooks(&chaosHooks{x, d.label}), d.logger(),
	}
	var err error
	d.c, err = rcconsumer.New(append(base, opts...)...)
	require.NoError(x.t, err)
}

// start calls poll in a loop until stop.
func (d *directReader) start(poll func(context.Context)) {
	var ctx context.Context
	ctx, d.cancel = context.WithCancel(d.x.t.Context())
	d.wg.Go(func() {
		for ctx.Err() == nil {
			poll(ctx)
		}
	})
}

func (d *directReader) record(ctx context.Context, fetches kgo.Fetches) {
	if ctx.Err() == nil {
		fetches.EachError(func(_ string, partition int32, err error) {
			d.x.errorf("%s: partition %d: %v", d.label, partition, err)
		})
	}
	fetches.EachRecord(func(r *kgo.Record) {
		runs := d.got[r.Partition]
		d.x.recordDelivery(&runs[len(runs)-1], r)
	})
}

func (x *chaos) recordDelivery(s *assignmentRun, r *kgo.Record) {
	st, err := kafkatest.StampOf(r.Value)
	if err != nil {
		x.errorf("%s: partition %d offset %d: %v", s.member, r.Partition, r.Offset, err)
	}
	s.got = append(s.got, kafkatest.Entry{Offset: r.Offset, Stamp: st})
}

func (d *directReader) name() string      { return d.label }
func (d *directReader) uncommitted() bool { return d.readUncommitted }

func (d *directReader) next(partition int32) int64 {
	p, _ := d.c.Position(d.x.topic, partition)
	return p.Next
}

func (d *directReader) stop() {
	d.cancel()
	d.wg.Wait()
	d.stats = d.c.Stats()[d.x.topic]
	d.c.Close()
}

func (d *directReader) runs(partition int32) []assignmentRun { return d.got[partition] }

func (d *directReader) dropped() (n int64) {
	for _, s := range d.stats {
		n += s.AbortedRecords
	}
	return n
}

// chaosHooks fails the test on an anomaly or offset reset. No fault loses data,
// so neither may occur.
type chaosHooks struct {
	x     *chaos
	label string
}

// OnAnomaly accepts an entry that is missing, which Kafka causes on a replica that has caught up.
// The comparison with the log shows whether its records were dropped.
func (h *chaosHooks) OnAnomaly(a rcconsumer.Anomaly) {
	if a.Kind == rcconsumer.AnomalyKindMissing {
		h.x.t.Logf("%s: anomaly %+v", h.label, a)
	} else {
		h.x.errorf("%s: anomaly %+v", h.label, a)
	}
}

func (h *chaosHooks) OnOffsetReset(_ string, partition int32, from, to int64) {
	h.x.errorf("%s: partition %d was reset from %d to %d", h.label, partition, from, to)
}

// groupReader is a consumer group with changing membership. Its members use
// different commit styles, and about a quarter of them RequireMarkers.
type groupReader struct {
	logTail
	x     *chaos
	group string
	opts  []kgo.Opt
	r     *rand.Rand

	mu      sync.Mutex
	members []*groupMember
	joined  int
	history map[int32][]*assignmentRun
	aborted atomic.Int64
}

// groupMember is one consumer of a group.
type groupMember struct {
	g       *groupReader
	name    string
	style   commitStyle
	c       *rcconsumer.Consumer
	cancel  context.CancelFunc
	wg      sync.WaitGroup
	current map[int32]*assignmentRun // guarded by g.mu
}

type commitStyle int

const (
	commitAfterPolls commitStyle = iota // CommitUncommittedOffsets after polls and on revocation
	commitAutomatic
	commitMarked
	commitStyles
)

const groupMembers = 3

func (x *chaos) startGroup(label string, opts ...kgo.Opt) *groupReader {
	g := &groupReader{
		x: x, group: x.topic + "-" + label, opts: opts, history: map[int32][]*assignmentRun{},
		r: rand.New(rand.NewPCG(x.seed, 1<<33)),
	}
	for range groupMembers {
		g.join()
	}
	return g
}

func (g *groupReader) join() {
	g.mu.Lock()
	g.joined++
	m := &groupMember{
		g: g, name: fmt.Sprintf("%s, member %d", g.group, g.joined), style: commitStyle(g.joined) % commitStyles,
		current: map[int32]*assignmentRun{},
	}
	requireMarkers := g.r.IntN(4) == 0
	g.mu.Unlock()
	opts := []kgo.Opt{
		kgo.SeedBrokers(g.x.cluster.Addrs()...), kgo.MetadataMinAge(50 * time.Millisecond), kgo.ConsumeTopics(g.x.topic),
		kgo.ConsumerGroup(g.group), kgo.BlockRebalanceOnPoll(), kgo.SessionTimeout(10 * time.Second),
		kgo.HeartbeatInterval(time.Second), kgo.AdjustFetchOffsetsFn(m.assigned),
		rcconsumer.OnPartitionsRevoked(m.revoked), rcconsumer.OnPartitionsLost(m.lost),
		rcconsumer.WithHooks(&groupHooks{chaosHooks{g.x, m.name}, g}), g.logger(),
	}
	if requireMarkers {
		g.x.t.Logf("%s uses RequireMarkers", m.name)
		opts = append(opts, rcconsumer.RequireMarkers())
	}
	switch m.style {
	case commitAfterPolls:
		opts = append(opts, kgo.DisableAutoCommit())
	case commitMarked:
		opts = append(opts, kgo.AutoCommitMarks(), kgo.AutoCommitInterval(time.Second))
	default:
		opts = append(opts, kgo.AutoCommitInterval(time.Second))
	}
	var err error
	m.c, err = rcconsumer.New(append(opts, g.opts...)...)
	require.NoError(g.x.t, err)
	var ctx context.Context
	ctx, m.cancel = context.WithCancel(g.x.t.Context())
	g.mu.Lock()
	g.members = append(g.members, m)
	g.mu.Unlock()
	m.wg.Go(func() { m.run(ctx) })
}

func (g *groupReader) name() string      { return g.group }
func (g *groupReader) uncommitted() bool { return false }
func (g *groupReader) dropped() int64    { return g.aborted.Load() }

func (g *groupReader) next(partition int32) int64 {
	next := int64(-1)
	for _, m := range g.all() {
		if p, ok := m.c.Position(g.x.topic, partition); ok {
			next = max(next, p.Next)
		}
	}
	return next
}

func (g *groupReader) all() []*groupMember {
	g.mu.Lock()
	defer g.mu.Unlock()
	return append([]*groupMember(nil), g.members...)
}

func (g *groupReader) stop() {
	for _, m := range g.all() {
		m.leave()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.members = nil
}

func (g *groupReader) runs(partition int32) (all []assignmentRun) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, s := range g.history[partition] {
		all = append(all, *s)
	}
	return all
}

// replaceMember adds a member and removes a random one.
func (g *groupReader) replaceMember() {
	g.join()
	g.mu.Lock()
	i := g.r.IntN(len(g.members))
	m := g.members[i]
	g.members = append(g.members[:i:i], g.members[i+1:]...)
	g.mu.Unlock()
	m.leave()
}

// waitForCommits waits until the group has committed the end offsets, past any
// markers and aborted records.
func (x *chaos) waitForCommits(group string, ends map[int32]int64) {
	x.waitFor("commits of "+group+" to reach the end offsets", stallLimit, func(ctx context.Context) (string, bool) {
		offsets, err := x.admin.FetchOffsets(ctx, group)
		if err != nil {
			return err.Error(), false
		}
		for p, end := range ends {
			if o, ok := offsets.Lookup(x.topic, p); !ok || o.Err != nil || o.At != end {
				return fmt.Sprintf("partition %d: committed %d, end offset %d, %v", p, o.At, end, o.Err), false
			}
		}
		return "", true
	})
}

func (x *chaos) groups() (all []*groupReader) {
	for _, r := range x.readers {
		if g, ok := r.(*groupReader); ok {
			all = append(all, g)
		}
	}
	return all
}

func (x *chaos) groupCoordinator(f fault) *localkafka.Node {
	groups := x.groups()
	return x.coordinator(x.admin.FindGroupCoordinators, groups[int(f.partition)%len(groups)].group)
}

// groupHooks extends chaosHooks to count aborted records. Refetched records are
// counted again.
type groupHooks struct {
	chaosHooks
	g *groupReader
}

func (h *groupHooks) OnAbortedBatch(_ string, _ int32, b rcconsumer.BatchInfo) {
	h.g.aborted.Add(int64(b.Records))
}

// assigned starts an assignmentRun for each partition at its committed offset.
func (m *groupMember) assigned(_ context.Context, offsets map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
	m.g.mu.Lock()
	defer m.g.mu.Unlock()
	for p, o := range offsets[m.g.x.topic] {
		s := &assignmentRun{member: m.name, start: max(o.EpochOffset().Offset, 0)} // 0 if there is no commit
		m.current[p] = s
		m.g.history[p] = append(m.g.history[p], s)
	}
	return offsets, nil
}

func (m *groupMember) revoked(ctx context.Context, c *rcconsumer.Consumer, revoked map[string][]int32) {
	switch m.style {
	case commitAfterPolls:
		m.commit(ctx, c)
	case commitMarked:
		if err := c.CommitMarkedOffsets(ctx); err != nil {
			m.g.x.t.Logf("%s: commit marks: %v", m.name, err)
		}
	default: // auto-commit
	}
	m.lost(ctx, c, revoked)
}

func (m *groupMember) lost(_ context.Context, _ *rcconsumer.Consumer, revoked map[string][]int32) {
	m.g.mu.Lock()
	defer m.g.mu.Unlock()
	for _, p := range revoked[m.g.x.topic] {
		delete(m.current, p)
	}
}

func (m *groupMember) commit(ctx context.Context, c *rcconsumer.Consumer) {
	if err := c.CommitUncommittedOffsets(ctx); err != nil && ctx.Err() == nil {
		m.g.x.t.Logf("%s: commit: %v", m.name, err)
	}
}

// run is the poll loop. It allows a rebalance only after recording the polled
// records.
func (m *groupMember) run(ctx context.Context) {
	for polls := 1; ctx.Err() == nil; polls++ {
		soon, cancel := context.WithTimeout(ctx, time.Second)
		fetches := m.c.PollRecords(soon, 500)
		cancel()
		m.record(ctx, fetches)
		idle := fetches.NumRecords() == 0
		switch {
		case m.style == commitMarked:
			m.c.MarkCommitRecords(fetches.Records()...)
		case m.style == commitAfterPolls && (polls%5 == 0 || idle):
			m.commit(ctx, m.c)
		}
		m.c.AllowRebalance()
	}
}

func (m *groupMember) record(ctx context.Context, fetches kgo.Fetches) {
	fetches.EachError(func(_ string, partition int32, err error) {
		var session *kgo.ErrGroupSession
		switch {
		case ctx.Err() != nil, errors.Is(err, context.DeadlineExceeded) && partition < 0: // poll cancelled or timed out
		case errors.As(err, &session): // coordinator unavailable
			m.g.x.t.Logf("%s: %v", m.name, err)
		default:
			m.g.x.errorf("%s: partition %d: %v", m.name, partition, err)
		}
	})
	m.g.mu.Lock()
	defer m.g.mu.Unlock()
	fetches.EachRecord(func(r *kgo.Record) {
		s := m.current[r.Partition]
		if s == nil {
			m.g.x.errorf("%s: partition %d offset %d: delivered without an assignment", m.name, r.Partition, r.Offset)
			return
		}
		m.g.x.recordDelivery(s, r)
	})
}

func (m *groupMember) leave() {
	m.cancel()
	m.wg.Wait()
	m.c.CloseAllowingRebalance()
}
