package rcworker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/internal/kgovalue"
)

// This file checks that the dead-letter topic exists, and follows it to a new topic ID.

const (
	// A topic is missing after missingTopicChecks responses, because a broker may not know a new one yet. They take
	// 12 s, which a transform's output waits too.
	missingTopicChecks = 25
	topicCheckInterval = 500 * time.Millisecond
)

// checkTopic returns an error if the topic is missing or forbidden. It waits for the cluster until ctx is done.
func (d *deadLetterWriter) checkTopic(ctx context.Context) error {
	topic := kmsg.NewMetadataRequestTopic()
	topic.Topic = &d.topic
	for refusals := 0; ctx.Err() == nil; contexts.Sleep(ctx, topicCheckInterval) {
		req := kmsg.NewPtrMetadataRequest()
		req.Topics = []kmsg.MetadataRequestTopic{topic}
		req.AllowAutoTopicCreation = kgovalue.AllowAutoTopicCreation.Of(d.client)
		resp, err := req.RequestWith(ctx, d.client)
		if err != nil || len(resp.Topics) == 0 { // polls and Health report why
			continue
		}
		err = kerr.ErrorForCode(resp.Topics[0].ErrorCode)
		if err == nil || (kerr.IsRetriable(err) && !isMissingTopic(err)) {
			return nil
		}
		refusals++
		if refusals == missingTopicChecks {
			return fmt.Errorf("rcworker: DeadLetterTopic %q: %w", d.topic, err)
		}
	}
	return nil
}

// reopenTopic lets kgo write to a topic that was recreated, or that is now on another cluster. kgo keeps a topic's
// first ID until a purge. It waits for the cluster until ctx is done.
//
// A purge restarts the producer's sequence numbers. A log that has seen them before, as after a return to the first
// cluster, discards such a batch as a duplicate, and acknowledges it with its old offset. The end offsets reveal that.
func (d *deadLetterWriter) reopenTopic(ctx context.Context) error {
	for ; ctx.Err() == nil; contexts.Sleep(ctx, topicCheckInterval) {
		if err := d.checkTopic(ctx); err != nil {
			return err
		}
		ends, err := kadm.NewClient(d.client.Kgo()).ListEndOffsets(ctx, d.topic)
		if err == nil && ends.Error() == nil {
			d.client.PurgeTopicsFromProducing(d.topic)
			d.endsAtPurge = ends[d.topic]
			return nil
		}
	}
	return ctx.Err()
}

var errDiscarded = errors.New("the broker has discarded the record as a duplicate")

// checkAppended takes each acknowledged record, in the order of its partition; see reopenTopic.
func (d *deadLetterWriter) checkAppended(r *kgo.Record) error {
	if end, unproven := d.endsAtPurge[r.Partition]; unproven && r.Offset < end.Offset {
		return errDiscarded
	}
	delete(d.endsAtPurge, r.Partition) // the broker now follows the new sequence numbers
	return nil
}
