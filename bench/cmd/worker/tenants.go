package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"example.com/readcommitted/bench/internal/fill"
)

// This file measures how long other keys wait for one that fails or has a burst. A contestant prints a line
// for each handled record. Its successor takes over after two thirds of the window, as at a deploy.

// clients/parallel/Parallel.java repeats the first three.
const (
	tenantHandlers = 64
	badKey         = "bad"
	handledPrefix  = "handled "

	tenantRate   = 1000
	burstRecords = 6000
	lateAfter    = 5 * time.Second
	// isolatedContestant is rcworker with IsolateKeys.
	isolatedContestant = "isolated"
)

var tenantInput = fill.Keyed{Partitions: 3, Keys: 500, HotPercent: 2}

var tenantRows = []row{
	{"key-fails", "it fails", tenantInput, load{wait: wait, stops: true, tenants: true, badKeyFails: true}, 0, "with IsolateKeys, none late or repeated"},
	{"key-burst", "it writes 6,000 records at once", tenantInput, load{wait: wait, stops: true, tenants: true}, 0, "with IsolateKeys, none late or repeated"},
}

const tenantHeader = `| One key | Contestant | Other keys' records that wait over 5 s | Repeats at a deploy | Stop, s | Peak MiB |
|---|---|--:|--:|--:|--:|`

type recordID struct {
	partition int32
	offset    int64
}

// ledger has the times of records. It is the standard output of the contestants.
type ledger struct {
	mu      sync.Mutex
	written map[recordID]time.Time // without those of badKey
	handled map[recordID]time.Time // the first time
	repeats int
	partial []byte        // an incomplete line
	begun   chan struct{} // closed at the first handled record
}

func newLedger() *ledger {
	return &ledger{written: map[recordID]time.Time{}, handled: map[recordID]time.Time{}, begun: make(chan struct{})}
}

func (l *ledger) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.partial = append(l.partial, p...)
	end := bytes.LastIndexByte(l.partial, '\n') + 1
	for line := range strings.Lines(string(l.partial[:end])) {
		var id recordID
		if _, err := fmt.Sscanf(line, handledPrefix+"%d %d", &id.partition, &id.offset); err != nil {
			continue
		}
		if len(l.handled) == 0 {
			close(l.begun)
		}
		if l.handled[id].IsZero() {
			l.handled[id] = time.Now()
		} else {
			l.repeats++
		}
	}
	l.partial = l.partial[end:]
	return len(p), nil
}

// late returns the share of the records that have waited for over lateAfter, of those that could have.
func (l *ledger) late(end time.Time) float64 {
	var late, all float64
	for id, written := range l.written {
		if end.Sub(written) <= lateAfter {
			continue
		}
		all++
		if handled := l.handled[id]; handled.IsZero() || handled.Sub(written) > lateAfter {
			late++
		}
	}
	return late / all
}

// feed writes the input until ctx is done.
func (l *ledger) feed(ctx context.Context, producer *kgo.Client, t task) error {
	const interval = 20 * time.Millisecond
	random := rand.New(rand.NewPCG(1, 2))
	burst := burstRecords
	for tick := time.Tick(interval); ctx.Err() == nil; <-tick {
		var records []*kgo.Record
		for range tenantRate * interval / time.Second {
			key := fmt.Sprint("key-", random.IntN(tenantInput.Keys))
			if random.IntN(100) < tenantInput.HotPercent {
				key = badKey
			}
			records = append(records, kgo.KeySliceRecord([]byte(key), make([]byte, 100)))
		}
		for ; burst > 0 && !t.badKeyFails; burst-- {
			records = append(records, kgo.KeySliceRecord([]byte(badKey), make([]byte, 100)))
		}
		now := time.Now()
		if err := producer.ProduceSync(context.WithoutCancel(ctx), records...).FirstErr(); err != nil {
			return err
		}
		l.mu.Lock()
		for _, r := range records {
			if string(r.Key) != badKey {
				l.written[recordID{r.Partition, r.Offset}] = now
			}
		}
		l.mu.Unlock()
	}
	return nil
}

func (r row) measureTenants(ctx context.Context, w *fill.Writer, e entry, t task, run runner) (string, error) {
	l := newLedger()
	t.topic = t.group + "-input"
	t.progress = l
	if _, err := w.Open(ctx, t.topic, r.topic.Partitions); err != nil {
		return "", err
	}
	producer, err := kgo.NewClient(kgo.SeedBrokers(t.brokers), kgo.DefaultProduceTopic(t.topic), kgo.ProducerLinger(0))
	if err != nil {
		return "", err
	}
	defer producer.Close()
	if err := producer.ProduceSync(ctx, kgo.KeyStringRecord("first", "")).FirstErr(); err != nil {
		return "", err
	}

	tasks, ctx := errgroup.WithContext(ctx)
	running, exited := context.WithCancel(ctx)
	defer exited()
	tasks.Go(func() error {
		select {
		case <-l.begun:
			return l.feed(running, producer, t)
		case <-running.Done():
			return nil
		}
	})
	first, second := t, t
	first.window = 2 * t.window / 3
	second.window = t.window / 3
	second.stops = false
	m, err := run(ctx, first)
	var last report
	if err == nil {
		last, err = run(ctx, second)
	}
	exited()
	if err := errors.Join(err, tasks.Wait()); err != nil {
		return "", err
	}
	return fmt.Sprintf("| %s | %s | %.1f%% | %d | %s | %d |", r.title, e, 100*l.late(last.Start.Add(last.Wall)), l.repeats, m.stopText(), m.PeakKiB>>10), nil
}
