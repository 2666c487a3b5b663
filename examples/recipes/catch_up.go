package recipes

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

// CatchUp runs w until its group has committed all records of topic that are readable now.
func CatchUp(ctx context.Context, w *rcworker.Worker, topic string) error {
	ctx, stop := context.WithCancel(ctx)
	result := make(chan error, 1)
	go func() {
		result <- w.Run(ctx)
		stop()
	}()
	err := awaitCommits(ctx, w.Consumer(), topic)
	stop()
	return errors.Join(<-result, err)
}

func awaitCommits(ctx context.Context, c *rcconsumer.Consumer, topic string) error {
	if !reflect.ValueOf(c.OptValue("AdjustFetchOffsetsFn")).IsNil() {
		return errors.New("the group's commits prove nothing if the offsets are stored elsewhere")
	}
	ends, err := kadm.NewClient(c.Kgo()).ListCommittedOffsets(ctx, topic) // the last stable offsets
	if err := errors.Join(err, ends.Error()); err != nil {
		return err
	}
	var holds error
	for partition, end := range ends[topic] {
		for {
			p, _ := c.Position(topic, partition)
			done := max(p.Committed, p.LogStartOffset)
			reached := done >= end.Offset || p.CaughtUp() && done == p.Next // compaction can remove the end
			if reached && done <= p.HighWatermark {                         // a higher commit predates a truncation
				break
			}
			if p.Hold != nil && done == p.Next { // a marker is missing, so the partition goes no further
				holds = errors.Join(holds, p.Hold)
				break
			}
			select {
			case <-ctx.Done():
				return fmt.Errorf("partition %d has not caught up: %w", partition, ctx.Err())
			case <-time.After(time.Second):
			}
		}
	}
	return holds
}
