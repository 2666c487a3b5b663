package rctest

import (
	"context"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/neighbour"
	"example.com/readcommitted/rcconsumer/internal/testhook"
)

// AheadRuns counts the runs of read-ahead that have ended, from the log of consumers. The zero
// value is ready for use.
type AheadRuns struct {
	runs, bytes atomic.Int64
}

// Count returns the number of runs that delivered a range.
func (a *AheadRuns) Count() int64 { return a.runs.Load() }

// Bytes returns the record bytes that the runs delivered.
func (a *AheadRuns) Bytes() int64 { return a.bytes.Load() }

// Handler returns a handler for the logger of rcconsumer.WithSlog.
func (a *AheadRuns) Handler() slog.Handler { return aheadHandler{a} }

type aheadHandler struct{ counts *AheadRuns }

func (aheadHandler) Enabled(_ context.Context, level slog.Level) bool {
	return level == slog.LevelDebug
}

func (h aheadHandler) WithAttrs([]slog.Attr) slog.Handler { return h }
func (h aheadHandler) WithGroup(string) slog.Handler      { return h }

func (h aheadHandler) Handle(_ context.Context, r slog.Record) error {
	if r.Message != "read-ahead ended" {
		return nil
	}
	for attr := range r.Attrs {
		if attr.Key == "bytes" && attr.Value.Int64() > 0 {
			h.counts.runs.Add(1)
			h.counts.bytes.Add(attr.Value.Int64())
		}
	}
	return nil
}

// AheadIdleTime is how long an unused extra connection stays open.
const AheadIdleTime = 30 * time.Second

// SeparateProcess returns an option for consumers that share the memory, logins and quotas of
// read-ahead only with each other, and not with those of parallel tests.
func SeparateProcess() kgo.Opt { return testhook.InProcess(new(neighbour.Process)) }

// SeparateProcessWithFastLogins is SeparateProcess for backlogs that would end before the
// connections have opened.
func SeparateProcessWithFastLogins() kgo.Opt {
	return testhook.InProcess(&neighbour.Process{LoginInterval: time.Millisecond})
}

// DialLog records the times of dials.
type DialLog struct {
	mu    sync.Mutex
	times []time.Time
}

// Option connects a client through the link.
func (l *DialLog) Option(link *testnet.Link) kgo.Opt {
	return kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		l.mu.Lock()
		l.times = append(l.times, time.Now())
		l.mu.Unlock()
		return link.Dial(ctx, network, address)
	})
}

// All returns the times so far.
func (l *DialLog) All() []time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.times)
}

const (
	// Megabyte is a decimal one, as for the bandwidth of a link.
	Megabyte = 1_000_000
	// BacklogRecordBytes is the size of a record, and of its batch, in a backlog.
	BacklogRecordBytes = 100_000
	// OrdinaryConnections is what a direct consumer opens to one broker: to the seed, for Fetch,
	// and for other requests.
	OrdinaryConnections = 3
)

// TCP is a link with the window of a default broker.
func TCP(roundTrip time.Duration) testnet.Shape {
	return testnet.Shape{RoundTrip: roundTrip, Window: 140_000}
}

// Backlog is a client that reads stubbed partitions through its own link.
type Backlog struct {
	DirectClient
	OrderCheck
	T    *testing.T
	Link *testnet.Link
}

// SkipLargeBacklog skips a test of a Backlog under -short.
func SkipLargeBacklog(t *testing.T) {
	t.Helper()
	kafkatest.SkipIfShort(t, "moves hundreds of megabytes")
}

// NewBacklog starts a consumer of Topic on a link of the given shape.
func NewBacklog(env *Env, shape testnet.Shape, opts ...kgo.Opt) (*Backlog, *rcconsumer.Consumer) {
	b := &Backlog{T: env.T, Link: env.NewLink()}
	b.Link.SetShape(shape)
	c := env.Consumer(append([]kgo.Opt{SeparateProcess(), kgo.ConsumeTopics(Topic), b.Link.Option()}, opts...)...)
	b.DirectClient = c
	return b, c
}

// ReadTo returns how long it took, and the longest wait for a poll.
func (b *Backlog) ReadTo(total int) (took, longest time.Duration) {
	b.T.Helper()
	began := time.Now()
	for b.Total < total {
		polled := time.Now()
		b.Poll(b.T, b.DirectClient, 0)
		longest = max(longest, time.Since(polled))
	}
	return time.Since(began), longest
}

// ExtraConnections returns the number of read-ahead's open connections.
func (b *Backlog) ExtraConnections() int { return b.Link.Traffic().Open - OrdinaryConnections }

// Fetched returns the bytes of all responses so far.
func (b *Backlog) Fetched() int64 { return b.Link.Traffic().ResponseBytes }

// ReadUntilAhead reads until ranges of full size are in flight.
func (b *Backlog) ReadUntilAhead() {
	b.T.Helper()
	b.ReadTo(b.Total + 100)
	require.Positive(b.T, b.ExtraConnections())
}
