package rckafkago_test

import (
	"log"
	"strings"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rckafkago"
)

func TestOneUsableBrokerIsEnough(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		for list, warnings := range map[string]int{"a.invalid:1,@\n": 0, " @\r\n": 0, "@,": 1, "a.invalid:port,[::1,@": 1, "@,a.invalid:": 1} {
			var log logLines
			brokers := strings.Split(strings.ReplaceAll(list, "@", f.Addrs()[0]), ",")
			r := f.reader(kafka.ReaderConfig{Brokers: brokers, ErrorLogger: &log})
			f.fetch(r, 0)
			require.Len(t, log.containing("entries of Brokers"), warnings, list)
			require.Equal(t, brokers, r.Config().Brokers)
		}
		_, err := rckafkago.NewReaderWithOptions(kafka.ReaderConfig{Brokers: []string{"a.invalid:port"}, Topic: f.topic})
		require.ErrorContains(t, err, "port")
		require.Equal(t, []string{"\n"}, f.reader(kafka.ReaderConfig{Brokers: []string{"\n"}}).Consumer().OptValue(kgo.SeedBrokers))
	})
}

// It cannot run in parallel, because slog.Default writes to the standard logger.
func TestRetentionTimeIsLoggedOnce(t *testing.T) {
	var standard strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&standard)
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		var own logLines
		f := newFixture(t, c)
		for _, config := range []kafka.ReaderConfig{
			{GroupID: "silent", RetentionTime: time.Hour},
			{GroupID: "logged", RetentionTime: time.Hour, ErrorLogger: &own},
			{GroupID: "default", RetentionTime: -time.Millisecond},
			{RetentionTime: time.Hour},
		} {
			f.fetch(f.reader(config), 0)
		}
		require.Len(t, own.containing("offsets.retention.minutes"), 1)
		require.Regexp(t, `^.*WARN .*"silent".*offsets.retention.minutes.*\n$`, standard.String())
	})
}
