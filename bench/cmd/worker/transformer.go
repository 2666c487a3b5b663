package main

import (
	"context"
	"errors"
	"math"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker"
)

// goTransformers are the contestants for a task with outputs. They commit those with the offsets.
var goTransformers = map[string]contestant{"rcworker": runTransformWorker, "kgo": runSession}

func (t task) outputTopic() string { return t.group + "-output" }

func (t task) transactionalID() string { return t.group }

func (t task) outputsOf(r *kgo.Record) []*kgo.Record {
	outputs := make([]*kgo.Record, t.outputs)
	for i := range outputs {
		outputs[i] = kgo.KeySliceRecord(r.Key, r.Value)
	}
	return outputs
}

func (t task) transformOptions(more ...kgo.Opt) []kgo.Opt {
	return t.options(append(more, kgo.TransactionalID(t.transactionalID()), kgo.DefaultProduceTopic(t.outputTopic()))...)
}

func runTransformWorker(ctx context.Context, t task, handle func(*kgo.Record) error) error {
	transform := func(_ context.Context, r *kgo.Record) ([]*kgo.Record, error) {
		if err := handle(r); err != nil {
			return nil, err
		}
		return t.outputsOf(r), nil
	}
	w, err := rcworker.New(rcworker.Config{Concurrency: concurrency, Retries: math.MaxInt, Transform: transform}, t.transformOptions(discardLog())...)
	if err != nil {
		return err
	}
	return w.Run(ctx)
}

// runSession commits each poll of kgo's GroupTransactSession in one transaction, after splitting it into lanes.
func runSession(ctx context.Context, t task, handle func(*kgo.Record) error) error {
	session, err := kgo.NewGroupTransactSession(t.transformOptions(kgo.FetchIsolationLevel(kgo.ReadCommitted()))...)
	if err != nil {
		return err
	}
	defer session.Close()
	lanes := newLanes(t.byPartition)
	for ctx.Err() == nil {
		fetches := session.PollRecords(ctx, t.pollSize)
		if err := fetches.Err(); err != nil && ctx.Err() == nil {
			return err
		}
		if fetches.NumRecords() == 0 {
			continue
		}
		lanes.add(fetches)
		if err := t.transact(context.WithoutCancel(ctx), session, lanes, handle); err != nil {
			return err
		}
	}
	return nil
}

// transact empties the lanes in one transaction. After an abort, the session polls their records again.
func (t task) transact(ctx context.Context, session *kgo.GroupTransactSession, lanes *lanes, handle func(*kgo.Record) error) error {
	if err := session.Begin(); err != nil {
		return err
	}
	produced := kgo.AbortingFirstErrPromise(session.Client())
	lanes.empty(func(r *kgo.Record) error {
		if err := handle(r); err != nil {
			return err
		}
		for _, output := range t.outputsOf(r) {
			session.Produce(ctx, output, produced.Promise())
		}
		return nil
	})
	flushErr := session.Client().Flush(ctx) // or the last outputs would linger
	if err := errors.Join(flushErr, produced.Err()); err != nil {
		return err
	}
	_, err := session.End(ctx, kgo.TryCommit)
	return err
}
