package rckafkago_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rckafkago"
)

const (
	// diffStepTimeout is how long a step may take while the cluster is up. It leaves time for an
	// old member to expire and for a rebalance.
	diffStepTimeout = 2 * time.Minute
	// diffRecovery is how long an outage may affect a reader after its end.
	diffRecovery = time.Minute
	// diffRebalancing is how long a reader may take to get the partitions of a member that left.
	diffRebalancing = 10 * time.Second
	// diffHandling is how long the application usually takes for a message.
	diffHandling = 10 * time.Millisecond
	// diffRetry is the application's pause after an error.
	diffRetry = time.Second
)

// diffReader is the part of both readers that programs use.
type diffReader interface {
	FetchMessage(context.Context) (kafka.Message, error)
	ReadMessage(context.Context) (kafka.Message, error)
	CommitMessages(context.Context, ...kafka.Message) error
	Offset() int64
	SetOffset(int64) error
	SetOffsetAt(context.Context, time.Time) error
	Lag() int64
	ReadLag(context.Context) (int64, error)
	Close() error
}

type diffClient string

const (
	diffControl diffClient = "kafka-go"
	diffOurs    diffClient = "rckafkago"
)

// diffRun is one execution of a program. It checks the invariants that need no control, and
// records the rest in its trace.
type diffRun struct {
	*diffEnv
	client  diffClient
	network *diffNetwork
	hooks   diffHooks
	seeds   []string
	reader  diffReader
	// handling is how long the application takes for a message.
	handling time.Duration

	start   map[diffPartition]int64 // the offset at which the group began
	next    map[diffPartition]int64 // the first offset that the application still needs
	seekEnd int64                   // the end of the log at the last seek or open
	fetched []kafka.Message         // returned by FetchMessage, and not yet acknowledged
	shared  bool                    // the other member may have partitions

	mu    sync.Mutex // guards the fields below against loggers and concurrent commits
	trace diffTrace
	limit map[diffPartition]int64 // the highest offset that the application has allowed to commit
}

// diffExecute runs a program on a new cluster.
func diffExecute(t *testing.T, p *diffProgram, client diffClient) *diffTrace {
	var r *diffRun
	// A negative latency is none. diffNetwork adds its own.
	kafkatest.Virtual(t, kafkatest.Config{Nodes: diffBrokers, Latency: -1}, func(t *testing.T, c *kafkatest.Cluster) {
		r = &diffRun{
			diffEnv: newDiffEnv(t, c, p), client: client, seeds: c.Addrs(), handling: diffHandling,
			network: &diffNetwork{cluster: c, forKafkaGo: client == diffControl},
			start:   map[diffPartition]int64{},
			trace:   diffTrace{violations: diffViolations{}},
		}
		r.hooks.network = r.network
		defer time.AfterFunc(3*time.Hour, func() { panic(fmt.Sprintf("%s: a call of %s hangs in:\n%v", t.Name(), client, p)) }).Stop()
		if p.config.StartOffset == kafka.LastOffset {
			r.start = maps.Clone(r.ends)
		}
		r.limit = maps.Clone(r.start)
		r.takeStep(r.open)
		for _, step := range p.steps {
			r.takeStep(func() bool { return step.take(r) })
		}
		r.takeStep(r.close)
		r.awaitCluster()
		r.leave()
	})
	return &r.trace
}

func (r *diffRun) takeStep(take func() (ended bool)) {
	result := &diffResult{began: time.Now()}
	r.mu.Lock()
	r.trace.results = append(r.trace.results, result)
	r.mu.Unlock()
	if r.shared && r.peer == nil && time.Since(r.peerLeft) > diffRebalancing && !r.trace.nearOutage(time.Now(), 0) {
		r.shared = !r.isStable()
	}
	result.ended = take()
	result.took = time.Since(result.began)
	result.committed = r.committed()
	for p, offset := range result.committed {
		if offset > r.limit[p] {
			r.violate(diffCommitsOnlyAcknowledged, "%v is committed at %d, but acknowledged only up to %d", p, offset, r.limit[p])
		}
	}
}

// record changes the result of the current step.
func (r *diffRun) record(change func(*diffResult)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(r.trace.results[r.trace.step()])
}

func (r *diffRun) violate(invariant diffInvariant, format string, args ...any) {
	r.trace.violations.add(invariant, r.trace.step(), format, args...)
}

// open creates the reader. With LastOffset, it waits until the start offsets are certain.
func (r *diffRun) open() bool {
	config := r.program.config
	config.Brokers = r.seeds
	config.Dialer = &kafka.Dialer{ClientID: diffReaderID, Timeout: 10 * time.Second, DialFunc: r.network.dial}
	if r.program.loginTimeout > 0 {
		config.Dialer = r.hooks.dialer(r.program.loginTimeout)
	}
	config.ErrorLogger = kafka.LoggerFunc(func(format string, args ...any) {
		line := diffLine{time.Now(), fmt.Sprintf(format, args...)}
		r.record(func(result *diffResult) { result.logged = append(result.logged, line) })
	})
	r.next = maps.Clone(r.start)
	maps.Copy(r.next, r.committed())
	r.seekEnd = r.ends[r.program.readable()[0]]
	if r.client == diffControl {
		r.reader = kafka.NewReader(config)
	} else {
		r.reader = rckafkago.NewReader(config)
	}
	if config.StartOffset == kafka.LastOffset && r.trace.step() == 0 {
		r.resolveEnd()
	}
	return true
}

// resolveEnd gives the reader time to look up LastOffset.
func (r *diffRun) resolveEnd() {
	ctx, cancel := context.WithTimeout(r.t.Context(), 5*time.Second)
	defer cancel()
	for ctx.Err() == nil {
		r.receive(ctx, diffFetchMessage)
	}
}

func (r *diffRun) close() bool {
	began := time.Now()
	err := r.reader.Close()
	ended := time.Since(began) <= diffStepTimeout
	r.fetched = nil
	r.trace.closes = append(r.trace.closes, diffClose{began, r.trace.step()})
	if r.client == diffOurs { // kafka-go returns its queue first
		if _, fetchErr := r.reader.FetchMessage(r.t.Context()); err != nil || !errors.Is(fetchErr, io.EOF) {
			r.violate(diffFailsOnlyInOutages, "Close returned %v, and then FetchMessage %v", err, fetchErr)
		}
	}
	return ended
}

// clusterUp returns the end of the last outage, or the present if that is later.
func (r *diffRun) clusterUp() time.Time {
	if n := len(r.trace.outages); n > 0 && time.Until(r.trace.outages[n-1].end) > 0 {
		return r.trace.outages[n-1].end
	}
	return time.Now()
}

func (r *diffRun) awaitCluster() { time.Sleep(time.Until(r.clusterUp()) + diffLatency) }

// stepContext ends when a step is considered to hang.
func (r *diffRun) stepContext() (context.Context, context.CancelFunc) {
	return context.WithDeadline(r.t.Context(), r.clusterUp().Add(diffStepTimeout))
}

// succeeded records an error other than the end of ctx, and then pauses.
func (r *diffRun) succeeded(ctx context.Context, err error) bool {
	if deadline, _ := ctx.Deadline(); err != nil && time.Now().Before(deadline) {
		r.record(func(result *diffResult) { result.failures = append(result.failures, diffFailure{time.Now(), err}) })
		time.Sleep(diffRetry)
	}
	return err == nil
}

// retry repeats a call until it succeeds or ctx ends.
func (r *diffRun) retry(ctx context.Context, call func() error) bool {
	for ctx.Err() == nil {
		if r.succeeded(ctx, call()) {
			return true
		}
	}
	return false
}

// receive makes one call, and handles its message if there is one.
func (r *diffRun) receive(ctx context.Context, call diffCall) bool {
	receive := r.reader.FetchMessage
	if call == diffReadMessage {
		receive = r.reader.ReadMessage
	}
	m, err := receive(ctx)
	if err != nil && strings.HasPrefix(err.Error(), "committing message") {
		r.allowCommit(r.fetched...) // like a failed CommitMessages, it has asked to commit the earlier messages
	}
	if !r.succeeded(ctx, err) {
		return false
	}
	r.checkMessage(m)
	switch {
	case !r.program.hasGroup():
	case call == diffFetchMessage:
		r.fetched = append(r.fetched, m)
	case ctx.Err() == nil:
		r.allowCommit(m)
		r.acknowledged(m)
	default: // the commit was interrupted
		r.allowCommit(m)
	}
	time.Sleep(r.handling)
	return true
}

// checkMessage allows a group to repeat messages, and no reader to skip one.
func (r *diffRun) checkMessage(m kafka.Message) {
	p := diffPartition{m.Topic, m.Partition}
	repeats := m.Offset < r.next[p] && (!r.program.hasGroup() || m.Offset < r.start[p])
	if m.Offset > r.next[p] || repeats || string(m.Value) != diffValue(p, m.Offset) {
		r.violate(diffLosesNothing, "got offset %d of %v, want %d", m.Offset, p, r.next[p])
	}
	r.next[p] = max(r.next[p], m.Offset+1)
}

// caughtUp reports whether the application has every message of the partitions that are
// certainly its own.
func (r *diffRun) caughtUp() bool {
	owned := r.program.readable()
	if r.peer != nil {
		owned = r.program.kept()
	}
	for _, p := range owned {
		if r.next[p] < r.ends[p] {
			return false
		}
	}
	return true
}

// commit repeats CommitMessages until it succeeds or ctx ends. It is safe for concurrent use.
func (r *diffRun) commit(ctx context.Context, messages ...kafka.Message) bool {
	r.allowCommit(messages...)
	ok := r.retry(ctx, func() error { return r.reader.CommitMessages(ctx, messages...) })
	if ok {
		r.acknowledged(messages...)
	}
	return ok
}

func (r *diffRun) allowCommit(messages ...kafka.Message) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, m := range messages {
		p := diffPartition{m.Topic, m.Partition}
		r.limit[p] = max(r.limit[p], m.Offset+1)
	}
}

// acknowledged records that the reader has accepted a commit.
func (r *diffRun) acknowledged(messages ...kafka.Message) {
	r.record(func(result *diffResult) {
		for _, m := range messages {
			result.acks = append(result.acks, diffAck{time.Now(), diffPartition{m.Topic, m.Partition}, m.Offset + 1, r.shared})
		}
	})
}
