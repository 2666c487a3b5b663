package rctest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// StartFrom assigns partition 0 of [Topic], starting at o.
func StartFrom(o kgo.Offset) kgo.Opt {
	return kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{Topic: {0: o}})
}

// StartAt is StartFrom with an exact offset.
func StartAt(offset int64) kgo.Opt { return StartFrom(kgo.NewOffset().At(offset)) }

// AtEpoch assigns partition 0 at an offset with a leader epoch.
func AtEpoch(offset int64, epoch int32) kgo.Opt {
	return StartFrom(kgo.NewOffset().At(offset).WithEpoch(epoch))
}

// FirstPartitions assigns the first n partitions of [Topic] at offset 0.
func FirstPartitions(n int32) kgo.Opt {
	from := make(map[int32]kgo.Offset)
	for i := range n {
		from[i] = kgo.NewOffset().At(0)
	}
	return kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{Topic: from})
}

// Partition0At maps partition 0 of [Topic] to o.
func Partition0At(o kgo.Offset) map[string]map[int32]kgo.Offset {
	return map[string]map[int32]kgo.Offset{Topic: {0: o}}
}

// Exactly returns an exact offset without a leader epoch.
func Exactly(offset int64) kgo.Offset { return kgo.NewOffset().At(offset) }

// FastMetadata makes a client refresh its metadata every two seconds.
var FastMetadata = []kgo.Opt{kgo.MetadataMaxAge(2 * time.Second), kgo.MetadataMinAge(time.Second)}

// Seek sets the position of partition 0 of [Topic].
func Seek(c *rcconsumer.Consumer, offset int64) {
	c.SetOffsets(map[string]map[int32]kgo.EpochOffset{Topic: {0: {Epoch: -1, Offset: offset}}})
}

// Remove unassigns partition 0 of [Topic].
func Remove(c DirectClient) { c.RemoveConsumePartitions(map[string][]int32{Topic: {0}}) }

// Purge stops consuming [Topic].
func Purge(c DirectClient) { c.PurgeTopicsFromConsuming(Topic) }

// Position returns the position of partition 0 of [Topic].
func Position(c *rcconsumer.Consumer) rcconsumer.Position {
	p, _ := c.Position(Topic, 0)
	return p
}

// LagOf returns the lag of the first assigned partition.
func LagOf(c *rcconsumer.Consumer) rcconsumer.PartitionLag { return c.Lag()[0] }

// Assignment returns the partitions of c as sorted "topic/partition" strings.
func Assignment(c *rcconsumer.Consumer) (all []string) {
	for topic, ps := range c.Positions() {
		for id := range ps {
			all = append(all, fmt.Sprintf("%s/%d", topic, id))
		}
	}
	slices.Sort(all)
	return all
}

// RequireUnassigned requires that c has no partitions or buffered data, and
// sends no fetches.
func (env *Env) RequireUnassigned(t *testing.T, c *rcconsumer.Consumer) {
	t.Helper()
	RequireEmptyPoll(t, c, 5*time.Second)
	require.Zero(t, env.FetchesDuring(10*time.Second), "fetches")
	require.Empty(t, c.Positions())
	require.Zero(t, c.BufferedFetchBytes())
}

// StartAtEnd starts a partition without a commit at its end.
var StartAtEnd = kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd())
