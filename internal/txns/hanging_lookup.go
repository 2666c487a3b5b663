package txns

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/broker"
)

// Prove adds the proof to a hanging transaction, and returns any other unchanged. A failure becomes a doubt.
func (in *Inspector) Prove(ctx context.Context, f Finding) Finding {
	if f.Verdict != Hanging {
		return f
	}
	writtenAt, scanErr := in.openEpochs(ctx, f)
	var proof Proof
	for _, epoch := range slices.Sorted(maps.Keys(writtenAt)) {
		u := Unmarked{f.TopicPartition, f.ProducerID, epoch}
		result, err := in.outcome(ctx, u, func(*lookup, broker.Cluster) (trace, error) {
			return trace{writtenAt: writtenAt[epoch], markedAt: NotMarked}, nil
		})
		part := Part{ProducerEpoch: epoch, Result: result}
		if err != nil {
			part = unreadPart(epoch, err)
		}
		proof = append(proof, part)
	}
	if scanErr != nil {
		// The unread batches may be of one more transaction.
		proof = append(proof, unreadPart(unreadEpochs, fmt.Errorf("%s: %w", f.Name(), scanErr)))
	}
	return f.WithProof(proof)
}

func unreadPart(epoch int16, err error) Part {
	// A cluster that has never had a transaction has no history.
	lasting := broker.IsAuthorization(err) || errors.Is(err, kerr.UnknownTopicOrPartition) || errors.Is(err, errOverLimit)
	return Part{ProducerEpoch: epoch, Result: Result{Doubt: Doubt("cannot read " + err.Error())}, Failed: !lasting}
}

// openEpochs returns a record's timestamp for each epoch of an open transaction's batches, or for some after an error.
// DescribeProducers gives the first batch's offset with the last batch's epoch.
func (in *Inspector) openEpochs(ctx context.Context, f Finding) (map[int16]int64, error) {
	writtenAt := map[int16]int64{f.ProducerEpoch: f.LastTimestamp}
	cluster, err := in.metadata(ctx, []TopicPartition{f.TopicPartition})
	if err != nil {
		return writtenAt, err
	}

	complete := false
	// Retention can advance the LSO beyond the first offset.
	c := &logCursor{partition: f.Partition, next: max(f.StartOffset, f.LastStableOffset), visit: func(b batchdecode.Batch) (bool, error) {
		if b.ProducerID() == f.ProducerID && b.IsTransactional() && !b.IsControl() {
			writtenAt[b.ProducerEpoch()] = b.MaxTimestamp()
			// A broker accepts no lower epoch after a higher one, so the first batch usually settles it.
			complete = b.ProducerEpoch() >= f.ProducerEpoch-1
		}
		return !complete, nil
	}}
	left := cmp.Or(in.LookupBytes, DefaultLookupBytes)
	err = in.newLogReader(cluster, f.Topic, &left).read(ctx, []*logCursor{c}, func() int64 { return 0 })
	if err = cmp.Or(err, c.err); err == nil && !complete && c.next < c.end {
		err = errNoRecords
	}
	return writtenAt, err
}
