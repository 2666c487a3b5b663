package main

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/bench/internal/fill"
	"example.com/readcommitted/bench/internal/site"
)

func fakeSite(t *testing.T) *site.Site {
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1))
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	at, err := site.Connect(cluster.ListenAddrs()[0])
	require.NoError(t, err)
	t.Cleanup(func() { at.Close() })
	return at
}

// runInProcess stops a contestant after the task's last record. Each call first runs before.
func runInProcess(consume contestant, before func() error) runner {
	return func(ctx context.Context, t task) (report, error) {
		ctx, stop := context.WithTimeout(ctx, time.Minute)
		defer stop()
		var finished atomic.Int64
		start := time.Now()
		err := consume(ctx, t, func(*kgo.Record) error {
			if err := before(); err != nil {
				return err
			}
			if finished.Add(1) == t.records {
				stop()
			}
			return nil
		})
		return report{Start: start, Records: finished.Load()}, err
	}
}

func TestGoTransformersCommitEveryOutput(t *testing.T) {
	at := fakeSite(t)
	topic := fill.Keyed{Partitions: 6, Records: 2500, Keys: 500}
	require.NoError(t, at.Writer.Keyed(t.Context(), topic))
	for name, consume := range goTransformers {
		t.Run(name, func(t *testing.T) {
			var calls atomic.Int64
			job := task{brokers: at.Brokers, topic: topic.Topic(), group: name, records: 2500, pollSize: 1000, load: load{outputs: 3}}
			m, c, err := measureCommits(t.Context(), at.Writer, job, runInProcess(consume, func() error {
				if calls.Add(1) == 50 {
					return errCall
				}
				return nil
			}))
			require.NoError(t, err)
			assert.EqualValues(t, 3*2500, c.records)
			assert.WithinRange(t, c.last, m.Start, time.Now())
		})
	}
}

func TestAbortedAndOpenTransactionsDoNotCount(t *testing.T) {
	at := fakeSite(t)
	job := task{brokers: at.Brokers, group: "group", records: 100, load: load{outputs: 1}}
	var committed time.Time
	_, c, err := measureCommits(t.Context(), at.Writer, job, func(ctx context.Context, job task) (report, error) {
		producer, err := kgo.NewClient(kgo.SeedBrokers(job.brokers), kgo.TransactionalID(job.transactionalID()), kgo.DefaultProduceTopic(job.outputTopic()))
		require.NoError(t, err)
		defer producer.Close()
		write := func() {
			require.NoError(t, producer.BeginTransaction())
			for i := range 10 {
				require.NoError(t, producer.ProduceSync(ctx, kgo.KeyStringRecord(fmt.Sprint(i), "")).FirstErr())
			}
		}
		write()
		require.NoError(t, producer.EndTransaction(ctx, kgo.TryCommit))
		committed = time.Now()
		time.Sleep(5 * time.Millisecond) // later markers get a later timestamp
		write()
		require.NoError(t, producer.EndTransaction(ctx, kgo.TryAbort))
		write()
		return report{}, nil
	})
	require.NoError(t, err)
	assert.EqualValues(t, 10, c.records)
	assert.WithinRange(t, c.last, committed.Add(-time.Minute), committed)
}

func TestDelaysIncludeTheCallAndUndeliveredInputs(t *testing.T) {
	at := fakeSite(t)
	const call = 30 * time.Millisecond
	run := runInProcess(runSession, func() error {
		time.Sleep(call)
		return nil
	})
	job := task{brokers: at.Brokers, group: "group", window: time.Second, pollSize: 50, load: load{outputs: 1}}
	_, delays, err := measureDelays(t.Context(), at.Writer, liveInput, 500, job, func(ctx context.Context, job task) (report, error) {
		job.records -= 200 // stops early
		return run(ctx, job)
	})
	require.NoError(t, err)
	require.Len(t, delays, 500)
	assert.GreaterOrEqual(t, slices.Min(delays), call)
	assert.Less(t, slices.Min(delays), time.Minute)
	assert.Equal(t, undelivered, slices.Max(delays))
}

func TestFailedContestantEndsTheLiveRun(t *testing.T) {
	at := fakeSite(t)
	job := task{brokers: at.Brokers, group: "group", window: time.Hour}
	_, _, err := measureDelays(t.Context(), at.Writer, liveInput, 2000, job, func(context.Context, task) (report, error) { return report{}, errCall })
	require.ErrorIs(t, err, errCall)
}

func TestMeterWaitsForTheLastCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, err := task{records: 1, window: time.Minute, load: load{outputs: 1}}.measure(func(ctx context.Context, _ task, handle func(*kgo.Record) error) error {
			err := handle(nil)
			<-ctx.Done()
			return err
		})
		require.NoError(t, err)
		assert.Equal(t, commitWait, time.Since(r.Start))
	})
}

func TestTransformLines(t *testing.T) {
	r := row{title: "title", load: load{outputs: 10}, limit: 1000}
	m := report{Start: time.Unix(100, 0), Records: 4000, CPU: time.Second, MeanWait: wait, PeakKiB: 2048}
	assert.Equal(t, "| title | kgo, polls of 1000 | 500 | 50.0% | 4.0 | 10.00 | 250.00 | 2 |",
		r.transformLine(entry{"kgo", 1000}, m, commits{records: 20_000, last: time.Unix(104, 0)}))
	assert.Equal(t, "| title | rcworker | 7 | 20 | undelivered | 10.00 | 250.00 | 2 |",
		r.liveLine(entry{contestant: "rcworker"}, 7, m, []time.Duration{undelivered, wait, 2 * wait}))
}

func TestPatternSelectsTheTransformRows(t *testing.T) {
	o, err := parseOptions([]string{"-rows", "transform*"})
	require.NoError(t, err)
	require.Equal(t, transformRows, o.rows)
	assert.Len(t, o.rows[0].entries(o.contestants), 5)
	assert.Len(t, rows[0].entries(o.contestants), 4)
}
