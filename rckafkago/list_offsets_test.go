package rckafkago_test

import (
	"testing"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

func TestReadLagFollowsTheLeaderEpoch(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		withoutEpoch := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.ListOffsets}, Count: -1, Observe: true, When: func(req kmsg.Request) bool {
			return req.(*kmsg.ListOffsetsRequest).Topics[0].Partitions[0].CurrentLeaderEpoch < 0
		}})
		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.ListOffsets}, Count: 3, Err: kerr.FencedLeaderEpoch})
		lag, err := f.reader(kafka.ReaderConfig{}).ReadLag(t.Context())
		require.NoError(t, err)
		require.EqualValues(t, 8, lag)
		require.Zero(t, withoutEpoch.Hits())
	})
}

// ListOffsets v1 has no isolation level, so its offset is not the LSO.
func TestReadLagNeedsAnIsolationLevel(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		versions := kversion.V3_0_0()
		versions.SetMaxKeyVersion(kmsg.ListOffsets.Int16(), 1)
		f.Advertise(versions)
		_, err := f.reader(kafka.ReaderConfig{}).ReadLag(t.Context())
		require.ErrorContains(t, err, "too old")
	})
}

func TestReadLagOfAMissingPartition(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		_, err := f.reader(kafka.ReaderConfig{Partition: 1}).ReadLag(t.Context())
		require.ErrorIs(t, err, kafka.UnknownTopicOrPartition)
	})
}
