package main

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"example.com/readcommitted/bench/internal/fill"
)

const (
	// warmUpRecords reach every partition. The measured input starts once their outputs have arrived, so
	// that it does not wait for the contestant to start and join its group.
	warmUpRecords = 100
	// undelivered is the delay of an input whose output has not arrived by the end of the run.
	undelivered time.Duration = math.MaxInt64
)

// measureDelays writes to a new topic for the task's window, while a contestant runs. For each input, it
// returns the time from its write until a read_committed consumer has its output.
func measureDelays(ctx context.Context, w *fill.Writer, input fill.Keyed, rate int, t task, run runner) (m report, delays []time.Duration, err error) {
	records := max(1, int(t.window.Seconds()*float64(rate)))
	t.topic = t.group + "-input"
	t.records = int64(warmUpRecords + records)
	t.window = 3*t.window + commitWait // for a contestant that falls behind; the others end with the input
	for _, topic := range []string{t.topic, t.outputTopic()} {
		if _, err := w.Open(ctx, topic, input.Partitions); err != nil {
			return m, nil, err
		}
	}
	if err := w.Live(ctx, t.topic, input.Keys, warmUpRecords, rate); err != nil {
		return m, nil, err
	}

	tasks, ctx := errgroup.WithContext(ctx)
	running, exited := context.WithCancel(ctx)
	defer exited()
	warm := make(chan struct{})
	tasks.Go(func() (err error) {
		m, err = run(ctx, t)
		if err == nil { // an error ends running too, but only once it is the group's
			exited()
		}
		return err
	})
	tasks.Go(func() (err error) {
		delays, err = t.readDelays(running, warm)
		return err
	})
	tasks.Go(func() error {
		select {
		case <-warm:
			return w.Live(ctx, t.topic, input.Keys, records, rate)
		case <-running.Done():
			return errors.New("did not commit the warm-up records")
		}
	})
	if err := tasks.Wait(); err != nil {
		return m, nil, err
	}
	if len(delays) > records {
		return m, nil, errors.New("committed more outputs than inputs")
	}
	return m, append(delays, slices.Repeat([]time.Duration{undelivered}, records-len(delays))...), nil
}

// readDelays reads the output until ctx is done. It closes warm after the warm-up records, which it leaves out.
func (t task) readDelays(ctx context.Context, warm chan<- struct{}) (delays []time.Duration, err error) {
	reader, err := t.outputReader()
	if err != nil {
		return nil, err
	}
	defer reader.Close()
	read := 0
	for ctx.Err() == nil {
		fetches := reader.PollFetches(ctx)
		now := time.Now()
		if err := fetches.Err(); err != nil && ctx.Err() == nil {
			return nil, err
		}
		for r := range fetches.RecordsAll() {
			read++
			switch {
			case read == warmUpRecords:
				close(warm)
			case read > warmUpRecords:
				delays = append(delays, now.Sub(fill.WrittenAt(r.Value)))
			}
		}
	}
	return delays, nil
}
