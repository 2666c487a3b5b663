package harnesstest

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/mutant"
)

// WithoutAPIs returns a fault that removes the given APIs from ApiVersions
// responses.
func WithoutAPIs(keys ...kmsg.Key) mutant.Fault {
	return mutant.Fault{Keys: []kmsg.Key{kmsg.ApiVersions}, Response: func(c *mutant.Call) {
		resp := c.Response.(*kmsg.ApiVersionsResponse)
		resp.ApiKeys = slices.DeleteFunc(resp.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool {
			return slices.Contains(keys, kmsg.Key(k.ApiKey))
		})
	}}
}

// DelayedOffsetCommits returns a fault that keeps a transaction's offset commits
// pending for the given duration after EndTxn is acknowledged.
func DelayedOffsetCommits(duration time.Duration) mutant.Fault {
	return EditOffsetsAfterEndTxn(duration, func(stable bool, p *kmsg.OffsetFetchResponseGroupTopicPartition) {
		if stable {
			p.ErrorCode = kerr.UnstableOffsetCommit.Code
			p.Offset = -1
		}
	})
}

// EditOffsetsAfterEndTxn returns a fault that modifies a group's OffsetFetch
// responses for the given duration after a transaction with offsets for that
// group ends. It calls edit for each partition, with the request's RequireStable
// flag.
func EditOffsetsAfterEndTxn(duration time.Duration, edit func(stable bool, p *kmsg.OffsetFetchResponseGroupTopicPartition)) mutant.Fault {
	groups := map[string]string{}   // by transactional ID
	until := map[string]time.Time{} // by group
	return mutant.Fault{Keys: []kmsg.Key{kmsg.TxnOffsetCommit, kmsg.EndTxn, kmsg.OffsetFetch}, Response: func(c *mutant.Call) {
		switch req := c.Request.(type) {
		case *kmsg.TxnOffsetCommitRequest:
			groups[req.TransactionalID] = req.Group
		case *kmsg.EndTxnRequest:
			until[groups[req.TransactionalID]] = time.Now().Add(duration)
		case *kmsg.OffsetFetchRequest:
			resp := c.Response.(*kmsg.OffsetFetchResponse)
			for g := range resp.Groups {
				for i := range resp.Groups[g].Topics {
					for k := range resp.Groups[g].Topics[i].Partitions {
						if time.Now().Before(until[resp.Groups[g].Group]) {
							edit(req.RequireStable, &resp.Groups[g].Topics[i].Partitions[k])
						}
					}
				}
			}
		}
	}}
}

// ThrottledFetchResponse returns a response to req with no records and the given
// throttle time.
func ThrottledFetchResponse(millis int32, req *kmsg.FetchRequest) *kmsg.FetchResponse {
	resp := kmsg.NewPtrFetchResponse()
	resp.ThrottleMillis = millis
	for _, topic := range req.Topics {
		rt := kmsg.NewFetchResponseTopic()
		rt.Topic = topic.Topic
		rt.TopicID = topic.TopicID
		for _, p := range topic.Partitions {
			rp := kmsg.NewFetchResponseTopicPartition()
			rp.Partition = p.Partition
			rp.HighWatermark = -1
			rt.Partitions = append(rt.Partitions, rp)
		}
		resp.Topics = append(resp.Topics, rt)
	}
	return resp
}
