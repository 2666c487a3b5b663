package kafkatest

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
)

// ForgeLog makes a fake cluster serve a log in place of a topic's partition 0. Each Fetch response has one
// batch and the given aborted transactions, and the LSO is the end of the log, even inside a transaction.
// A request for that partition must have no other.
func (c *Cluster) ForgeLog(
	t testing.TB, topic string, aborted []kmsg.FetchResponseTopicPartitionAbortedTransaction, log ...batchtest.Entry,
) (appendToLog func(...batchtest.Entry)) {
	t.Helper()
	fake, id := c.Fake(), c.TopicID(t, topic)
	var mu sync.Mutex
	current := func() batchtest.Log {
		mu.Lock()
		defer mu.Unlock()
		return log
	}
	fake.ControlKey(kmsg.ListOffsets.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		fake.KeepControl()
		req, _ := r.(*kmsg.ListOffsetsRequest)
		if len(req.Topics) != 1 || req.Topics[0].Topic != topic || req.Topics[0].Partitions[0].Partition != 0 {
			return nil, nil, false
		}
		part := kmsg.NewListOffsetsResponseTopicPartition()
		part.Offset = 0
		if req.Topics[0].Partitions[0].Timestamp == -1 {
			part.Offset = current().End()
		}
		return &kmsg.ListOffsetsResponse{Version: req.Version, Topics: []kmsg.ListOffsetsResponseTopic{
			{Topic: topic, Partitions: []kmsg.ListOffsetsResponseTopicPartition{part}},
		}}, nil, true
	})
	fake.ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		fake.KeepControl()
		req, _ := r.(*kmsg.FetchRequest)
		if len(req.Topics) != 1 || req.Topics[0].Topic != topic && req.Topics[0].TopicID != id || req.Topics[0].Partitions[0].Partition != 0 {
			return nil, nil, false
		}
		offset := req.Topics[0].Partitions[0].FetchOffset
		respond := func() kmsg.Response {
			served := current()
			part := served.Partition(aborted)
			part.RecordBatches = nil
			if i := slices.IndexFunc(served, func(e batchtest.Entry) bool { return batchtest.Log{e}.End() > offset }); i >= 0 {
				part.RecordBatches = served[i].Bytes()
			}
			return &kmsg.FetchResponse{Version: req.Version, Topics: []kmsg.FetchResponseTopic{
				{Topic: topic, TopicID: id, Partitions: []kmsg.FetchResponseTopicPartition{*part}},
			}}
		}
		if offset >= current().End() && req.MinBytes > 0 {
			return lateResponse{req.ResponseKind(), time.Duration(min(req.MaxWaitMillis, 100)) * time.Millisecond, respond}, nil, true
		}
		return respond(), nil, true
	})
	return func(more ...batchtest.Entry) {
		mu.Lock()
		defer mu.Unlock()
		log = slices.Concat(log, more)
	}
}

// lateResponse delays only its connection, because kfake encodes it on that connection's goroutine. SleepControl can
// deadlock if it wakes while the cluster closes.
type lateResponse struct {
	kmsg.Response
	delay   time.Duration
	respond func() kmsg.Response
}

func (r lateResponse) AppendTo(dst []byte) []byte {
	time.Sleep(r.delay)
	return r.respond().AppendTo(dst)
}
