package fetchtest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestSlowLinkDeliversEveryRecord(t *testing.T) {
	kafkatest.SkipIfShort(t, "transfers 60 MB")
	t.Parallel()
	for name, test := range map[string]struct {
		partitions int32 // each has one batch of a megabyte
		rate       int
		opts       []kgo.Opt
		within     time.Duration
	}{
		"within kgo's deadline":        {12, rctest.Megabyte, nil, 13 * time.Second},
		"within a longer FetchMaxWait": {18, rctest.Megabyte, []kgo.Opt{kgo.FetchMaxWait(30 * time.Second)}, 19 * time.Second},
		"beyond kgo's deadline":        {30, rctest.Megabyte, nil, 50 * time.Second},
		"one batch beyond it":          {1, rctest.Megabyte / 20, nil, time.Minute},
		"with ReuseRecords":            {1, rctest.Megabyte / 20, []kgo.Opt{rcconsumer.ReuseRecords()}, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, test.partitions, func(t *testing.T, env *rctest.Env) {
				for p := range test.partitions {
					env.Stub(p, rctest.BatchesOf(1, 10, rctest.Megabyte/10, batchtest.None)...)
				}
				link := env.NewLink()
				link.SetShape(testnet.Shape{Bandwidth: test.rate})
				c := env.Consumer(append(test.opts, kgo.ConsumeTopics(rctest.Topic), link.Option())...)
				began := time.Now()
				rctest.Read(t, c, 10*int(test.partitions))
				require.Less(t, time.Since(began), test.within)
			})
		})
	}
}

func TestSilentBrokerDoesNotProlongTheFetchTimeout(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		rctest.StubDefaultLog(env)
		env.Update(func() { env.HangFetch[0] = true })
		env.Consumer(rctest.StartAt(10))
		env.Sleep(5 * time.Minute)
		require.GreaterOrEqual(t, env.FetchesDuring(time.Minute), 3)
	})
}
