package rcconsumer_test

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kafkatest"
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
	got             map[int32]*assignmentRun
	stats           map[int32]rcconsumer.PartitionStats
}

// startDirect starts a direct consumer at the beginning of the topic.
func (x *chaos) startDirect(label string, maxRecords int, opts ...kgo.Opt) *directReader {
	d := &directReader{x: x, label: label, got: map[int32]*assignmentRun{}}
	base := []kgo.Opt{
		kgo.SeedBrokers(x.cluster.Addrs()...), kgo.MetadataMinAge(50 * time.Millisecond), kgo.ConsumeTopics(x.topic),
		rcconsumer.WithHooks(&chaosHooks{x, label}), d.logger(),
	}
	var err error
	d.c, err = rcconsumer.New(append(base, opts...)...)
	require.NoError(x.t, err)
	var ctx context.Context
	ctx, d.cancel = context.WithCancel(x.t.Context())
	d.wg.Go(func() {
		for ctx.Err() == nil {
			d.record(ctx, d.c.PollRecords(ctx, maxRecords))
		}
	})
	return d
}

func (d *directReader) record(ctx context.Context, fetches kgo.Fetches) {
	if ctx.Err() == nil {
		fetches.EachError(func(_ string, partition int32, err error) {
			d.x.errorf("%s: partition %d: %v", d.label, partition, err)
		})
	}
	fetches.EachRecord(func(r *kgo.Record) {
		s := d.got[r.Partition]
		if s == nil {
			s = &assignmentRun{member: d.label}
			d.got[r.Partition] = s
		}
		d.x.recordDelivery(s, r)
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

func (d *directReader) runs(partition int32) []assignmentRun {
	if s := d.got[partition]; s != nil {
		return []assignmentRun{*s}
	}
	return nil
}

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

func (h *chaosHooks) OnAnomaly(a rcconsumer.Anomaly) { h.x.errorf("%s: anomaly %+v", h.label, a) }

func (h *chaosHooks) OnOffsetReset(_ string, partition int32, from, to int64) {
	h.x.errorf("%s: partition %d was reset from %d to %d", h.label, partition, from, to)
}
