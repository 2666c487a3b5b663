package rcconsumer

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/commitsize"
)

// sendExcess sends the leading offsets of a request until the rest is small enough for the coordinator. Like sendMixed,
// it runs inside kgo's commit.
func (cr *commitRequest) sendExcess(ctx context.Context, req *kmsg.OffsetCommitRequest) error {
	for {
		first, rest := splitCommit(req)
		if len(rest.Topics) == 0 {
			return nil
		}
		resp, err := first.RequestWith(ctx, cr.committer.c.cl)
		if err != nil {
			return err
		}
		fillTopicNames(first, resp)
		cr.settle(first, resp)

		// Offsets that are left have an error of the member or the coordinator. The others would get it too, and only
		// kgo's commit handles it.
		req.Topics = rest.Topics
		if len(first.Topics) > 0 {
			for _, t := range first.Topics {
				req.Topics = appendOffsets(req.Topics, &t, t.Partitions...)
			}
			return nil
		}
	}
}

// splitCommit returns two requests: one for the leading offsets that fit, and one for the others.
func splitCommit(req *kmsg.OffsetCommitRequest) (first, rest *kmsg.OffsetCommitRequest) {
	first = new(*req)
	first.Topics = nil
	rest = new(*req)
	rest.Topics = nil
	var size commitsize.Counter
	for _, t := range req.Topics {
		n := slices.IndexFunc(t.Partitions, func(rp kmsg.OffsetCommitRequestTopicPartition) bool {
			return !size.Fits(req.Group, t.Topic, rp.Metadata)
		})
		if n < 0 {
			n = len(t.Partitions)
		}
		first.Topics = appendTopic(first.Topics, t, t.Partitions[:n:n])
		rest.Topics = appendTopic(rest.Topics, t, t.Partitions[n:])
	}
	return first, rest
}

func appendTopic(
	topics []kmsg.OffsetCommitRequestTopic, t kmsg.OffsetCommitRequestTopic, partitions []kmsg.OffsetCommitRequestTopicPartition,
) []kmsg.OffsetCommitRequestTopic {
	if len(partitions) == 0 {
		return topics
	}
	t.Partitions = partitions
	return append(topics, t)
}
