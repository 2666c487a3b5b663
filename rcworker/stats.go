package rcworker

import (
	"cmp"
	"log/slog"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// Stats is the result of [Worker.Stats]. Later versions may add fields.
type Stats struct {
	// Handled counts the records for which a handler has returned nil, and Accepted those for which
	// OnFailure has. Failures counts the records of failed attempts.
	Handled, Accepted, Failures int64

	Running    int   // handlers
	Unfinished Limit // the amount that counts against [Config.MaxUnfinished]
	// Oldest has an entry for each partition with a record that was started and is not finished. The
	// oldest comes first.
	Oldest []Pending
}

// Pending describes a record that is being handled, or waits for a retry.
type Pending struct {
	Topic     string
	Partition int32
	Offset    int64
	Age       time.Duration // since its first attempt began
	Attempts  int           // including a running one
}

type counts struct{ handled, accepted, failures int64 }

func (c *counts) add(o outcome, records int) {
	switch n := int64(records); o {
	case handled:
		c.handled += n
	case accepted:
		c.accepted += n
		c.failures += n
	case retried, failed:
		c.failures += n
	case cancelled:
	}
}

// Stats returns the worker's counters, and the records that have taken longest. It sends no request.
func (w *Worker) Stats() Stats {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := Stats{
		Handled: w.counts.handled, Accepted: w.counts.accepted, Failures: w.counts.failures,
		Running: w.tracker.Running(), Unfinished: Limit(w.tracker.Unfinished()),
	}
	now := w.now()
	for _, a := range w.tracker.Oldest() {
		s.Oldest = append(s.Oldest, Pending{Topic: a.Topic, Partition: a.Partition, Offset: a.Offset, Age: now - a.StartedAt, Attempts: a.Attempts})
	}
	slices.SortFunc(s.Oldest, func(a, b Pending) int {
		return cmp.Or(cmp.Compare(b.Age, a.Age), cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return s
}

// maxStuckLines limits the partitions of one report.
const maxStuckLines = 10

func (w *Worker) logStuck() {
	stuck := slices.DeleteFunc(w.Stats().Oldest, func(p Pending) bool { return p.Age < w.cfg.StuckAfter })
	for _, p := range stuck[:min(len(stuck), maxStuckLines)] {
		w.log.warn("a record is stuck in its handler", "topic", p.Topic, "partition", p.Partition, "offset", p.Offset,
			"age", p.Age.Round(time.Millisecond), "attempts", p.Attempts, "stuck_partitions", len(stuck))
	}
}

// logger has at most one of its fields.
type logger struct {
	slog *slog.Logger
	kgo  kgo.Logger
}

func loggerOf(opts *rcconsumer.Options) logger {
	if l := optValue[*slog.Logger](opts, "WithSlog"); l != nil {
		return logger{slog: l}
	}
	return logger{kgo: optValue[kgo.Logger](opts, "WithLogger")}
}

func (l logger) warn(msg string, keyvals ...any) {
	switch {
	case l.kgo == nil:
		cmp.Or(l.slog, slog.Default()).Warn(msg, keyvals...)
	case l.kgo.Level() >= kgo.LogLevelWarn:
		l.kgo.Log(kgo.LogLevelWarn, msg, keyvals...)
	}
}
