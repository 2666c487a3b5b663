package wire

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

func TestParseOffsetFetch(t *testing.T) {
	p, q := model.Partition{Topic: "t"}, model.Partition{Topic: "t", Index: 1}
	legacy := kmsg.NewPtrOffsetFetchResponse()
	legacy.Topics = []kmsg.OffsetFetchResponseTopic{{Topic: "t", Partitions: []kmsg.OffsetFetchResponseTopicPartition{{Offset: 7}, {Partition: 1, Offset: -1, ErrorCode: 88}}}}
	batched := kmsg.NewPtrOffsetFetchResponse()
	batched.Groups = []kmsg.OffsetFetchResponseGroup{{Group: "g", Topics: []kmsg.OffsetFetchResponseGroupTopic{
		{Topic: "t", Partitions: []kmsg.OffsetFetchResponseGroupTopicPartition{{Offset: 7}, {Partition: 1, Offset: -1, ErrorCode: 88}}},
	}}}
	for _, resp := range []*kmsg.OffsetFetchResponse{legacy, batched} {
		o, ok := ParseOffsetFetch(resp).Lookup(p)
		require.True(t, ok)
		require.True(t, o.Is(7))
		require.False(t, o.Unstable())
		o, ok = ParseOffsetFetch(resp).Lookup(q)
		require.True(t, ok)
		require.True(t, o.Unstable())
		require.False(t, o.Is(-1), "an error must not match NoOffset")
		_, ok = ParseOffsetFetch(resp).Lookup(model.Partition{Topic: "u"})
		require.False(t, ok)
	}
	batched.Groups[0].ErrorCode = kerr.GroupIDNotFound.Code
	o, ok := ParseOffsetFetch(batched).Lookup(p)
	require.True(t, ok)
	require.Equal(t, "GROUP_ID_NOT_FOUND, offset -1", o.String())
	require.True(t, o.Is(NoOffset), "GROUP_ID_NOT_FOUND must match NoOffset")
}
