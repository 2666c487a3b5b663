package rckafkago_test

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"

	"example.com/readcommitted/rckafkago"
)

// anyReader is what the programs use of either reader.
type anyReader interface {
	ReadMessage(context.Context) (kafka.Message, error)
	FetchMessage(context.Context) (kafka.Message, error)
	CommitMessages(context.Context, ...kafka.Message) error
	SetOffset(int64) error
	SetOffsetAt(context.Context, time.Time) error
	Offset() int64
	Lag() int64
	ReadLag(context.Context) (int64, error)
	Close() error
}

type constructor func(kafka.ReaderConfig) anyReader

func oldReader(config kafka.ReaderConfig) anyReader { return kafka.NewReader(config) }
func newReader(config kafka.ReaderConfig) anyReader { return rckafkago.NewReader(config) }

// groupProgram processes n messages as the member of a group.
type groupProgram func(ctx context.Context, r anyReader, n int) ([]kafka.Message, error)

func autoCommit(ctx context.Context, r anyReader, n int) (messages []kafka.Message, err error) {
	for range n {
		m, err := r.ReadMessage(ctx)
		if err != nil {
			return messages, err
		}
		messages = append(messages, m)
	}
	return messages, nil
}

// commitInWorkers gives each partition a worker, which commits every message that it processes.
func commitInWorkers(ctx context.Context, r anyReader, n int) (messages []kafka.Message, err error) {
	var (
		queues  [programPartitions]chan kafka.Message
		workers sync.WaitGroup
		mu      sync.Mutex
	)
	for i := range queues {
		queues[i] = make(chan kafka.Message, 4)
		workers.Go(func() {
			for m := range queues[i] {
				commitErr := r.CommitMessages(ctx, m)
				mu.Lock()
				messages = append(messages, m)
				err = errors.Join(err, commitErr)
				mu.Unlock()
			}
		})
	}
	var fetchErr error
	for range n {
		var m kafka.Message
		m, fetchErr = r.FetchMessage(ctx)
		if fetchErr != nil {
			break
		}
		queues[m.Partition] <- m
	}
	for _, queue := range queues {
		close(queue)
	}
	workers.Wait()
	return messages, errors.Join(err, fetchErr)
}

// replay is the result of reading a partition from one position.
type replay struct {
	Messages              []kafka.Message
	FirstOffset, FirstLag int64
	FinalOffset, FinalLag int64
}

// replayPartition reads a partition from the reader's offset until no lag remains.
func replayPartition(ctx context.Context, r anyReader) (result replay, err error) {
	result.FirstOffset = r.Offset()
	if result.FirstLag, err = r.ReadLag(ctx); err != nil {
		return result, err
	}
	for lag := result.FirstLag; lag > 0; lag = r.Lag() {
		m, err := r.ReadMessage(ctx)
		if err != nil {
			return result, err
		}
		result.Messages = append(result.Messages, m)
	}
	result.FinalOffset = r.Offset()
	result.FinalLag, err = r.ReadLag(ctx)
	return result, err
}
