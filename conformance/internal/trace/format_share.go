package trace

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/wire"
)

// describeShare formats the parameters and the result of a share group's request. It returns "" for
// other APIs.
func describeShare(e *wire.Exchange) string {
	switch resp := e.Response.(type) {
	case *kmsg.ShareGroupHeartbeatResponse:
		return fmt.Sprintf(": %s member epoch %d", wire.ErrorName(resp.ErrorCode), resp.MemberEpoch)
	case *kmsg.ShareFetchResponse:
		return describeShareFetch(e.Request.(*kmsg.ShareFetchRequest), resp)
	case *kmsg.ShareAcknowledgeResponse:
		return describeShareAcknowledge(e.Request.(*kmsg.ShareAcknowledgeRequest), resp)
	case *kmsg.AlterShareGroupOffsetsResponse:
		starts := itemList{prefix: " start offset "}
		for _, topic := range e.Request.(*kmsg.AlterShareGroupOffsetsRequest).Topics {
			for _, p := range topic.Partitions {
				starts.add("%d", p.StartOffset)
			}
		}
		return starts.String() + ": " + wire.ErrorName(resp.ErrorCode)
	}
	return ""
}

// mayHaveAcquired reports whether resp is a ShareFetch response with an acquired range or an error.
func mayHaveAcquired(resp kmsg.Response) bool {
	fetched, ok := resp.(*kmsg.ShareFetchResponse)
	return ok && slices.ContainsFunc(fetched.Topics, func(t kmsg.ShareFetchResponseTopic) bool {
		return slices.ContainsFunc(t.Partitions, func(p kmsg.ShareFetchResponseTopicPartition) bool {
			return p.ErrorCode != 0 || len(p.AcquiredRecords) > 0
		})
	})
}

func describeShareFetch(req *kmsg.ShareFetchRequest, resp *kmsg.ShareFetchResponse) string {
	code := resp.ErrorCode
	acquired := itemList{prefix: " acquired "}
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			code = cmp.Or(code, p.ErrorCode)
			for _, r := range p.AcquiredRecords {
				acquired.add("%d..%d (delivery %d)", r.FirstOffset, r.LastOffset, r.DeliveryCount)
			}
		}
	}
	return fmt.Sprintf(" max records %d, acquire mode %d: %s%s", req.MaxRecords, req.ShareAcquireMode, wire.ErrorName(code), acquired.String())
}

func describeShareAcknowledge(req *kmsg.ShareAcknowledgeRequest, resp *kmsg.ShareAcknowledgeResponse) string {
	ranges := itemList{prefix: " "}
	for _, topic := range req.Topics {
		for _, p := range topic.Partitions {
			for _, r := range p.AcknowledgementBatches {
				ranges.add("%d..%d types %v", r.FirstOffset, r.LastOffset, slices.Compact(slices.Sorted(slices.Values(r.AcknowledgeTypes))))
			}
		}
	}
	code := resp.ErrorCode
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			code = cmp.Or(code, p.ErrorCode)
		}
	}
	return ranges.String() + ": " + wire.ErrorName(code)
}
