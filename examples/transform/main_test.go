//go:build linux

package main

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
)

func TestMain(m *testing.M) { servicetest.Main(m, main) }

func TestTombstoneStaysATombstone(t *testing.T) {
	servicetest.EachCluster(t, []string{"orders", "enriched"}, func(t *testing.T, c *kafkatest.Cluster) {
		c.Produce(t, "orders", 0, kafkatest.Batch{Records: []kafkatest.Record{
			{Key: []byte("paid"), Value: []byte("paid")}, {Key: []byte("empty"), Value: []byte{}}, {Key: []byte("deleted")},
		}})
		p := servicetest.Start(t, "BROKER="+c.Addrs()[0])
		servicetest.AwaitNoLag(t, c, "enricher", "orders")
		p.Stop()

		output := c.Client(t, kgo.ConsumeTopics("enriched"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		values := make(map[string][]byte)
		for len(values) < 3 {
			fetches := output.PollFetches(ctx)
			require.NoError(t, fetches.Err())
			fetches.EachRecord(func(r *kgo.Record) { values[string(r.Key)] = r.Value })
		}
		require.Equal(t, map[string][]byte{"paid": []byte("PAID"), "empty": {}, "deleted": nil}, values)
	})
}

// Each instance is killed as soon as it has written an output, which is usually before its first commit.
func TestKillsNeitherLoseNorRepeatAnOutput(t *testing.T) {
	servicetest.EachCluster(t, []string{"orders", "enriched"}, func(t *testing.T, c *kafkatest.Cluster) {
		var want []string
		for range 4 {
			var values []string
			for range 5000 {
				values = append(values, fmt.Sprint("order ", len(want)))
				want = append(want, fmt.Sprint("ORDER ", len(want)))
			}
			c.Produce(t, "orders", 0, kafkatest.Values(values...))
			end, err := c.HW(t.Context(), "enriched", 0)
			require.NoError(t, err)
			output := c.Client(t, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"enriched": {0: kgo.NewOffset().At(end)}}))
			p := servicetest.Start(t, "BROKER="+c.Addrs()[0])
			beforeTheSessionExpires, cancel := context.WithTimeout(t.Context(), 35*time.Second)
			defer cancel()
			require.NoError(t, output.PollRecords(beforeTheSessionExpires, 1).Err())
			p.Kill()
		}

		if fake := c.Fake(); fake != nil {
			fake.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: "enriched", Err: kerr.RequestTimedOut}) // the write succeeds
		}
		c.Produce(t, "orders", 0, kafkatest.Values("last"))
		p := servicetest.Start(t, "BROKER="+c.Addrs()[0])
		servicetest.AwaitNoLag(t, c, "enricher", "orders")
		p.Stop()
		require.Equal(t, append(want, "LAST"), servicetest.Values(t, c, "enriched"))
	})
}
