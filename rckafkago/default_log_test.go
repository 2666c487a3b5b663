package rckafkago_test

import (
	"errors"
	"log"
	"strings"
	"testing"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/internal/kafkatest"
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
		r := rckafkago.NewReader(kafka.ReaderConfig{Brokers: cluster.Addrs(), Topic: "orders", ErrorLogger: logger})
		_, err := r.ReadMessage(t.Context())
		require.NoError(t, errors.Join(err, r.Close()))
		require.EqualValues(t, 2, r.Consumer().Metrics().Anomalies["contradicted"])
		require.Equal(t, lines, strings.Count(output.String(), "has dropped committed records"))
	}
}
