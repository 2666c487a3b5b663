//go:build linux

package rcpostgres

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
	"example.com/readcommitted/rcconsumer"
)

// This file lets many cases share a topic of ten records and a database, each with a new group.

const firstSix, allTen = "0 1 2 3 4 5", "0 1 2 3 4 5 6 7 8 9"

func (b *bank) payTen() {
	b.db.Set("synchronous_commit", "off")
	b.payPlain(0, 10)
}

// atSix returns an Apply that inserts each offset, and calls before ahead of offset 6.
func atSix(before func(execFunc) error) func(execFunc, []*kgo.Record) error {
	return func(exec execFunc, records []*kgo.Record) error {
		for _, r := range records {
			if r.Offset == 6 {
				if err := before(exec); err != nil {
					return err
				}
			}
			if err := exec("INSERT INTO payments VALUES ($1, 'a', 1)", r.Offset); err != nil {
				return err
			}
		}
		return nil
	}
}

var insertOffsets = atSix(func(execFunc) error { return nil })

type sinkRun struct {
	*Sink
	t       *testing.T
	bank    *bank
	logFile string
	stop    func() error
}

func (b *bank) runNewGroup(t *testing.T, s service) *sinkRun {
	b.db.Exec("DELETE FROM payments; DELETE FROM rejects")
	return b.runGroup(t, s, kafkatest.Name(t))
}

func (b *bank) runGroup(t *testing.T, s service, group string, opts ...kgo.Opt) *sinkRun {
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	sink, err := s.newSink(poolConfig(t, b.url), b.topic,
		slices.Concat(b.kafka.Options(), opts, []kgo.Opt{kgo.ConsumerGroup(group), rcconsumer.WithSlog(slog.New(slog.NewTextHandler(log, nil)))})...)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	result := make(chan error, 1)
	go func() { result <- sink.Run(ctx) }()
	r := &sinkRun{Sink: sink, t: t, bank: b, logFile: log.Name(), stop: sync.OnceValue(func() error {
		cancel()
		return <-result
	})}
	t.Cleanup(func() {
		t.Log(r.stop(), "\n", r.log())
		if d, ok := sink.db.(*sqlDatabase); ok {
			_ = d.db.Close() // it fails for a broken connection
		}
		require.NoError(t, log.Close())
	})
	return r
}

func (r *sinkRun) log() string {
	text, err := os.ReadFile(r.logFile)
	require.NoError(r.t, err)
	return string(text)
}

func (r *sinkRun) awaitLog(text string) {
	servicetest.Await(r.t, text, func() bool { return strings.Contains(r.log(), text) })
}

// result waits until Run has returned or has committed all records.
func (r *sinkRun) result() error {
	servicetest.Await(r.t, "the result", func() bool {
		if !r.Health().Live {
			return true
		}
		commits, _ := r.bank.kafka.Admin().FetchOffsets(r.t.Context(), r.group)
		return r.Stats().Handled == 10 || commits[r.bank.topic][0].At == 10
	})
	return r.stop()
}

// rows returns the applied offsets, and then the rejected ones.
func (r *sinkRun) rows() string {
	return strings.ReplaceAll(r.bank.db.Exec("SELECT id FROM payments ORDER BY id; SELECT 'rejected', record_offset FROM rejects"), "\n", " ")
}
