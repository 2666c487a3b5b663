package harness

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// Special ListOffsets timestamps (KIP-79, KIP-405, KIP-734).
const (
	LatestTimestamp        int64 = -1
	EarliestTimestamp      int64 = -2
	MaxTimestamp           int64 = -3
	EarliestLocalTimestamp int64 = -4
)

// ListOffset returns the offset for a timestamp, or -1 if no record matches.
func (t *T) ListOffset(p model.Partition, isolation int8, timestamp int64) int64 {
	req := kmsg.NewPtrListOffsetsRequest()
	req.Version = t.APIVersion(kmsg.ListOffsets, AnyVersion)
	return t.listOffsetAtVersion(p, isolation, timestamp, req.Version)
}

// listOffsetAtVersion is like ListOffset but uses the given request version.
func (t *T) listOffsetAtVersion(p model.Partition, isolation int8, timestamp int64, version int16) int64 {
	a := t.TryListOffset(p, isolation, timestamp, version)
	if !a.OK() {
		t.Inconclusivef("ListOffsets for %s: %s", p, a)
	}
	return a.Offset
}

// ListOffsetsResult is one partition of a ListOffsets response.
type ListOffsetsResult struct {
	Offset int64
	code   int16
	absent bool // the response omits the partition
}

// OK reports whether the request succeeded.
func (a ListOffsetsResult) OK() bool { return a.code == 0 && !a.absent }

func (a ListOffsetsResult) String() string {
	switch {
	case a.absent:
		return "a response without the partition"
	case a.code != 0:
		return wire.ErrorName(a.code)
	}
	return fmt.Sprint(a.Offset)
}

// TryListOffset is like [T.ListOffset] but uses the given request version and
// returns non-retriable errors that the scenario may assert on.
func (t *T) TryListOffset(p model.Partition, isolation int8, timestamp int64, version int16) (a ListOffsetsResult) {
	req := listRequest(p, isolation, timestamp, version)
	if !t.WaitUntil(t.Scale(SettleTimeout), "a ListOffsets response", func() bool {
		leader := t.Leader(p)
		req.Topics[0].Partitions[0].CurrentLeaderEpoch = t.LeaderEpoch(p)
		e := t.Do(leader, "list", req)
		if t.isExpectedOutage(e.Err) {
			t.RefreshLeader(p)
			return false
		}
		if e.Err != nil {
			t.StopRequestFailed("ListOffsets for "+p.String(), e)
		}
		a = parseListOffsets(e.Response.(*kmsg.ListOffsetsResponse))
		if wire.IsRetriable(a.code) {
			t.RefreshLeader(p)
			return false
		}
		if isInconclusiveFetchError(a.code) {
			t.StopRejected("ListOffsets for "+p.String(), kmsg.NewPtrListOffsetsRequest(), a.code)
		}
		return true
	}) {
		t.InconclusiveCausef(CauseUnavailable, "ListOffsets for %s: leader unavailable", p)
	}
	return a
}

func parseListOffsets(resp *kmsg.ListOffsetsResponse) ListOffsetsResult {
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return ListOffsetsResult{Offset: -1, absent: true}
	}
	rp := &resp.Topics[0].Partitions[0]
	return ListOffsetsResult{Offset: rp.Offset, code: rp.ErrorCode}
}

func listRequest(p model.Partition, isolation int8, timestamp int64, version int16) *kmsg.ListOffsetsRequest {
	req := kmsg.NewPtrListOffsetsRequest()
	req.Version = version
	req.IsolationLevel = isolation
	req.ReplicaID = -1
	req.TimeoutMillis = 10_000
	partition := kmsg.NewListOffsetsRequestTopicPartition()
	partition.Partition = p.Index
	partition.Timestamp = timestamp
	topic := kmsg.NewListOffsetsRequestTopic()
	topic.Topic = p.Topic
	topic.Partitions = append(topic.Partitions, partition)
	req.Topics = append(req.Topics, topic)
	return req
}

// HighWatermark returns the latest offset of a partition at read_uncommitted.
func (t *T) HighWatermark(p model.Partition) int64 {
	end := t.ListOffset(p, model.ReadUncommitted, LatestTimestamp)
	t.mu.Lock()
	defer t.mu.Unlock()
	at := t.stateLocked(p)
	at.highWatermark = max(at.highWatermark, end)
	return end
}

// WantListOffset asserts the result of ListOffsets. It retries while the offset
// is too low, because a broker may lag its acknowledgements.
func (t *T) WantListOffset(p model.Partition, class Class, isolation int8, timestamp, want int64) {
	got := int64(-1)
	t.WaitUntil(t.Scale(LSOTimeout), "an offset of "+p.String(), func() bool {
		got = t.ListOffset(p, isolation, timestamp)
		return got >= want
	})
	t.ExpectOffset(class, got == want, p, got, fmt.Sprintf("ListOffsets(isolation %d, timestamp %d): %d", isolation, timestamp, want), fmt.Sprint(got))
}
