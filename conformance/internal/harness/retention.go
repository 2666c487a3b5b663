package harness

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// stillThere ends the script if the log begins above an offset by now: what a
// reader gets there says nothing of the cluster then.
func (t *T) stillThere(p model.Partition, offset int64) {
	if start := t.ListOffset(p, model.ReadUncommitted, EarliestTimestamp); start > offset {
		t.Inconclusivef("reading %s at %d: its log begins at %d by now", p, offset, start)
	}
}

// kept is the witness of every scenario that its records stayed until they were
// looked at. A log that begins higher than the script made it begin has lost
// some: rightly if the topic's settings say so, and then nothing is missed.
func (t *T) kept(p model.Partition) {
	t.mu.Lock()
	at := t.stateLocked(p)
	start, deleted, cleaned := at.start, at.deleted, t.cleaned
	t.mu.Unlock()
	if cleaned || start <= deleted {
		return
	}
	if why := t.mayDelete(p.Topic); why != "" {
		t.Precondition(false, "the log of %s begins at %d by now: %s", p, start, why)
	}
}

// mayDelete is the setting of a topic for which the cluster may delete records
// by itself, "" if it has none.
func (t *T) mayDelete(topic string) (why string) {
	for _, name := range []string{"retention.ms", "retention.bytes"} {
		var told *string
		t.Try(func() {
			if t.Features().Supports(kmsg.DescribeConfigs, 0) {
				told, _ = t.setting(wire.Bootstrap, kmsg.ConfigResourceTypeTopic, topic, name)
			}
		})
		switch {
		case told == nil:
			return "the cluster does not tell its " + name
		case *told != topicDefaults[name]:
			return fmt.Sprintf("its %s is %s", name, *told)
		}
	}
	return ""
}

// DeleteRecords deletes what lies below an offset. What the partition held is
// remembered, so that answers given before can still be judged.
func (t *T) DeleteRecords(p model.Partition, below int64) {
	t.keepLog(p)
	t.deletes(p, below)
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.Version, req.TimeoutMillis = t.APIVersion(kmsg.DeleteRecords, AnyVersion), 10_000
	partition := kmsg.NewDeleteRecordsRequestTopicPartition()
	partition.Partition, partition.Offset = p.Index, below
	topic := kmsg.NewDeleteRecordsRequestTopic()
	topic.Topic = p.Topic
	topic.Partitions = append(topic.Partitions, partition)
	req.Topics = append(req.Topics, topic)
	if r := t.Retry("DeleteRecords", func() Response { return t.deleteOnce(p, req) }); !r.OK() {
		r.SkipOrStop(t, "DeleteRecords of "+p.String())
	}
}

// deletes notes that records below an offset are about to be deleted.
func (t *T) deletes(p model.Partition, below int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	at := t.stateLocked(p)
	at.deleted = max(at.deleted, below)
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
		t.Inconclusivef("delete records of %s: an answer without the partition", p)
	}
	code := resp.Topics[0].Partitions[0].ErrorCode
	if wire.IsRetriable(code) {
		t.RefreshLeader(p)
	}
	return Response{Exchange: e, Code: code}
}
