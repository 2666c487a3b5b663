package statemachine

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"
	"pgregory.net/rapid"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// isoStyle is how the application commits.
type isoStyle string

const (
	isoNoGroup     isoStyle = "no group"
	isoAuto        isoStyle = "auto"
	isoGreedy      isoStyle = "greedy"
	isoMarks       isoStyle = "marks"
	isoUncommitted isoStyle = "CommitUncommittedOffsets"
	isoRecords     isoStyle = "CommitRecords"
	isoOffsets     isoStyle = "CommitOffsets"
	isoSession     isoStyle = "session"
)

// isoVersions maps a name to the protocol versions of the brokers.
var isoVersions = map[string]func() *kversion.Versions{
	"by ID":           kversion.Stable,
	"commits by name": kversion.V3_9_0,
	"all by name":     kversion.V2_8_0,
}

const (
	// isoWorkTime is the time between a poll with records and its commit.
	isoWorkTime = 400 * time.Millisecond

	// The prefixes of record values, for which a session has output or none:
	isoCopied   = "copied-"
	isoFiltered = "filtered-"
)

// isoConfig is the cluster and the application of one sequence.
type isoConfig struct {
	style        isoStyle
	balancer     string
	versions     string
	members      int
	regex        bool
	group        string // also decides the coordinators
	outputLeader int32

	requireMarkers bool
}

func isoDrawConfig(t *rapid.T, balancers []string) isoConfig {
	styles := []isoStyle{isoNoGroup, isoAuto, isoGreedy, isoMarks, isoUncommitted, isoRecords, isoOffsets, isoSession, isoSession, isoSession}
	c := isoConfig{
		style:        styles[smDrawUniform(t, len(styles), "style")],
		balancer:     balancers[smDrawUniform(t, len(balancers), "balancer")],
		versions:     []string{"by ID", "commits by name", "all by name"}[smDrawUniform(t, len(isoVersions), "versions")],
		members:      1,
		regex:        smDrawUniform(t, 4, "regex") == 3,
		group:        fmt.Sprint("group-", smDrawUniform(t, 30, "group")),
		outputLeader: int32(smDrawUniform(t, isoBrokers, "leader of the output")),
	}
	c.requireMarkers = smDrawRequireMarkers(t)
	if c.balancer == smKIP848 && c.versions != "by ID" {
		c.balancer = "cooperative"
	}
	if smDurableLocks && c.style != isoNoGroup {
		c.members = rapid.IntRange(1, 2).Draw(t, "members")
	}
	return c
}

func (c isoConfig) transactionalID(member int) string { return fmt.Sprint(member, "-of-", c.group) }

func (c isoConfig) cluster() kafkatest.Config {
	config := kafkatest.Config{Nodes: isoBrokers, Fake: []kfake.Opt{
		kfake.MaxVersions(isoVersions[c.versions]()),
		kfake.BrokerConfigs(map[string]string{"group.consumer.heartbeat.interval.ms": "500"}),
	}}
	if !smDurableLocks { // kgo holds mutexes across requests
		config.Latency = -1
	}
	return config
}

func (c isoConfig) options(member int) []kgo.Opt {
	opts := []kgo.Opt{kgo.ConsumeTopics(isoHealthy, isoFailing), kgo.DisableClientMetrics()}
	if c.requireMarkers {
		opts = append(opts, rcconsumer.RequireMarkers())
	}
	if c.regex {
		opts = append(opts, kgo.ConsumeRegex())
	}
	if c.style == isoNoGroup {
		return opts
	}
	opts = append(opts, kgo.ConsumerGroup(c.group), kgo.AutoCommitInterval(time.Second), kgo.HeartbeatInterval(time.Second))
	opts = append(opts, rctest.BalancerOpts[c.balancer]...)
	switch c.style {
	case isoAuto:
		return opts
	case isoGreedy:
		return append(opts, kgo.GreedyAutoCommit())
	case isoMarks:
		return append(opts, kgo.AutoCommitMarks())
	case isoSession:
		return append(opts, kgo.TransactionalID(c.transactionalID(member)), kgo.DefaultProduceTopic(isoOutput))
	default:
		return append(opts, kgo.DisableAutoCommit())
	}
}

// isoDeliveries is the set of record values that any member has polled.
type isoDeliveries struct{ values sync.Map }

func (d *isoDeliveries) add(r *kgo.Record) { d.values.Store(string(r.Value), true) }

func (d *isoDeliveries) has(value string) bool {
	_, ok := d.values.Load(value)
	return ok
}

// isoApp is an application that polls, works and commits in the background.
type isoApp struct {
	style      isoStyle
	deliveries *isoDeliveries
	current    atomic.Pointer[rcconsumer.Consumer]
	lastError  atomic.Pointer[error]
	stop       func() // waits for Close
}

func (m *isoMachine) startApp(member int) *isoApp {
	app := &isoApp{style: m.config.style, deliveries: &m.deliveries}
	opts := func() []kgo.Opt { return slices.Concat(m.cluster.Options(), m.config.options(member)) } // seeds change
	ctx, cancel := context.WithCancel(m.t.Context())
	var running sync.WaitGroup
	app.stop = func() {
		cancel()
		running.Wait()
	}
	if app.style == isoSession {
		s, err := rcconsumer.NewGroupTransactSession(opts()...)
		require.NoError(m.t, err)
		app.current.Store(s.Client())
		running.Go(func() { app.runSessions(ctx, s, opts) })
		return app
	}
	c, err := rcconsumer.New(opts()...)
	require.NoError(m.t, err)
	app.current.Store(c)
	running.Go(func() { app.run(ctx, c) })
	return app
}

func (a *isoApp) consumer() *rcconsumer.Consumer { return a.current.Load() }

func (a *isoApp) describe() string {
	var err error
	if last := a.lastError.Load(); last != nil {
		err = *last
	}
	return fmt.Sprintf("health %q, last error: %v", a.consumer().Health().Reasons, err)
}

func (a *isoApp) note(err error) {
	if err != nil {
		a.lastError.Store(&err)
	}
}

// work polls once and returns the records when they are processed.
func (a *isoApp) work(ctx context.Context, p rctest.Poller) []*kgo.Record {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	records := p.PollFetches(ctx).Records()
	for _, r := range records {
		a.deliveries.add(r)
	}
	if len(records) > 0 {
		time.Sleep(isoWorkTime)
	} else {
		time.Sleep(10 * time.Millisecond) // a poll that keeps failing must not stop the clock
	}
	return records
}

func (a *isoApp) run(ctx context.Context, c *rcconsumer.Consumer) {
	defer c.Close()
	var unacknowledged []*kgo.Record
	for ctx.Err() == nil {
		records := a.work(ctx, c)
		switch a.style {
		case isoMarks:
			c.MarkCommitRecords(records...)
		case isoUncommitted:
			a.note(c.CommitUncommittedOffsets(ctx))
		case isoOffsets:
			c.CommitOffsets(ctx, c.UncommittedOffsets(), nil)
		case isoRecords: // records stay in each call until one succeeds
			unacknowledged = append(unacknowledged, records...)
			err := c.CommitRecords(ctx, unacknowledged...)
			a.note(err)
			if err == nil {
				unacknowledged = nil
			}
		default:
		}
	}
}

// runSessions replaces the session after each error, as End documents.
func (a *isoApp) runSessions(ctx context.Context, s *rcconsumer.GroupTransactSession, opts func() []kgo.Opt) {
	for {
		a.note(a.transact(ctx, s))
		s.Close()
		if ctx.Err() != nil {
			return
		}
		s, _ = rcconsumer.NewGroupTransactSession(opts()...) // these options have worked before
		a.current.Store(s.Client())
	}
}

func (a *isoApp) transact(ctx context.Context, s *rcconsumer.GroupTransactSession) error {
	for ctx.Err() == nil {
		if err := s.Begin(); err != nil {
			return err
		}
		for _, r := range a.work(ctx, s) {
			if strings.HasPrefix(string(r.Value), isoCopied) {
				s.Produce(ctx, kgo.SliceRecord(r.Value), nil)
			}
		}
		if _, err := s.End(ctx, kgo.TryCommit); err != nil {
			return err
		}
	}
	return nil
}
