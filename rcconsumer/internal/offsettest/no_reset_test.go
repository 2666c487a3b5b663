package offsettest

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestNoResetOffsetStartsAtTheLogStart(t *testing.T) {
	t.Parallel()
	topics, group := kgo.ConsumeTopics(rctest.Topic), kgo.ConsumerGroup("g")
	noReset := kgo.ConsumeResetOffset(kgo.NoResetOffset())
	adjust := rctest.AdjustOffsets(func(starts map[string]map[int32]kgo.Offset) { starts[rctest.Topic][0] = kgo.NoResetOffset() })
	for name, opts := range map[string][]kgo.Opt{
		"group":               {noReset, group, topics},
		"KIP-848":             {noReset, group, topics, kgo.ServerSideBalancer()},
		"no group":            {noReset, topics},
		"pattern":             {noReset, topics, kgo.ConsumeRegex()},
		"as the start option": {kgo.ConsumeStartOffset(kgo.NoResetOffset()), topics},
		"for one partition":   {rctest.StartFrom(kgo.NoResetOffset())},
		"as an adjustment":    {adjust, group, topics},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, rctest.Values(3)...)
				require.Equal(t, []int64{0, 1, 2}, rctest.ReadOffsets(t, env.Consumer(opts...), 3))
			})
		})
	}
}

func TestNoResetOffsetStopsOutOfRangeFromAnyStart(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		opts  []kgo.Opt
		start int64
	}{
		"as the reset policy":       {[]kgo.Opt{kgo.ConsumeResetOffset(kgo.NoResetOffset())}, 0},
		"as the start option":       {[]kgo.Opt{kgo.ConsumeStartOffset(kgo.NoResetOffset())}, 0},
		"beside a start at the end": {[]kgo.Opt{kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd())}, 10},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, rctest.Values(10)...)
				opts := append([]kgo.Opt{kgo.GreedyAutoCommit()}, test.opts...)
				c := env.JoinedConsumer(opts...)
				env.Produce(rctest.Topic, 0, "live")
				require.Equal(t, rctest.OffsetRange(test.start, 10), rctest.ReadOffsets(t, c, int(11-test.start)))
				c.Close()

				env.Produce(rctest.Topic, 0, rctest.Values(10)...)
				require.NoError(t, env.DeleteRecords(rctest.Topic, 0, 15))
				var stopped *rcconsumer.OffsetOutOfRangeError
				require.ErrorAs(t, rctest.PollError(t, env.JoinedConsumer(opts...)).Err, &stopped)
			})
		})
	}
}
