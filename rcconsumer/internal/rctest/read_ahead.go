package rctest

import (
	"context"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/testnet"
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
