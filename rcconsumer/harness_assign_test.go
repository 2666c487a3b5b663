package rcconsumer_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// startFrom assigns partition 0 of [topic], starting at o.
func startFrom(o kgo.Offset) kgo.Opt {
	return kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: o}})
}

// startAt is startFrom with an exact offset.
func startAt(offset int64) kgo.Opt { return startFrom(kgo.NewOffset().At(offset)) }

// atEpoch assigns partition 0 at an offset with a leader epoch.
func atEpoch(offset int64, epoch int32) kgo.Opt {
	return startFrom(kgo.NewOffset().At(offset).WithEpoch(epoch))
}

// firstPartitions assigns the first n partitions of [topic] at offset 0.
func firstPartitions(n int32) kgo.Opt {
	from := make(map[int32]kgo.Offset)
	for i := range n {
		from[i] = kgo.NewOffset().At(0)
	}
	return kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: from})
}

func partition0At(o kgo.Offset) map[string]map[int32]kgo.Offset {
	return map[string]map[int32]kgo.Offset{topic: {0: o}}
}

func exactly(offset int64) kgo.Offset { return kgo.NewOffset().At(offset) }

var fastMetadata = []kgo.Opt{kgo.MetadataMaxAge(2 * time.Second), kgo.MetadataMinAge(time.Second)}

// seek sets the position of partition 0 of [topic].
func seek(c *rcconsumer.Consumer, offset int64) {
	c.SetOffsets(map[string]map[int32]kgo.EpochOffset{topic: {0: {Epoch: -1, Offset: offset}}})
}

// remove unassigns partition 0 of [topic].
func remove(c directClient) { c.RemoveConsumePartitions(map[string][]int32{topic: {0}}) }

// purge stops consuming [topic].
func purge(c directClient) { c.PurgeTopicsFromConsuming(topic) }

// position returns the position of partition 0 of [topic].
func position(c *rcconsumer.Consumer) rcconsumer.Position {
	p, _ := c.Position(topic, 0)
	return p
}

// lagOf returns the lag of the first assigned partition.
func lagOf(c *rcconsumer.Consumer) rcconsumer.PartitionLag { return c.Lag()[0] }

// assignment returns the partitions of c as sorted "topic/partition" strings.
func assignment(c *rcconsumer.Consumer) (all []string) {
	for topic, ps := range c.Positions() {
		for id := range ps {
			all = append(all, fmt.Sprintf("%s/%d", topic, id))
		}
	}
	slices.Sort(all)
	return all
}

// requireUnassigned requires that c has no partitions or buffered data, and
// sends no fetches.
func (env *testEnv) requireUnassigned(t *testing.T, c *rcconsumer.Consumer) {
	t.Helper()
	requireEmptyPoll(t, c, 5*time.Second)
	require.Zero(t, env.fetchesDuring(10*time.Second), "fetches")
	require.Empty(t, c.Positions())
	require.Zero(t, c.BufferedFetchBytes())
}
