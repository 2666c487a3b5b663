package harness

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// requireRetained stops the scenario as inconclusive if offset is below the log start
// offset.
func (t *T) requireRetained(p model.Partition, offset int64) {
	if start := t.ListOffset(p, model.ReadUncommitted, EarliestTimestamp); start > offset {
		t.Inconclusivef("reading %s at %d: the log start offset advanced to %d", p, offset, start)
	}
}

// checkRetention checks the precondition, common to all scenarios, that retention deleted
// no records. It is unmet if the log start offset advanced unexpectedly and the
// topic's configs could explain that.
func (t *T) checkRetention(p model.Partition) {
	t.mu.Lock()
	state := t.stateLocked(p)
	start, deleted, compacted := state.logStart, state.deletedBelow, t.compacted
	t.mu.Unlock()
	if compacted || start <= deleted {
		return
	}
	if why := t.retentionReason(p.Topic); why != "" {
		t.Precondition(false, "the log start offset of %s advanced to %d: %s", p, start, why)
	}
}

// retentionReason describes the topic config that may let retention delete records, or
// returns "".
func (t *T) retentionReason(topic string) (why string) {
	for _, name := range []string{"retention.ms", "retention.bytes"} {
		var value *string
		t.Try(func() {
			if t.Features().Supports(kmsg.DescribeConfigs, 0) {
				value, _ = t.describeConfig(wire.Bootstrap, kmsg.ConfigResourceTypeTopic, topic, name)
			}
		})
		switch {
		case value == nil:
			return "the cluster does not report " + name
		case *value != topicDefaults[name]:
			return fmt.Sprintf("its %s is %s", name, *value)
		}
	}
	return ""
}

// DeleteRecords deletes the records below an offset. It saves the log first, so
// that earlier responses can still be checked.
func (t *T) DeleteRecords(p model.Partition, below int64) {
	t.snapshotLog(p)
	t.markDeletedBelow(p, below)
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.Version = t.APIVersion(kmsg.DeleteRecords, AnyVersion)
	req.TimeoutMillis = 10_000
	partition := kmsg.NewDeleteRecordsRequestTopicPartition()
	partition.Partition = p.Index
	partition.Offset = below
	topic := kmsg.NewDeleteRecordsRequestTopic()
	topic.Topic = p.Topic
	topic.Partitions = append(topic.Partitions, partition)
	req.Topics = append(req.Topics, topic)
	// The broker waits for the followers, and one timeout would use up the time for retries.
	if t.deleteOnce(p, req).OK() {
		return
	}
	if r := t.Retry("DeleteRecords", func() Response { return t.deleteOnce(p, req) }); !r.OK() {
		r.SkipOrStop(t, "DeleteRecords for "+p.String())
	}
}

// markDeletedBelow records the offset of an upcoming DeleteRecords request.
func (t *T) markDeletedBelow(p model.Partition, below int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	state := t.stateLocked(p)
	state.deletedBelow = max(state.deletedBelow, below)
}

func (t *T) deleteOnce(p model.Partition, req *kmsg.DeleteRecordsRequest) Response {
	t.BeginWrite(p)
	e := t.Do(t.Leader(p), "admin", req)
	t.EndWrite(p, e.Err)
	if e.Err != nil {
		return Response{Exchange: e, Err: e.Err}
	}
	resp := e.Response.(*kmsg.DeleteRecordsResponse)
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		t.Inconclusivef("DeleteRecords for %s: response omits the partition", p)
	}
	code := resp.Topics[0].Partitions[0].ErrorCode
	if wire.IsRetriable(code) {
		t.RefreshLeader(p)
	}
	return Response{Exchange: e, Code: code}
}

// DeleteBelow deletes the records below offset and waits for the log start
// offset to reach it, which is a precondition of the checks that follow. It
// returns the log, including the deleted batches.
func (t *T) DeleteBelow(p model.Partition, offset int64) *model.Log {
	t.DeleteRecords(p, offset)
	start := int64(-1)
	moved := t.WaitUntil(t.Scale(PropagationTimeout), "the log start offset of "+p.String(), func() bool {
		start = t.ListOffset(p, model.ReadUncommitted, EarliestTimestamp)
		return start == offset
	})
	t.Precondition(moved, "the log start offset of %s is %d after DeleteRecords up to offset %d", p, start, offset)
	if !moved {
		t.Inconclusivef("records below offset %d were deleted, but the log start offset of %s is %d", offset, p, start)
	}
	return t.ReadLog(p)
}
