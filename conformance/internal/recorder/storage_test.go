package recorder

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// stagingTimeout is longer than any script takes, so no transaction expires and no segment rolls
// by itself.
const stagingTimeout = 10 * time.Minute

func (s *stager) topicConfig() map[string]string {
	config := map[string]string{"segment.ms": strconv.FormatInt(stagingTimeout.Milliseconds(), 10)}
	if s.split {
		// A time index with one slot is always full. So every batch, even a marker, starts a
		// segment, and the cleaner cannot merge two.
		config["segment.index.bytes"] = "12"
	}
	if s.script.has(tier) {
		config["remote.storage.enable"] = "true"
		config["local.retention.bytes"] = "1"
	}
	return config
}

// startSegment makes the next batch start a segment, by moving timestamps ahead by more than
// segment.ms. Kafka accepts timestamps up to an hour ahead.
func (s *stager) startSegment() { s.clockAhead += stagingTimeout + time.Second }

// waitTiered waits until the first segment of partition 0 is only in remote storage.
func (s *stager) waitTiered() {
	kafkatest.Wait(s.t, "the deletion of the first local segment", func(ctx context.Context) (string, bool) {
		listed, err := s.cluster.Admin().ListLocalLogStartOffsets(ctx, s.topic)
		start, _ := listed.Lookup(s.topic, 0)
		return fmt.Sprintf("local log start %+v, error %v", start, err), err == nil && start.Err == nil && start.Offset > 0
	})
}

// move reassigns partition 0 to the other of the brokers 1 and 2.
func (s *stager) move() {
	target := 3 - s.cluster.Partition(s.t, s.topic, 0).Leader
	s.cluster.Reassign(s.t, s.topic, 0, []int32{target})
}

// cleanerPasses lists, for each goal of a clean step, what shows that each pass of the cleaner has
// made its last change.
var cleanerPasses = map[string][]logPredicate{
	"holes":  {hasBatchWithoutLastRecord},
	"gone":   {hasAbortMarkerWithoutData},
	"empty":  {hasOnlyEmptyAbortedBatches},
	"marker": {hasAbortMarkerWithoutData, hasDeleteHorizon, hasEmptyControlBatch},
}

// compact runs the cleaner on partition 0. The cleaner skips the active segment, and runs only if
// another one has new data. So each pass takes one filler record, which starts a segment.
func (s *stager) compact(goal string) {
	require.Contains(s.t, cleanerPasses, goal)
	for pass, done := range cleanerPasses[goal] {
		s.startSegment()
		s.produce(step{producer: nonTransactional, records: 1})
		if pass == 0 {
			s.enableCompaction(len(cleanerPasses[goal]))
		}
		kafkatest.Wait(s.t, fmt.Sprintf("pass %d of the cleaner", pass+1), func(context.Context) (string, bool) {
			l := s.readLog(0)
			return l.String(), done(l)
		})
	}
}

func (s *stager) enableCompaction(passes int) {
	configs := []kadm.AlterConfig{{Name: "cleanup.policy", Value: new("compact")}}
	// With the default ratio of 0.5, the later segments of a split log cause no second pass.
	if passes > 1 {
		configs = append(configs,
			kadm.AlterConfig{Name: "min.cleanable.dirty.ratio", Value: new("0")},
			kadm.AlterConfig{Name: "delete.retention.ms", Value: new("1")},
		)
	}
	responses, err := s.cluster.Admin().AlterTopicConfigs(s.t.Context(), configs, s.topic)
	require.NoError(s.t, err)
	require.NoError(s.t, responses[0].Err)
}
