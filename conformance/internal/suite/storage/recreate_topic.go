package storage

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// recreateTopic runs S-09 with a commit or an abort of the old transaction.
func recreateTopic(t *harness.T, commit bool) {
	p := t.NewPartition()
	w := t.NewProducer()
	old := w.Write(p, 2)
	t.WaitHighWatermark(p, old+2)
	held := t.FetchCommitted(p, 0)
	t.Precondition(held.LastStableOffset >= 0 && held.LastStableOffset <= old && held.HighWatermark == old+2, "%s: LSO %d, HW %d", held.DescribeRequest(), held.LastStableOffset, held.HighWatermark)
	recreate(t, p)
	plain := t.WriteNonTransactional(p, 1)
	other := t.NewProducer()
	open := other.Write(p, 1)
	t.WaitHighWatermark(p, open+1)
	if !t.WantEventualLSO(p, open) {
		return
	}
	id := w.ID
	r := harness.Response{}
	t.WithPossibleMarker(p, id, func() { r = w.TryEndTxn(commit) })
	if r.Err != nil {
		r.Stop(t, "EndTxn")
	}
	t.ExpectAs(harness.Should, r.OK() || r.HasError(harness.FencedEndTxnErrors), p, -1, "EndTxn after the topic was deleted: NONE, or an error indicating that the transaction no longer exists", r.String())
	t.Notef("EndTxn after the topic was deleted returned %s and wrote %d markers to the new topic", r, t.CountMarkers(p, id))
	if !t.WantEventualLSO(p, open) {
		return
	}
	t.WantOpenTxnsHidden(t.FetchCommitted(p, 0))
	other.Commit()
	w.Init() // reset sequence numbers, since the new partition has no producer state
	last := w.Write(p, 1)
	w.Commit()
	if !t.WantLSOAtHighWatermark(p) {
		return
	}
	t.WantAbortedTxns(t.FetchVisible(p, 0, 0))
	t.WantDelivered(p, 0, plain, open, last)
}

// recreate deletes the topic of p and creates a new one with the same name.
func recreate(t *harness.T, p model.Partition) {
	before := t.TopicID(p)
	deleteTopic(t, p.Topic)
	t.MarkDeleted(p)
	t.CreateTopic(p.Topic, 1, nil, true)
	t.RefreshLeader(p)
	after := t.TopicID(p)
	t.Precondition(before == [16]byte{} || after != before, "recreated topic %s kept its old topic ID", p.Topic)
	if t.Features().Supports(kmsg.Metadata, 10) {
		waitTopicID(t, p.Topic, after)
	}
	high := t.HighWatermark(p)
	t.Precondition(high == 0, "recreated topic %s has high watermark %d", p.Topic, high)
}

// deleteTopic deletes a topic and waits until Metadata no longer lists it.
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
			t.Inconclusivef("the DeleteTopics response has %d topics, expected 1", len(resp.Topics))
		}
		switch code := resp.Topics[0].ErrorCode; code {
		case kerr.UnknownTopicOrPartition.Code: // an earlier attempt succeeded
			return harness.Response{Exchange: e}
		case kerr.NotController.Code:
			broker = t.Controller()
			return harness.Response{Exchange: e, Code: kerr.RequestTimedOut.Code} // retry on the new controller
		default:
			return harness.Response{Exchange: e, Code: code}
		}
	})
	if !r.OK() {
		r.SkipOrStop(t, "DeleteTopics for "+name)
	}
	if !t.WaitUntil(t.Scale(harness.SettleTimeout), "the deletion of topic "+name, func() bool {
		return t.TopicMetadata(name).ErrorCode == kerr.UnknownTopicOrPartition.Code
	}) {
		t.Inconclusivef("topic %s still exists after DeleteTopics", name)
	}
}

// waitTopicID waits until every broker reports the given topic ID. A broker
// with stale metadata would still append records to the deleted topic.
func waitTopicID(t *harness.T, topic string, id [16]byte) {
	for _, broker := range t.Features().Brokers {
		if !t.WaitUntil(t.Scale(harness.SettleTimeout), fmt.Sprintf("broker %d to report topic %s", broker, topic), func() bool {
			return t.TopicMetadataFrom(broker, topic).TopicID == id
		}) {
			t.Inconclusivef("broker %d does not report the new ID of topic %s", broker, topic)
		}
	}
}
