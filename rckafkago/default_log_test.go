package rckafkago_test

import (
	"errors"
	"log"
	"strings"
	"testing"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rckafkago"
)

// The test is not parallel, because it takes the default logger's output.
func TestProvenSkipIsLoggedOnceWithoutALogger(t *testing.T) {
	defer log.SetOutput(log.Writer())
	for lines, logger := range []kafka.Logger{kafka.LoggerFunc(t.Logf), nil} {
		var output strings.Builder
		log.SetOutput(&output)
		cluster := kafkatest.Fake(t, kafkatest.Config{Fake: []kfake.Opt{kfake.SeedTopics(1, "orders")}})
		cluster.ForgeLog(t, "orders", batchtest.Aborted(8, 0),
			batchtest.Data(0, 0).Txn(8), batchtest.Commit(1, 8), batchtest.Data(2, 2).Txn(8), batchtest.Commit(3, 8), batchtest.Data(4, 4))
		r, err := rckafkago.NewReaderWithOptions(kafka.ReaderConfig{Brokers: cluster.Addrs(), Topic: "orders", ErrorLogger: logger}, rcconsumer.TrustAbortedList())
		require.NoError(t, err)
		_, err = r.ReadMessage(t.Context())
		require.NoError(t, errors.Join(err, r.Close()))
		require.EqualValues(t, 2, r.Consumer().Metrics().Anomalies["contradicted"])
		require.Equal(t, lines, strings.Count(output.String(), "has dropped committed records"))
	}
}

// The test is not parallel, because it takes the default logger's output.
func TestDeletionOfARetriedMessageIsLoggedWithoutALogger(t *testing.T) {
	defer log.SetOutput(log.Writer())
	for name, start := range map[string]func(testing.TB, kafkatest.Config) *kafkatest.Cluster{"fake": kafkatest.Fake, "real": kafkatest.Real} {
		t.Run(name, func(t *testing.T) {
			var output strings.Builder
			log.SetOutput(&output)
			f := newFixture(t, start(t, kafkatest.Config{}))
			r := f.reader(kafka.ReaderConfig{})
			f.fetch(r, 0)
			require.NoError(t, r.SetOffset(0))
			f.fetch(r, 0)
			f.DeleteRecords(t, f.topic, 0, 6)
			for range 2 {
				require.NoError(t, r.SetOffset(0))
				f.fetch(r, 6)
			}
			require.NoError(t, r.Close())
			require.Regexp(t, `^.*WARN .* loss=deleted .* first_offset=0 end_offset=6\n$`, output.String())
		})
	}
}
