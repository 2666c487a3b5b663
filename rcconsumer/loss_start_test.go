package rcconsumer_test

import (
	"log"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

const startWarning = "a partition without a commit starts at its end"

func countStartWarnings(l *rctest.WarningLog) int {
	return strings.Count(strings.Join(l.Lines(), "\n"), startWarning)
}

func TestNoResetOffsetWarnsOnlyIfItChoosesTheStart(t *testing.T) {
	t.Parallel()
	topics, group := kgo.ConsumeTopics(rctest.Topic), kgo.ConsumerGroup("g")
	keep := rctest.AdjustOffsets(func(map[string]map[int32]kgo.Offset) {})
	adjust := func(ids ...int32) kgo.Opt {
		return rctest.AdjustOffsets(func(starts map[string]map[int32]kgo.Offset) {
			for _, id := range ids {
				starts[rctest.Topic][id] = rctest.Exactly(0)
			}
		})
	}
	addTopic := func(c *rcconsumer.Consumer) { c.AddConsumeTopics(rctest.Topic) }
	addPartition := func(c *rcconsumer.Consumer) { c.AddConsumePartitions(rctest.Partition0At(rctest.Exactly(0))) }
	for name, test := range map[string]struct { // each of two partitions has one record
		opts              []kgo.Opt
		then              func(*rcconsumer.Consumer)
		warnings, records int
	}{
		"group":                      {opts: []kgo.Opt{group, topics}, warnings: 1},
		"KIP-848":                    {opts: []kgo.Opt{group, topics, kgo.ServerSideBalancer()}, warnings: 1},
		"no group":                   {opts: []kgo.Opt{topics}, warnings: 1},
		"pattern":                    {opts: []kgo.Opt{topics, kgo.ConsumeRegex()}, warnings: 1},
		"as the start option":        {opts: []kgo.Opt{topics, kgo.ConsumeStartOffset(kgo.NoResetOffset())}, warnings: 1},
		"added topic":                {then: addTopic, warnings: 1},
		"added topic in a group":     {opts: []kgo.Opt{group}, then: addTopic, warnings: 1},
		"topic that is added again":  {opts: []kgo.Opt{topics}, then: addTopic, warnings: 1},
		"no start is adjusted":       {opts: []kgo.Opt{group, topics, keep}, warnings: 1},
		"one start is adjusted":      {opts: []kgo.Opt{group, topics, adjust(0)}, warnings: 1, records: 1},
		"adjustment without a group": {opts: []kgo.Opt{topics, keep}, warnings: 1},

		"all starts are adjusted":   {opts: []kgo.Opt{group, topics, adjust(0, 1)}, records: 2},
		"added topic, adjusted":     {opts: []kgo.Opt{group, adjust(0, 1)}, then: addTopic, records: 2},
		"ConsumePartitions":         {opts: []kgo.Opt{rctest.StartAt(0)}, records: 1},
		"added partition":           {then: addPartition, records: 1},
		"another start":             {opts: []kgo.Opt{group, topics, kgo.ConsumeStartOffset(kgo.NewOffset().AtStart())}, records: 2},
		"a reset to the end":        {opts: []kgo.Opt{group, topics, kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd())}},
		"a client with no consumer": {},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, "a")
				env.Produce(rctest.Topic, 1, "b")
				var warnings rctest.WarningLog
				c := env.Consumer(append([]kgo.Opt{kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.WithLogger(&warnings)}, test.opts...)...)
				if test.then != nil {
					test.then(c)
				}
				env.Sleep(10 * time.Second)
				require.Len(t, rctest.Drain(c), test.records)
				require.Equal(t, test.warnings, countStartWarnings(&warnings))
			})
		})
	}
}

// A group with commits skips nothing yet, but would in a partition that is added later.
func TestNoResetOffsetWarnsEachConsumerOfAGroupWithCommits(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.StoreCommit(0, "")
		var warnings rctest.WarningLog
		opts := rctest.InGroup(kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.WithLogger(&warnings))
		env.JoinedConsumer(opts...).Close()
		require.Equal(t, 1, countStartWarnings(&warnings))

		session, err := rcconsumer.NewGroupTransactSession(append(append(env.Options(), opts...), kgo.TransactionalID("copier"))...)
		require.NoError(t, err)
		defer session.Close()
		env.Sleep(10 * time.Second)
		require.Equal(t, 2, countStartWarnings(&warnings))
	})
}

func TestAdviceOfTheStartWarningKeepsTheStop(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		opts  []kgo.Opt
		start int64
	}{
		"AtStart":                     {[]kgo.Opt{kgo.ConsumeResetOffset(kgo.NoResetOffset().AtStart())}, 0},
		"AtStart on the start option": {[]kgo.Opt{kgo.ConsumeStartOffset(kgo.NoResetOffset().AtStart())}, 0},
		"both options":                {[]kgo.Opt{kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd())}, 10},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, rctest.Values(10)...)
				var warnings rctest.WarningLog
				opts := append([]kgo.Opt{kgo.GreedyAutoCommit(), kgo.WithLogger(&warnings)}, test.opts...)
				c := env.JoinedConsumer(opts...)
				env.Produce(rctest.Topic, 0, "live")
				require.Equal(t, rctest.OffsetRange(test.start, 10), rctest.ReadOffsets(t, c, int(11-test.start)))
				c.Close()

				env.Produce(rctest.Topic, 0, rctest.Values(10)...)
				require.NoError(t, env.DeleteRecords(rctest.Topic, 0, 15))
				var stopped *rcconsumer.OffsetOutOfRangeError
				require.ErrorAs(t, rctest.PollError(t, env.JoinedConsumer(opts...)).Err, &stopped)
				require.Zero(t, countStartWarnings(&warnings))
			})
		})
	}
}

// The test is not parallel, because it takes the default logger's output.
func TestStartWarningNeedsNoLogger(t *testing.T) {
	defer log.SetOutput(log.Writer())
	var output strings.Builder
	log.SetOutput(&output)
	rctest.WithSerialEnv(t, 1, 1, func(_ *testing.T, env *rctest.Env) {
		env.JoinedConsumer(kgo.ConsumeResetOffset(kgo.NoResetOffset()))
	})
	require.Equal(t, 1, strings.Count(output.String(), startWarning))
}
