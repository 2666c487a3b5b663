package conformance

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// CommitOffset makes an offset of a group part of the transaction.
func (w *Producer) CommitOffset(g *Group, p model.Partition, offset int64) {
	if r := w.TryCommitOffset(g, p, offset, nil); !r.OK() {
		r.Stop(w.T, "TxnOffsetCommit of "+g.Name)
	}
}

// TryCommitOffset is CommitOffset, for answers that a script wants to see.
// member is who commits; nil: nobody who is in the group.
func (w *Producer) TryCommitOffset(g *Group, p model.Partition, offset int64, member *Member) Response {
	req := w.offsetRequest(g, p, offset)
	if member != nil {
		req.Generation, req.MemberID, req.InstanceID = member.Generation, member.ID, member.InstanceID
	}
	if req.Version <= txnCommitLimit1 && !w.groups[g] {
		w.addOffsets(g)
	}
	w.MarkTxnStarted()
	r := w.T.Retry("TxnOffsetCommit", func() Response {
		e := w.T.Do(g.coordinator(), w.lane(), req)
		if e.Err != nil {
			return Response{Exchange: e, Err: e.Err}
		}
		resp := e.Response.(*kmsg.TxnOffsetCommitResponse)
		if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
			w.T.Inconclusivef("commit an offset of %s in a transaction: an answer without the partition", p)
		}
		return Response{Exchange: e, Code: resp.Topics[0].Partitions[0].ErrorCode}
	})
	w.groups[g] = w.groups[g] || r.OK()
	return r
}

func (w *Producer) offsetRequest(g *Group, p model.Partition, offset int64) *kmsg.TxnOffsetCommitRequest {
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.Version = w.T.APIVersion(kmsg.TxnOffsetCommit, txnCommitLimit1)
	if w.TxnVersion >= TV2 {
		req.Version = w.T.APIVersion(kmsg.TxnOffsetCommit, txnCommitLimit2)
	}
	req.TransactionalID, req.Group = w.TransactionalID, g.Name
	req.ProducerID, req.ProducerEpoch = w.ID, w.Epoch
	partition := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	partition.Partition, partition.Offset = p.Index, offset
	topic := kmsg.NewTxnOffsetCommitRequestTopic()
	topic.Topic = p.Topic
	topic.Partitions = append(topic.Partitions, partition)
	req.Topics = append(req.Topics, topic)
	return req
}

// addOffsets makes a group part of the transaction (TV1).
func (w *Producer) addOffsets(g *Group) {
	req := kmsg.NewPtrAddOffsetsToTxnRequest()
	req.Version = w.T.APIVersion(kmsg.AddOffsetsToTxn, 4)
	req.TransactionalID, req.Group = w.TransactionalID, g.Name
	req.ProducerID, req.ProducerEpoch = w.ID, w.Epoch
	w.MarkTxnStarted()
	r := w.T.Retry("AddOffsetsToTxn", func() Response {
		e := w.T.Do(w.Coordinator(), w.lane(), req)
		if e.Err != nil {
			return Response{Exchange: e, Err: e.Err}
		}
		return Response{Exchange: e, Code: e.Response.(*kmsg.AddOffsetsToTxnResponse).ErrorCode}
	})
	if !r.OK() {
		r.Stop(w.T, "AddOffsetsToTxn of "+g.Name)
	}
	w.groups[g] = true
}

// WithinTxnTimeout reports whether the broker cannot have ended the open transaction by
// itself yet.
func (w *Producer) WithinTxnTimeout() bool { return w.expiry().After(time.Now()) }
