package rcworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kgovalue"
	"example.com/readcommitted/rcconsumer"
)

// This file has what the replay of a Transform needs beside that of a handler.

// abortEarlierReplay loads the producer ID. That aborts the transaction of a killed replay, which would hold back the last stable offsets.
func abortEarlierReplay(ctx context.Context, c *rcconsumer.Consumer) error {
	if _, _, err := c.Kgo().ProducerID(ctx); err != nil {
		return fmt.Errorf("the transactional ID %q (for its ACL, see docs/security.md#acls): %w", kgovalue.TransactionalID.Of(c), err)
	}
	return nil
}

// offsetsRetention returns Kafka's default for offsets.retention.minutes, unless the coordinator shows a lower value. A higher
// one may have been set after the commit expired.
func (r *replay) offsetsRetention(ctx context.Context, admin *kadm.Client) time.Duration {
	minutes := 7 * 24 * 60
	if coordinator := admin.FindGroupCoordinators(ctx, r.group)[r.group]; coordinator.Err == nil {
		configs, err := admin.DescribeBrokerConfigs(ctx, coordinator.NodeID)
		text, _ := configValue(configs, err, "offsets.retention.minutes") // an ACL or a hosted service may hide it
		if n, err := strconv.Atoi(text); err == nil && n > 0 {
			minutes = min(minutes, n)
		}
	}
	return time.Duration(minutes) * time.Minute
}

// checkExpiry refuses letters that a replay may have transformed, whose commit has expired since.
func (r *replay) checkExpiry(ctx context.Context, admin *kadm.Client) error {
	retention := r.offsetsRetention(ctx, admin)
	recent, err := r.list(ctx, func(ctx context.Context, topics ...string) (kadm.ListedOffsets, error) {
		return admin.ListOffsetsAfterMilli(ctx, time.Now().Add(-retention).UnixMilli(), topics...)
	})
	commits, commitsErr := admin.FetchOffsets(ctx, r.group)
	if err := cmp.Or(err, commitsErr); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return fmt.Errorf("checking the commits of %s: %w", r.group, err)
	}
	for id, first := range recent {
		if commit, ok := commits.Lookup(r.topic, id); (!ok || commit.At < 0) && r.logStarts[id].Offset < first.Offset {
			return fmt.Errorf("partition %d has letters that are older than %v, and %s has no commit; if that has expired, their outputs would repeat. "+
				"Pass the time of the oldest letter that no replay has handled, or time.Unix(0, 0) if there was no replay. "+
				"Earlier letters are then skipped, and the outputs of later ones that a replay has handled repeat", id, retention, r.group)
		}
	}
	return nil
}

// inputToLimit returns atLimit as an input without outputs, unless the commit has passed it. A session commits past
// markers only up to the next polled record, which is never committed if it is too new.
func (w *Worker) inputToLimit(atLimit *kgo.Record) []*kgo.Record {
	if pos, _ := w.consumer.Position(atLimit.Topic, atLimit.Partition); pos.Committed > atLimit.Offset {
		return nil
	}
	settle(atLimit, new(atomic.Int64)) // so that it reaches neither the transform nor a count
	return []*kgo.Record{atLimit}
}

// isInputToLimit recognizes the result of inputToLimit, because every polled letter has a leader epoch.
func (w *Worker) isInputToLimit(r *kgo.Record) bool { return w.replay != nil && r.LeaderEpoch < 0 }
