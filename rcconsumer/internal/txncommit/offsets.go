package txncommit

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/commitsize"
)

// Partition identifies a consumed partition.
type Partition struct {
	Topic string
	ID    int32
}

// Failures holds the errors of the offsets that cannot be committed.
type Failures map[Partition]error

// Offsets are the consumed offsets of a transaction.
type Offsets struct {
	Request *kmsg.TxnOffsetCommitRequest
	// Optional reports whether an offset passes only markers and aborted data. One that
	// fails is removed from Request, so that it cannot stop the others.
	Optional func(Partition) bool
	// Verify returns an error for each offset whose topic may not be the one that was consumed.
	// all is set if a broker did not know a topic, so that earlier confirmations do not count.
	Verify func(ctx context.Context, all bool) (Failures, error)
	// Unconfirmed is set if a request by name must be preceded by Verify.
	Unconfirmed bool
}

// verify omits the optional offsets that fail Verify, and returns the error of any other.
func (o Offsets) verify(ctx context.Context, all bool) error {
	failures, err := o.Verify(ctx, all)
	if err != nil {
		return err
	}

	// Omitting an offset that acknowledges records would commit their output, and leave them to be read again.
	if err := o.firstError(failures, false); err != nil {
		return err
	}
	o.omit(failures)
	return nil
}

// firstError returns the first error among either the optional offsets or the others.
func (o Offsets) firstError(failures Failures, optional bool) error {
	for _, t := range o.Request.Topics {
		for _, rp := range t.Partitions {
			if p := (Partition{t.Topic, rp.Partition}); failures[p] != nil && o.Optional(p) == optional {
				return failures[p]
			}
		}
	}
	return nil
}

func (o Offsets) count() (n int) {
	for _, t := range o.Request.Topics {
		n += len(t.Partitions)
	}
	return n
}

// omit removes the offsets that have failed from Request, and reports whether it had any.
func (o Offsets) omit(failures Failures) bool {
	before := o.count()
	for i := range o.Request.Topics {
		t := &o.Request.Topics[i]
		t.Partitions = slices.DeleteFunc(t.Partitions, func(rp kmsg.TxnOffsetCommitRequestTopicPartition) bool {
			return failures[Partition{t.Topic, rp.Partition}] != nil
		})
	}
	o.Request.Topics = slices.DeleteFunc(o.Request.Topics, func(t kmsg.TxnOffsetCommitRequestTopic) bool { return len(t.Partitions) == 0 })
	return o.count() < before
}

// split returns Request in parts that the coordinator accepts.
func (o Offsets) split() (parts []*kmsg.TxnOffsetCommitRequest) {
	var size commitsize.Counter
	var topics []kmsg.TxnOffsetCommitRequestTopic // of the next part
	finishPart := func() {
		part := *o.Request
		part.Topics = topics
		parts = append(parts, &part)
		topics = nil
		size = commitsize.Counter{}
	}

	for _, t := range o.Request.Topics {
		for rest := t.Partitions; len(rest) > 0; {
			n := 0
			for n < len(rest) && size.Fits(o.Request.Group, t.Topic, rest[n].Metadata) {
				n++
			}
			if n > 0 {
				t.Partitions = rest[:n]
				topics = append(topics, t)
			}
			rest = rest[n:]
			if len(rest) > 0 {
				finishPart()
			}
		}
	}
	finishPart()
	return parts
}
