package txncommit

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Offsets are the consumed offsets of a transaction.
type Offsets struct {
	Request *kmsg.TxnOffsetCommitRequest
	// Optional has the topics whose offsets pass only markers and aborted data. One that
	// fails is removed from Request, so that it cannot stop the others.
	Optional map[string]bool
	// Verify is called before a request is repeated for an unknown topic. It returns an
	// error for each topic that may not be the one that was consumed.
	Verify func(context.Context) (map[string]error, error)
	// Unconfirmed is set if a request by name must be preceded by Verify.
	Unconfirmed bool
}

// verify omits the optional topics that fail Verify, and returns the error of any other.
func (o Offsets) verify(ctx context.Context) error {
	failures, err := o.Verify(ctx)
	if err != nil {
		return err
	}
	for topic, failure := range failures {
		if !o.Optional[topic] {
			return failure
		}
		o.omit(topic)
	}
	return nil
}

func (o Offsets) omit(topic string) {
	o.Request.Topics = slices.DeleteFunc(o.Request.Topics, func(t kmsg.TxnOffsetCommitRequestTopic) bool { return t.Topic == topic })
	delete(o.Optional, topic)
}
