package fetchsession

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// prepare returns the session's request for partitions 0, 1, ... at the offsets.
func prepare(s *Session, offsets ...int64) *kmsg.FetchRequest {
	topic := kmsg.FetchRequestTopic{Topic: "t", TopicID: [16]byte{1}}
	req := new(kmsg.FetchRequest)
	s.Begin(req)
	for id, offset := range offsets {
		p := kmsg.FetchRequestTopicPartition{Partition: int32(id), FetchOffset: offset}
		if _, changed := s.Add(topic.Topic, topic.TopicID, &p); changed {
			topic.Partitions = append(topic.Partitions, p)
			req.Topics = []kmsg.FetchRequestTopic{topic}
		}
	}
	s.Finish(req)
	return req
}

func TestIncrementalRequestHasOnlyChanges(t *testing.T) {
	var s Session
	require.Len(t, prepare(&s, 0, 0, 0).Topics[0].Partitions, 3)
	s.HandleResponse(&kmsg.FetchResponse{SessionID: 7}, time.Now())

	req := prepare(&s, 0, 5)
	require.False(t, s.IsFull())
	require.Equal(t, []int32{7, 1}, []int32{req.SessionID, req.SessionEpoch})
	require.Equal(t, []kmsg.FetchRequestTopicPartition{{Partition: 1, FetchOffset: 5}}, req.Topics[0].Partitions)
	require.Equal(t, []int32{2}, req.ForgottenTopics[0].Partitions)
}

func TestLostSessionRestartsWithFullRequest(t *testing.T) {
	var s Session
	prepare(&s, 0)
	s.HandleResponse(&kmsg.FetchResponse{SessionID: 7}, time.Now())

	require.True(t, s.Reset(kerr.FetchSessionIDNotFound))
	require.Zero(t, s.ID())
	require.Len(t, prepare(&s, 0).Topics, 1)
	require.True(t, s.IsFull())
	require.False(t, s.Reset(kerr.FetchSessionIDNotFound), "a second loss backs off")
}

func TestRefusedSessionIsRetriedLater(t *testing.T) {
	var s Session
	now := time.Now()
	require.False(t, s.ShouldUse(minPartitions-1, now))
	require.True(t, s.ShouldUse(minPartitions, now))
	s.HandleResponse(&kmsg.FetchResponse{}, now)
	require.False(t, s.ShouldUse(minPartitions, now))
	require.True(t, s.ShouldUse(minPartitions, now.Add(retryAfterRefusal)))
}

// A broker applies the forgotten partitions last, so by name it would drop the new one.
func TestRecreatedPartitionIsForgottenOnlyByID(t *testing.T) {
	for version, want := range map[int16][]int32{12: nil, 13: {0}} {
		var s Session
		prepare(&s, 0)
		s.HandleResponse(&kmsg.FetchResponse{Version: version, SessionID: 7}, time.Now())
		req := new(kmsg.FetchRequest)
		s.Begin(req)
		s.Add("t", [16]byte{2}, new(kmsg.FetchRequestTopicPartition))
		s.Finish(req)
		require.Equal(t, want, req.ForgottenTopics[0].Partitions)
	}
}

func TestKeptPartitionIsForgottenOnlyAfterRelease(t *testing.T) {
	var s Session
	req := new(kmsg.FetchRequest)
	s.Begin(req)
	p, _ := s.Add("t", [16]byte{1}, new(kmsg.FetchRequestTopicPartition))
	s.Finish(req)
	s.HandleResponse(&kmsg.FetchResponse{SessionID: 7}, time.Now())

	s.Keep(p)
	require.Empty(t, prepare(&s).ForgottenTopics)
	require.Empty(t, s.tracked, "a kept partition costs a request nothing")
	s.Release(p)
	require.Equal(t, []int32{0}, prepare(&s).ForgottenTopics[0].Partitions)
}
