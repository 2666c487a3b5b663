package txncommit

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Change is a committed offset that a transaction would change.
type Change struct {
	Topic     string
	Partition int32
	From, To  int64
	MemberID  string // the new commit's metadata, if it identifies this member
}

// Outcome reads from the group's offsets whether a transaction committed. They are
// part of the transaction, and a stable OffsetFetch fails until it has ended. It
// returns an error if they prove neither outcome.
func (c *Coordinator) Outcome(ctx context.Context, changes []Change) (committed bool, err error) {
	for _, change := range changes {
		var stable kmsg.OffsetFetchResponseTopicPartition
		err := c.retry(ctx, func() (err error) {
			_, _, _ = c.cl.ProducerID(ctx) // completes a pending epoch bump, which ends the transaction
			stable, err = c.fetchStable(ctx, change)
			return err
		})
		switch {
		case err != nil:
			return false, fmt.Errorf("OffsetFetch: %w", err)
		case stable.Offset == change.From:
			return false, nil
		case stable.Offset == change.To && change.MemberID != "" && stable.Metadata != nil && *stable.Metadata == change.MemberID:
			return true, nil
		}
	}
	return false, errors.New("the group's offsets prove neither a commit nor an abort")
}

func (c *Coordinator) fetchStable(ctx context.Context, change Change) (p kmsg.OffsetFetchResponseTopicPartition, err error) {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group, req.RequireStable = c.group, true
	req.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: change.Topic, Partitions: []int32{change.Partition}}}
	resp, err := req.RequestWith(ctx, c.cl)
	switch {
	case err != nil:
		return p, err
	case resp.ErrorCode != 0 || len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1:
		return p, cmp.Or(kerr.ErrorForCode(resp.ErrorCode), errors.New("the response omits the partition"))
	}
	p = resp.Topics[0].Partitions[0]
	return p, kerr.ErrorForCode(p.ErrorCode)
}
