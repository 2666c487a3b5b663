package exporter

import (
	"fmt"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/lag"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// traffic is a hook that counts requests, and the bytes of their responses.
type traffic struct{ requests, bytes atomic.Int64 }

func (tr *traffic) OnBrokerRead(_ kgo.BrokerMetadata, _ int16, bytes int, _, _ time.Duration, _ error) {
	tr.requests.Add(1)
	tr.bytes.Add(int64(bytes))
}

// realFixture returns an exporter of one topic, for the groups whose names are a prefix, a dash and more.
func realFixture(t *testing.T, c *kafkatest.Cluster, prefix, topic string, classify lag.Limit, opts ...kgo.Opt) *fixture {
	o := options{timeout: time.Minute, classify: classify, readBudget: defaultReadBudget}
	var err error
	o.groups, err = cli.ParsePatterns("", []string{regexp.QuoteMeta(prefix) + "-.*"})
	require.NoError(t, err)
	o.topics, err = cli.ParsePatterns("", []string{topic})
	require.NoError(t, err)
	f := &fixture{t: t, cluster: c}
	f.exporter, err = newExporter(cli.NewApp(nil, nil, new(strings.Builder)), o)
	require.NoError(t, err)
	f.connect(c.Client(t, opts...))
	return f
}

// It logs the figures in bench/README.md.
func TestRealTrafficPerCollection(t *testing.T) {
	kafkatest.LocalTier(t, "writes 160 MB")
	const (
		partitions, groups = 4, 25
		records            = 1000 // of 1 kB, per batch
		batches            = groups + 4
	)
	c := kafkatest.Real(t, kafkatest.Config{})
	topic := c.Topic(t, kafkatest.TopicConfig{Partitions: partitions})
	var end int64
	write := func(n int) {
		for p := range int32(partitions) {
			end = c.Produce(t, topic, p, batchOf(n, 990)) + int64(n)
		}
	}
	for range batches {
		write(records)
	}

	for _, tt := range []struct {
		name                string
		written             int                               // records per partition and collection
		commit              func(group, collection int) int64 // on every partition
		warmUp, collections int
		limit               int64 // bytes per collection
	}{
		{"idle, caught up", 0, func(int, int) int64 { return end }, 1, 3, 200_000},
		{"busy, healthy", records, func(g, _ int) int64 { return end - records + int64(g) }, 0, 10, 200_000},
		{"busy, behind and moving", 10, func(g, i int) int64 { return int64((g + i) * records) }, 1, 3, 200_000},
		{"busy, just stalled", 10, func(g, _ int) int64 { return int64(g * records) }, 1, 3, 25_000_000},
		{"busy, stalled", 10, func(g, _ int) int64 { return int64(g * records) }, 9, 3, 1_000_000},
	} {
		prefix := kafkatest.Name(t)
		var seen traffic
		f := realFixture(t, c, prefix, topic, lag.DefaultClassify, kgo.WithHooks(&seen))

		for i := range tt.warmUp + tt.collections {
			if i == tt.warmUp {
				seen.requests.Store(0)
				seen.bytes.Store(0)
			}
			if tt.written > 0 {
				write(tt.written)
			}
			for g := range groups {
				var offsets kadm.Offsets
				for p := range int32(partitions) {
					offsets.AddOffset(topic, p, tt.commit(g, i), -1)
				}
				require.NoError(t, c.Admin().CommitAllOffsets(t.Context(), fmt.Sprint(prefix, "-", g), offsets))
			}
			if i == 0 && tt.written > 0 { // however long the commits took, the topic is not quiet
				write(1)
			}
			require.Len(t, f.next().with("readable_lag_seconds"), partitions*groups, tt.name)
		}
		bytes := seen.bytes.Load() / int64(tt.collections)
		t.Logf("%s: %d kB and %d requests per collection", tt.name, bytes/1000, seen.requests.Load()/int64(tt.collections))
		require.Less(t, bytes, tt.limit, tt.name)
	}
}
