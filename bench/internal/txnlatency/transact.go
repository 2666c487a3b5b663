package txnlatency

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/pollloop"
	"example.com/readcommitted/rcconsumer"
)

type consumer interface {
	PollFetches(context.Context) kgo.Fetches
	Close()
}

func newConsumer(j job.Job, name string, committed bool) (consumer, error) {
	opts := pollloop.Options(j)
	if !committed {
		opts = append(opts, kgo.FetchIsolationLevel(kgo.ReadUncommitted()))
	}
	if name == "kgo" {
		return kgo.NewClient(opts...)
	}
	if !committed {
		opts = append(opts, rcconsumer.ReadUncommitted())
	}
	return rcconsumer.New(opts...)
}

type timeline struct {
	produced, ended time.Time   // just before each call
	delivered       []time.Time // by consumer
}

// transact produces one record, commits d later and waits for all consumers.
func transact(ctx context.Context, producer *kgo.Client, consumers []consumer, d time.Duration) (*timeline, error) {
	t := &timeline{delivered: make([]time.Time, len(consumers))}
	value := time.Now().String()
	group, ctx := errgroup.WithContext(ctx)
	for i, c := range consumers {
		group.Go(func() error {
			err := receive(ctx, c, value)
			t.delivered[i] = time.Now()
			return err
		})
	}
	group.Go(func() error {
		if err := producer.BeginTransaction(); err != nil {
			return err
		}
		t.produced = time.Now()
		if err := producer.ProduceSync(ctx, kgo.StringRecord(value)).FirstErr(); err != nil {
			return err
		}
		select {
		case <-time.After(d - time.Since(t.produced)):
		case <-ctx.Done():
			return ctx.Err()
		}
		t.ended = time.Now()
		return producer.EndTransaction(ctx, kgo.TryCommit)
	})
	return t, group.Wait()
}

func receive(ctx context.Context, c consumer, value string) error {
	for {
		fetches := c.PollFetches(ctx)
		switch records := fetches.Records(); {
		case fetches.Err() != nil:
			return fetches.Err()
		case len(records) == 1 && string(records[0].Value) == value:
			return nil
		case len(records) > 0:
			return errors.New("a consumer delivered an unexpected record")
		}
	}
}
