package inspect

import (
	"encoding/binary"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
	bt "example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/segment"
)

func requireExposure(t *testing.T, want exposureStatus, reason string, args ...string) {
	t.Helper()
	args = append([]string{"explain"}, args...)
	e := rccJSON[explanation](t, 0, args...)
	require.Equal(t, aborted, e.Status)
	require.False(t, e.Delivered)
	require.Equal(t, want, e.Exposure.Status, e.Exposure.Reason)
	out, _ := rcc(t, 0, args...)
	require.Regexp(t, reason+".*\n +only this replica", out)
	if want != filtered {
		require.NotContains(t, out, "is not delivered")
	}
}

func TestExposureInDirectory(t *testing.T) {
	log := bt.Log{bt.Data(0, 0).Txn(7), bt.Abort(1, 7), bt.Data(2, 2).Txn(7), bt.Abort(3, 7), bt.Data(4, 5)}
	entries := func(earlierLSO, first int64) []byte {
		earlier := segment.IndexEntry{ProducerID: 7, LastOffset: 1, LastStableOffset: earlierLSO}.AppendTo(nil)
		return segment.IndexEntry{ProducerID: 7, FirstOffset: first, LastOffset: 3, LastStableOffset: 4}.AppendTo(earlier)
	}
	for name, tt := range map[string]struct {
		txnIndex []byte
		indexed  int // the batch with an entry in the .index, or 0
		want     exposureStatus
		reason   string
	}{
		"healthy":             {entries(2, 2), 0, filtered, "lists"},
		"no entry":            {nil, 0, exposed, "omits"},
		"late start":          {entries(2, 3), 0, exposed, "omits"},
		"early start":         {entries(2, 1), 0, unknownExposure, "abort marker at offset 1"},
		"LSO at the bound":    {entries(3, 2), 3, exposed, "omits"},
		"LSO below the bound": {entries(4, 2), 4, filtered, "lists"},
		"LSO at the log end":  {entries(6, 2), 0, exposed, "omits"},
		"no later bound":      {entries(4, 2), 2, unknownExposure, "no .index entry"},
		"unreadable":          {bt.Set(entries(2, 2), 1, 9), 0, unknownExposure, "version 9"},
	} {
		t.Run(name, func(t *testing.T) {
			writeLog(t, map[int]bt.Log{0: log})
			writeFile(t, "orders-0/00000000000000000000.txnindex", tt.txnIndex)
			offset, position := log[:tt.indexed+1].End()-1, len(log[:tt.indexed].Bytes())
			writeFile(t, "orders-0/00000000000000000000.index", binary.BigEndian.AppendUint64(nil, uint64(offset)<<32|uint64(position)))
			requireExposure(t, tt.want, tt.reason, "orders-0@2")
			requireExposure(t, unknownExposure, "pass the directory", firstLog+"@2")
		})
	}
}

func TestExposureOnTopic(t *testing.T) {
	log := bt.Log{bt.Data(0, 0).Txn(7), bt.Abort(1, 7), bt.Data(2, 2).Txn(7), bt.Abort(3, 7)}
	responses := 0
	for name, tt := range map[string]struct {
		change func(*fetched) // of the read_committed responses
		want   exposureStatus
		reason string
	}{
		"healthy":        {func(*fetched) {}, filtered, "broker 0 lists"},
		"other producer": {func(f *fetched) { f.AbortedTransactions = bt.Aborted(8, 2) }, exposed, "broker 0 omits"},
		"late start":     {func(f *fetched) { f.AbortedTransactions = bt.Aborted(7, 3) }, exposed, "omits"},
		"early start":    {func(f *fetched) { f.AbortedTransactions = bt.Aborted(7, 0) }, unknownExposure, "abort marker at offset 1"},
		"at the LSO":     {func(f *fetched) { f.LastStableOffset = 2 }, unknownExposure, "LSO at 2"},
		"compacted":      {func(f *fetched) { f.RecordBatches = log[3].Bytes() }, unknownExposure, "no longer"},
		"long response":  {func(f *fetched) { f.RecordBatches = log[2:].Bytes() }, unknownExposure, "does not end"},
		"omitted once": {func(f *fetched) {
			if len(f.RecordBatches) > 0 {
				f.AbortedTransactions = f.AbortedTransactions[:responses%2]
				responses++
			}
		}, unknownExposure, "the next listed it"},
		"failed": {func(f *fetched) {
			if len(f.RecordBatches) > 0 {
				f.ErrorCode = kerr.TopicAuthorizationFailed.Code
			}
		}, unknownExposure, "TOPIC_AUTHORIZATION_FAILED"},
	} {
		t.Run(name, func(t *testing.T) {
			c := kafkatest.Fake(t, kafkatest.Config{})
			topic := fourRecords(t, c, "delete").topic
			c.Fake().ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
				c.Fake().KeepControl()
				req := r.(*kmsg.FetchRequest)
				p := req.Topics[0].Partitions[0]
				raw := log[p.FetchOffset:].Bytes()
				f := fetched{HighWatermark: 4, LastStableOffset: 4, RecordBatches: raw[:min(len(raw), int(p.PartitionMaxBytes))]}
				if req.IsolationLevel == broker.ReadCommitted {
					f.AbortedTransactions = bt.Aborted(7, 2)
					tt.change(&f)
				}
				resp := req.ResponseKind().(*kmsg.FetchResponse)
				resp.Topics = []kmsg.FetchResponseTopic{{TopicID: req.Topics[0].TopicID, Partitions: []fetched{f}}}
				return resp, nil, true
			})
			requireExposure(t, tt.want, tt.reason, fmt.Sprint(topic, "/0@", 2), "-b"+c.Addrs()[0])
		})
	}
}
