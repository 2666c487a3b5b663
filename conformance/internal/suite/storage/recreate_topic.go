package storage

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// recreateTopic is S-09 with one of the two ends of the old transaction.
func recreateTopic(t *harness.T, commit bool) {
	p, w := t.NewPartition(), t.NewProducer()
	w.Write(p, 2)
	t.WaitHighWatermark(p, 2)
	held := t.FetchCommitted(p, 0)
	t.Precondition(held.LastStableOffset == 0 && held.HighWatermark == 2, "%s: LSO %d, HW %d", held.DescribeRequest(), held.LastStableOffset, held.HighWatermark)
	recreate(t, p)
	t.WriteNonTransactional(p, 1)
	other := t.NewProducer()
	other.Write(p, 1)
	t.WaitHighWatermark(p, 2)
	if !t.WantEventualLSO(p, 1) {
		return
	}
	id, r := w.ID, harness.Response{}
	t.WithPossibleMarker(p, id, func() { r = w.TryEndTxn(commit) })
	if r.Err != nil {
		r.Stop(t, "EndTxn")
	}
	t.ExpectAs(harness.Should, r.OK() || r.HasError(harness.FencedEndTxnErrors), p, -1, "EndTxn of a transaction whose topic was deleted: NONE, or that there is none", r.String())
	t.Notef("the end of a transaction whose topic was deleted is answered with %s, and %d markers of it are in the new topic", r, t.CountMarkers(p, id))
	if !t.WantEventualLSO(p, 1) {
		return
	}
	t.WantOpenTxnsHidden(t.FetchCommitted(p, 0))
	other.Commit()
	w.Init() // the partition knows nothing of the sequence so far
	last := w.Write(p, 1)
	w.Commit()
	if !t.WantLSOAtHighWatermark(p) {
		return
	}
	t.WantAbortedTxns(t.FetchVisible(p, 0, 0))
	t.WantDelivered(p, 0, 0, 1, last)
}

// recreate deletes a partition's topic and makes it anew under the same name.
func recreate(t *harness.T, p model.Partition) {
	before := t.TopicID(p)
	deleteTopic(t, p.Topic)
	t.MarkDeleted(p)
	t.CreateTopic(p.Topic, 1, nil, true)
	t.RefreshLeader(p)
	after := t.TopicID(p)
	t.Precondition(before == [16]byte{} || after != before, "topic %s has its ID of before", p.Topic)
	if t.Features().Supports(kmsg.Metadata, 10) {
		knownEverywhere(t, p.Topic, after)
	}
	high := t.HighWatermark(p)
	t.Precondition(high == 0, "the new topic %s ends at %d", p.Topic, high)
}

// deleteTopic deletes a topic and waits until its name is free.
func deleteTopic(t *harness.T, name string) {
	req := t.Features().DeleteTopicsRequest(name)
	t.APIVersion(kmsg.DeleteTopics, 5)
	broker := t.Controller()
	r := t.Retry("DeleteTopics", func() harness.Response {
		e := t.Do(broker, "admin", req)
		if e.Err != nil {
			return harness.Response{Exchange: e, Err: e.Err}
		}
		resp := e.Response.(*kmsg.DeleteTopicsResponse)
		if len(resp.Topics) != 1 {
			t.Inconclusivef("delete topic: an answer with %d topics", len(resp.Topics))
		}
		switch code := resp.Topics[0].ErrorCode; code {
		case kerr.UnknownTopicOrPartition.Code: // an attempt before was carried out
			return harness.Response{Exchange: e}
		case kerr.NotController.Code:
			broker = t.Controller()
			return harness.Response{Exchange: e, Code: kerr.RequestTimedOut.Code} // try again
		default:
			return harness.Response{Exchange: e, Code: code}
		}
	})
	if !r.OK() {
		r.SkipOrStop(t, "DeleteTopics of "+name)
	}
	if !t.WaitUntil(t.Scale(harness.SettleTimeout), "the end of topic "+name, func() bool {
		return t.TopicMetadata(name).ErrorCode == kerr.UnknownTopicOrPartition.Code
	}) {
		t.Inconclusivef("topic %s is still there after it was deleted", name)
	}
}

// knownEverywhere waits until every broker names a topic's ID: one that is late
// would still take records for an older topic of that name.
func knownEverywhere(t *harness.T, topic string, id [16]byte) {
	for _, broker := range t.Features().Brokers {
		if !t.WaitUntil(t.Scale(harness.SettleTimeout), fmt.Sprintf("broker %d to know topic %s", broker, topic), func() bool {
			return t.TopicMetadataFrom(broker, topic).TopicID == id
		}) {
			t.Inconclusivef("broker %d does not name the new topic %s", broker, topic)
		}
	}
}
