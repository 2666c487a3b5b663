package recipes

import (
	"context"
	"encoding/json"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
	"example.com/readcommitted/rcworker"
)

// Each recipe starts a new group at the end, as the consumer guide allows. Its first call gets no
// response, so no record is committed when the first member stops. Neither does the next member's.
func TestRecipesOutlastALostResponseAndARestartBeforeTheFirstCommit(t *testing.T) {
	withTimeout := func(s *muteStore) Handler {
		return func(ctx context.Context, r *kgo.Record) error {
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			return s.insertOne(ctx, r)
		}
	}
	for name, recipe := range map[string]func(*muteStore) rcworker.Config{
		"bulk": func(s *muteStore) rcworker.Config { return InBulk(s.insert) },
		"due time and age": func(s *muteStore) rcworker.Config {
			return WhenDue(time.Second, GiveUpAfter(time.Hour, withTimeout(s)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				f, input, dead := &fixture{c, t}, c.Topic(t, kafkatest.TopicConfig{}), c.Topic(t, kafkatest.TopicConfig{})
				start := func(s *muteStore) *member {
					cfg := recipe(s)
					cfg.DeadLetterTopic = dead
					cfg.DrainTimeout = time.Second
					return f.start(cfg, kgo.ConsumeTopics(input), kgo.ConsumerGroup(input), kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()))
				}
				c.Produce(t, input, 0, kafkatest.Values(`{"ID": 1}`))
				var before, after muteStore
				m := start(&before)
				servicetest.Await(t, "the start", func() bool { p, _ := m.Consumer().Position(input, 0); return p.Next == 1 })
				c.Produce(t, input, 0, kafkatest.Values(`{"ID": 2}`))
				servicetest.Await(t, "the first call", before.called.Load)
				require.ErrorIs(t, m.stop(), rcworker.ErrDrainTimeout)

				c.Produce(t, input, 0, kafkatest.Values(`{"ID": 3}`))
				m = start(&after)
				servicetest.AwaitNoLag(t, c, input, input)
				require.NoError(t, m.stop())
				require.Equal(t, []Invoice{{2}, {3}}, after.rows)
			})
		})
	}
}

// muteStore never responds to its first call.
type muteStore struct {
	called atomic.Bool
	rows   []Invoice
}

func (s *muteStore) insert(ctx context.Context, rows []Invoice) error {
	if !s.called.Swap(true) {
		return work(ctx, time.Hour)
	}
	s.rows = append(s.rows, rows...)
	return nil
}

func (s *muteStore) insertOne(ctx context.Context, r *kgo.Record) error {
	var row Invoice
	if err := json.Unmarshal(r.Value, &row); err != nil {
		return err
	}
	return s.insert(ctx, []Invoice{row})
}
