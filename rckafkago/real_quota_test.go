package rckafkago_test

import (
	"context"
	"iter"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rckafkago"
)

// A reader has little memory. If the waiting batches did not fit, retention would overtake their second download.
func TestRealLargeTransactionUnderQuota(t *testing.T) {
	kafkatest.SkipIfSampling(t, "reads 120 MB at 4 MB/s")
	c := kafkatest.Real(t, kafkatest.Config{})
	byKgo, reads := c.ReadLargeTxn(t, func(ctx context.Context, s kafkatest.ReadSource) iter.Seq2[int64, error] {
		r := rckafkago.NewReader(kafka.ReaderConfig{Brokers: c.Addrs(), Topic: s.Topic, Dialer: &kafka.Dialer{ClientID: s.ClientID, DialFunc: s.Dial}})
		return func(yield func(int64, error) bool) {
			defer r.Close()
			for {
				if m, err := r.FetchMessage(ctx); !yield(m.Offset, err) {
					return
				}
			}
		}
	})
	ours := reads[0]
	t.Logf("reader: %v\nkgo: %v", ours, byKgo)

	require.Equal(t, kafkatest.LargeTxnRecords, ours.Records)
	require.Less(t, ours.FirstRecord, 7*time.Second)
	require.LessOrEqual(t, ours.ResponseBytes, byKgo.ResponseBytes*5/4)
}
