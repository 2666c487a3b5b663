package offsettest

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/rctest"
	"example.com/readcommitted/rcworker"
)

// The worker's own tests have no broker that truncates its log.
func TestWorkerCommitsNoUnfinishedRecordAfterATruncation(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		env.ReplaceLog(stub, 0, rctest.EpochLog(4, 0, 99))
		setLeaders := env.StubLeaders([2]int32{0, 4})
		env.StubEpochEnds(rctest.EpochEnds{4: rctest.EpochEnd(4, 60)})
		slow := []kgo.EpochOffset{{Epoch: 4, Offset: 10}, {Epoch: 4, Offset: 90}, {Epoch: 5, Offset: 70}}
		release := []chan struct{}{make(chan struct{}), make(chan struct{}), make(chan struct{})}
		handle := func(_ context.Context, r *kgo.Record) error {
			if i := slices.Index(slow, kgo.EpochOffset{Epoch: r.LeaderEpoch, Offset: r.Offset}); i >= 0 {
				<-release[i]
			}
			return nil
		}
		w, err := rcworker.New(rcworker.Config{Handle: handle, Concurrency: 8, Order: rcworker.Unordered},
			slices.Concat(env.Options(), rctest.InGroup(rctest.FastMetadata...))...)
		require.NoError(t, err)
		ctx, stop := context.WithCancel(t.Context())
		result := make(chan error, 1)
		go func() { result <- w.Run(ctx) }()
		rctest.Eventually(t, "the old log", func() bool { return w.Stats().Handled == 98 })
		env.ReplaceLog(stub, 5, rctest.EpochLog(4, 0, 59), rctest.EpochLog(5, 60, 79))
		setLeaders([2]int32{0, 5})
		rctest.Eventually(t, "the new records", func() bool { return w.Stats().Handled == 98+19 })

		for i, want := range []int64{10, 60, 70} {
			env.Sleep(10 * time.Second)
			require.Equal(t, want, env.Committed(0))
			close(release[i])
		}
		stop()
		require.NoError(t, <-result)
		require.EqualValues(t, 80, env.Committed(0))
	})
}
