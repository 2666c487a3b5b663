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
	traces, scanErr := in.openEpochs(ctx, f)
	var proof Proof
	for _, epoch := range slices.Sorted(maps.Keys(traces)) {
		u := Unmarked{f.TopicPartition, f.ProducerID, epoch}
		result, err := in.outcome(ctx, u, func(*lookup, broker.Cluster) (trace, error) { return traces[epoch], nil })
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
	if len(proof.discardable()) > 0 { // it can take a long read, which no other advice needs
		in.locate(ctx, f, proof)
	}
	return f.WithProof(proof)
}

func unreadPart(epoch int16, err error) Part {
	return Part{ProducerEpoch: epoch, Result: Result{Doubt: Doubt("cannot read " + err.Error())}, Failed: WorthAnotherLookup(err)}
}

// WorthAnotherLookup reports whether the error of a lookup is an outage, and not a property of the cluster.
func WorthAnotherLookup(err error) bool {
	// A cluster that has never had a transaction has no history.
	return !broker.IsAuthorization(err) && !errors.Is(err, kerr.UnknownTopicOrPartition) && !errors.Is(err, errOverLimit)
}

// openEpochs returns a trace for each epoch of an open transaction's batches, or for some after an error.
// DescribeProducers gives the first batch's offset with the last batch's epoch.
func (in *Inspector) openEpochs(ctx context.Context, f Finding) (map[int16]trace, error) {
	traces := map[int16]trace{f.ProducerEpoch: {writtenAt: f.LastTimestamp, newestAt: f.LastTimestamp, markedAt: NotMarked}}
	err := in.readOpen(ctx, f, func(b batchdecode.Batch) (more bool) {
		epoch := b.ProducerEpoch()
		traces[epoch] = trace{writtenAt: b.MaxTimestamp(), newestAt: max(traces[epoch].newestAt, b.MaxTimestamp()), markedAt: NotMarked}
		// A broker accepts no lower epoch after a higher one, so the first batch usually settles it.
		return epoch < f.ProducerEpoch-1
	})
	return traces, err
}

// locate sets the offsets of the parts. Where the read fails or reaches its limit, they enclose all the unread offsets.
func (in *Inspector) locate(ctx context.Context, f Finding, proof Proof) {
	type offsets struct{ first, last int64 }
	read := make(map[int16]offsets)
	latestEpoch := int16(-1)
	err := in.readOpen(ctx, f, func(b batchdecode.Batch) (more bool) {
		latestEpoch = b.ProducerEpoch()
		o, known := read[latestEpoch]
		if !known {
			o.first = max(b.BaseOffset(), f.firstRetained())
		}
		o.last = b.LastOffset()
		read[latestEpoch] = o
		isProducersLast := latestEpoch == f.ProducerEpoch && b.BaseSequence()+int32(b.LastOffset()-b.BaseOffset()) == f.lastSequence
		return !isProducersLast
	})

	for i := range proof {
		part := &proof[i]
		o, known := read[part.ProducerEpoch]
		if !known {
			o.first = f.firstRetained()
		}
		if !known || err != nil && part.ProducerEpoch == latestEpoch {
			o.last = f.HighWatermark - 1
		}
		part.First = o.first
		part.Last = o.last
	}
}

// firstRetained returns the first offset of an open transaction. Retention can advance the LSO beyond its start.
func (f Finding) firstRetained() int64 { return max(f.StartOffset, f.LastStableOffset) }

// readOpen visits the data batches of an open transaction's producer, until visit needs no more or the log ends.
func (in *Inspector) readOpen(ctx context.Context, f Finding, visit func(batchdecode.Batch) (more bool)) error {
	cluster, err := in.metadata(ctx, []TopicPartition{f.TopicPartition})
	if err != nil {
		return err
	}

	more := true
	c := &logCursor{partition: f.Partition, next: f.firstRetained(), visit: func(b batchdecode.Batch) (bool, error) {
		if b.ProducerID() == f.ProducerID && b.IsTransactional() && !b.IsControl() {
			more = visit(b)
		}
		return more, nil
	}}
	left := cmp.Or(in.LookupBytes, DefaultLookupBytes)
	err = in.newLogReader(cluster, f.Topic, &left).read(ctx, []*logCursor{c}, func() int64 { return 0 })
	if err = cmp.Or(err, c.err); err == nil && more && c.next < c.end {
		err = errNoRecords
	}
	return err
}
