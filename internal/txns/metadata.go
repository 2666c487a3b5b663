package txns

import (
	"cmp"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// metadata bypasses kgo's cache. A nil scope requests all topics, and an empty one
// only the brokers.
func (in *Inspector) metadata(ctx context.Context, scope []TopicPartition) (resp *kmsg.MetadataResponse, err error) {
	req := kmsg.NewPtrMetadataRequest()
	if scope != nil {
		req.Topics = []kmsg.MetadataRequestTopic{}
	}
	seen := make(map[string]bool)
	for _, tp := range scope {
		if !seen[tp.Topic] {
			seen[tp.Topic] = true
			req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &tp.Topic})
		}
	}
	for range maxAttempts { // kgo picks another broker each time
		if resp, err = req.RequestWith(ctx, bounded(in.Client.Request)); !errors.Is(err, errTimeout) {
			break
		}
	}
	if err == nil && len(resp.Brokers) == 0 {
		err = errOmitted
	}
	return resp, wrap(kmsg.Metadata, AnyBroker, err)
}

// brokers returns the IDs of the live brokers, at least one.
func (in *Inspector) brokers(ctx context.Context) (ids []int32, err error) {
	meta, err := in.metadata(ctx, []TopicPartition{})
	if err != nil {
		return nil, err
	}
	for _, b := range meta.Brokers {
		ids = append(ids, b.NodeID)
	}
	return ids, nil
}

// groupByLeader returns the partitions of scope for each leader, grouped by topic,
// and a finding for each that has no leader.
func groupByLeader(resp *kmsg.MetadataResponse, scope []TopicPartition) (led map[int32][]TopicPartition, failed []Finding) {
	led = make(map[int32][]TopicPartition)
	fail := func(tp TopicPartition, err error) {
		failed = append(failed, newFinding(tp, -1).failed(wrap(kmsg.Metadata, AnyBroker, err)))
	}
	wanted := make(map[TopicPartition]bool, len(scope))
	for _, tp := range scope {
		wanted[tp] = true
	}
	topicErrs := make(map[string]error)
	for _, t := range resp.Topics {
		if t.Topic == nil {
			continue
		}
		topic := TopicPartition{*t.Topic, AllPartitions}
		if scope == nil {
			wanted[topic] = true
		}
		if topicErrs[topic.Topic] = kerr.ErrorForCode(t.ErrorCode); t.ErrorCode != 0 {
			continue
		}
		for _, p := range t.Partitions {
			tp := TopicPartition{topic.Topic, p.Partition}
			switch {
			case !wanted[topic] && !wanted[tp]:
			case p.Leader < 0:
				fail(tp, kerr.LeaderNotAvailable)
			default:
				led[p.Leader] = append(led[p.Leader], tp)
			}
			delete(wanted, tp)
		}
		delete(wanted, topic)
	}
	for tp := range wanted {
		fail(tp, cmp.Or[error](topicErrs[tp.Topic], kerr.UnknownTopicOrPartition))
	}
	return led, failed
}
