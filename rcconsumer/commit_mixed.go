package rcconsumer

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/partition"
)

// sendMixed sends a request that has both optional offsets and others, and leaves in it only
// those that kgo must send again. Usually there are none.
//
// kgo retries a commit only if the response's first partition has a coordinator error, and
// Kafka lists rejected topics first. An optional offset could thus cancel the retry of the
// others. sendMixed runs inside kgo's commit, which holds back later commits and rebalances.
func (cr *commitRequest) sendMixed(ctx context.Context, req *kmsg.OffsetCommitRequest) error {
	for cr.isMixed(req) {
		cr.sortOptionalLast(req)
		resp, err := req.RequestWith(ctx, cr.committer.c.cl)
		if err != nil {
			return err
		}
		fillTopicNames(req, resp)
		if !cr.settle(req, resp) {
			// The same request would fail again, without a backoff. kgo's commit handles the remaining errors.
			break
		}
	}
	return nil
}

func (cr *commitRequest) isMixed(req *kmsg.OffsetCommitRequest) bool {
	var optional, required bool
	for k := range offsetsIn(req) {
		optional = optional || cr.offsets[k].Optional
		required = required || !cr.offsets[k].Optional
	}
	return optional && required
}

// sortOptionalLast keeps kgo from retrying for the sake of an optional offset.
func (cr *commitRequest) sortOptionalLast(req *kmsg.OffsetCommitRequest) {
	rank := func(topic string, rp kmsg.OffsetCommitRequestTopicPartition) int {
		if cr.offsets[partition.Key{Topic: topic, Partition: rp.Partition}].Optional {
			return 1
		}
		return 0
	}
	for _, t := range req.Topics {
		slices.SortFunc(t.Partitions, func(a, b kmsg.OffsetCommitRequestTopicPartition) int {
			return cmp.Compare(rank(t.Topic, a), rank(t.Topic, b))
		})
	}
	slices.SortFunc(req.Topics, func(a, b kmsg.OffsetCommitRequestTopic) int {
		return cmp.Compare(rank(a.Topic, a.Partitions[0]), rank(b.Topic, b.Partitions[0]))
	})
}

// settle moves the offsets whose results are final from req to cr.mixed, and reports whether
// there were any. An optional offset is sent again only along with another that has its error.
func (cr *commitRequest) settle(req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse) (settled bool) {
	codes := make(map[partition.Key]int16)
	resend := make(map[int16]bool)
	retried := retriedByKgo(resp)
	for _, t := range resp.Topics {
		for _, rp := range t.Partitions {
			k := partition.Key{Topic: t.Topic, Partition: rp.Partition}
			codes[k] = rp.ErrorCode
			// Without the optional offsets, kgo would have handled these errors. If it has used up its retries, a
			// second round would only delay the failure.
			if !cr.offsets[k].Optional && ((isCoordinatorError(rp.ErrorCode) && !retried) || isMemberError(rp.ErrorCode)) {
				resend[rp.ErrorCode] = true
			}
		}
	}

	cr.mixed.last = resp
	removeOffsets(req, func(t *kmsg.OffsetCommitRequestTopic, rp kmsg.OffsetCommitRequestTopicPartition) bool {
		code, listed := codes[partition.Key{Topic: t.Topic, Partition: rp.Partition}]

		// An offset that the response omits has no result. Its code would read as 0, and it would count as committed.
		if !listed || resend[code] {
			return false
		}
		cr.mixed.add(t, rp, code)
		settled = true
		return true
	})
	return settled
}

// retriedByKgo reports whether kgo returned resp because it had used up its retries.
func retriedByKgo(resp *kmsg.OffsetCommitResponse) bool {
	return len(resp.Topics) > 0 && len(resp.Topics[0].Partitions) > 0 && isCoordinatorError(resp.Topics[0].Partitions[0].ErrorCode)
}

func isCoordinatorError(code int16) bool {
	return hasErrorCode(kerr.ErrorForCode(code), kerr.NotCoordinator, kerr.CoordinatorNotAvailable, kerr.CoordinatorLoadInProgress)
}

// isMemberError reports whether kgo's own commit reacts to a code, by rejoining or by a retry
// with the next member epoch.
func isMemberError(code int16) bool {
	return hasErrorCode(kerr.ErrorForCode(code), kerr.StaleMemberEpoch, kerr.UnknownMemberID, kerr.IllegalGeneration)
}

// mixedResult holds the offsets that sendMixed and sendExcess have settled.
type mixedResult struct {
	settledOffsets
	last *kmsg.OffsetCommitResponse // nil if they got no response
}

// addTo adds the offsets to the result of kgo's commit. resp may be nil.
func (m *mixedResult) addTo(req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse) {
	if resp != nil && m.last != nil {
		if len(req.Topics) == 0 { // kgo sent nothing
			resp.Version = m.last.Version
			resp.ThrottleMillis = m.last.ThrottleMillis
		}
		m.addToResponse(resp)
	}
	m.addToRequest(req)
}
