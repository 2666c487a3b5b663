package txncommit

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestCommitMustIncludeAcknowledgedRecords(t *testing.T) {
	ack := func(partition int32, offset int64, epoch int16) *kgo.Record {
		return &kgo.Record{Topic: "out", Partition: partition, Offset: offset, ProducerID: 7, ProducerEpoch: epoch}
	}
	for name, tt := range map[string]struct {
		acks []*kgo.Record
		want string // of a commit at epoch 2
	}{
		"no records":             {},
		"two partitions":         {acks: []*kgo.Record{ack(0, 5, 2), ack(1, 0, 2), ack(0, 6, 2)}},
		"retry without offsets":  {acks: []*kgo.Record{ack(0, 5, 2), ack(0, -1, 2)}},
		"new epoch before End":   {[]*kgo.Record{ack(0, 5, 1)}, "epoch changed"},
		"new epoch between two":  {[]*kgo.Record{ack(0, 5, 1), ack(0, 7, 2)}, "epoch changed"},
		"repeated offset":        {[]*kgo.Record{ack(0, 5, 2), ack(0, 5, 2), ack(0, 6, 2)}, "offset 5 again"},
		"truncated or recreated": {[]*kgo.Record{ack(0, 5, 2), ack(0, 0, 2)}, "a record is missing"},
	} {
		t.Run(name, func(t *testing.T) {
			var o output
			for _, r := range tt.acks {
				o.OnProduceRecordBuffered(r)
				o.OnProduceRecordUnbuffered(r, nil)
			}
			if err := o.take().check(identity{7, 2}); tt.want == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, tt.want)
			}
			require.NoError(t, o.take().check(identity{7, 3}), "the next transaction")
		})
	}
}

func TestRejectionLeavesOtherRecordsAlone(t *testing.T) {
	var rs rejections
	rejected, other := &kgo.Record{Topic: "a"}, &kgo.Record{Topic: "b"}
	rs.add(rejected, errPurged)
	require.True(t, rs.blankTopic(rejected))
	require.False(t, rs.blankTopic(other))
	require.NoError(t, rs.restoreTopic(other))
	require.ErrorIs(t, rs.restoreTopic(rejected), errPurged)
	require.Equal(t, []string{"a", "b"}, []string{rejected.Topic, other.Topic})
}

func TestHistoryForgetsTopicsThatBrokersHaveForgotten(t *testing.T) {
	h := history{topics: map[string]*topicHistory{
		"idle":   {written: time.Now().Add(-producerRetention - time.Minute)},
		"recent": {written: time.Now().Add(-producerRetention + time.Minute), last: map[int32]int64{0: 1}},
	}}
	written := map[partition]offsetRange{{topic: "recent"}: {first: 2, last: 2}}
	require.NoError(t, h.add(t.Context(), nil, results{written: written}))
	require.NotContains(t, h.topics, "idle")
}
