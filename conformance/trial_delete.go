package conformance

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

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
	if IsRetriable(code) {
		t.RefreshLeader(p)
	}
	return Response{Exchange: e, Code: code}
}
