package lag

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestFirstRecord(t *testing.T) {
	for name, tt := range map[string]struct {
		batch      []byte
		from, want int64
	}{
		"whole batch":       {batchtest.Data(4, 7).Bytes(), 0, 4},
		"inside a batch":    {batchtest.Data(4, 7).Codec(batchtest.LZ4).Bytes(), 6, 6},
		"first was removed": {batchtest.Data(4, 7).Keep(6).Bytes(), 0, 6},
	} {
		timestamp, ok := firstRecord(new(pass.Scanner).Scan(pass.Options{Offset: tt.from}, tt.batch, nil).Kept[0])
		require.True(t, ok, name)
		require.Equal(t, batchtest.Timestamp(tt.want), timestamp, name)
	}
}

// The log gets an aborted record, a committed one and an open transaction, an hour apart.
func TestMaxAge(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		topic, now := c.Topic(t, kafkatest.TopicConfig{}), time.Now()
		producer := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: "tx"})
		for i, end := range []func(testing.TB){producer.Abort, producer.Commit, func(testing.TB) {}} {
			batch := kafkatest.Values("a")
			batch.Timestamp = now.Add(time.Duration(i-3) * time.Hour).UnixMilli()
			producer.Produce(t, topic, 0, batch)
			end(t)
		}
		for _, tt := range []struct {
			commit   int64
			classify Limit
			maxAge   time.Duration
			age      *float64
			code     int
		}{
			{0, 9, 119 * time.Minute, new(7200.0), cli.ExitFindings},
			{0, 9, 121 * time.Minute, new(7200.0), cli.ExitOK},
			{0, 1, 121 * time.Minute, nil, cli.ExitUndecided},
			{3, 9, 59 * time.Minute, new(0.0), cli.ExitFindings}, // held back
			{3, 9, 61 * time.Minute, new(0.0), cli.ExitOK},
			{5, 9, time.Minute, new(0.0), cli.ExitOK}, // read_uncommitted
		} {
			var offsets kadm.Offsets
			offsets.AddOffset(topic, 0, tt.commit, -1)
			require.NoError(t, c.Admin().CommitAllOffsets(t.Context(), "billing", offsets))
			r := measure(t.Context(), c.Client(t), options{Selection: Selection{Classify: tt.classify, heldBackAge: true}, limits: limits{off, tt.maxAge}})
			require.Equal(t, tt.code, r.exitCode(), "%+v", tt)
			require.Equal(t, tt.age == nil, r.Groups[0].Seconds == nil, "%+v", tt)
			require.InDelta(t, orZero(tt.age), orZero(r.Groups[0].Seconds), 5, "%+v", tt)
		}
	})
}

func TestLimitWithoutAnyGroupIsUnknown(t *testing.T) {
	require.Equal(t, cli.ExitOK, newReport(Snapshot{}, noLimits).exitCode())
	require.Equal(t, cli.ExitUndecided, newReport(Snapshot{}, limits{0, -1}).exitCode())
}

func TestCollectorKeepsASearchWhileItHolds(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		topic, fetches := behind(t, c, 1), 0
		c.Fake().ControlKey(kmsg.Fetch.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			fetches++
			return nil, nil, false
		})
		collector := collectorOf(c.Client(t), billing)
		requireAge := func(seconds float64, wantFetches int) {
			t.Helper()
			require.InDelta(t, seconds, *collector.Collect(t.Context()).Rows[0].Seconds, 1)
			require.Equal(t, wantFetches, fetches)
		}
		requireAge(0, 1)
		time.Sleep(time.Minute)
		requireAge(60, 1)
		c.Produce(t, topic, 0, kafkatest.Values("4"))
		requireAge(60, 1)
		c.DeleteRecords(t, topic, 0, 4)
		requireAge(0, 2)
		require.Len(t, collector.memory.logs, 1)
	})
}

func TestFutureTimestampHasNoAge(t *testing.T) {
	now := time.Now()
	require.Zero(t, *ageOf(now.Add(time.Second).UnixMilli(), now))
	require.Nil(t, ageOf(now.Add(time.Hour).UnixMilli(), now))
}
