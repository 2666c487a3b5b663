package systemtest

import (
	"context"
	"iter"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// The control is a wait without a limit or room. It delays the first record, and retention overtakes its second download.
func TestRealLargeTransactionUnderQuota(t *testing.T) {
	kafkatest.SkipIfSampling(t, "reads 120 MB at 4 MB/s")
	c := kafkatest.Real(t, kafkatest.Config{})
	consumer := func(opts ...kgo.Opt) kafkatest.ReadFunc {
		return func(ctx context.Context, s kafkatest.ReadSource) iter.Seq2[int64, error] {
			return kafkatest.PolledOffsets(ctx, rctest.NewConsumer(t, c, append(s.KgoOptions(), opts...)...))
		}
	}
	byKgo, reads := c.ReadLargeTxn(t, consumer(), consumer(rcconsumer.RequireMarkers(), rcconsumer.BufferBytes(32<<20)))
	ours, control := reads[0], reads[1]
	t.Logf("default: %v\nRequireMarkers: %v\nkgo: %v", ours, control, byKgo)

	const maxDelay = 7 * time.Second
	require.Equal(t, kafkatest.LargeTxnRecords, ours.Records)
	require.Less(t, ours.FirstRecord, maxDelay)
	require.LessOrEqual(t, ours.ResponseBytes, byKgo.ResponseBytes*5/4)
	require.Greater(t, control.FirstRecord, maxDelay, "the quota has no effect")
	require.Less(t, control.Records, kafkatest.LargeTxnRecords, "DeleteRecords has no effect")
}
