package offsettest

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer/internal/rctest"
	"example.com/readcommitted/rcconsumer/internal/testhook"
)

func TestStateOfDeletedTopicsIsBounded(t *testing.T) {
	kafkatest.SkipIfShort(t, "creates hundreds of topics")
	const rounds, perRound = 3, 100
	for name, opts := range map[string][]kgo.Opt{"direct": nil, "group": {kgo.ConsumerGroup("g"), rctest.ManualCommit}} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, "a")
				c := env.Consumer(append(opts, kgo.ConsumeRegex(), kgo.ConsumeTopics("^t"), kgo.MetadataMaxAge(10*time.Second))...)
				rctest.CollectRecords(t, c, 1)
				producer := env.KgoClient()
				for round := range rounds {
					var records []*kgo.Record
					for i := range perRound {
						records = append(records, &kgo.Record{Topic: fmt.Sprintf("t-%d-%d", round, i)})
						require.NoError(t, env.CreateTopic(records[i].Topic, 1, nil))
					}
					require.NoError(t, producer.ProduceSync(t.Context(), records...).FirstErr())
					rctest.CollectRecords(t, c, perRound)
					for _, r := range records {
						producer.PurgeTopicsFromClient(r.Topic)
						require.NoError(t, env.DeleteTopic(r.Topic))
					}
					env.Sleep(time.Minute)
				}
				env.Sleep(2 * time.Minute)

				topics, delivered := c.Metrics().Topics, int64(0)
				for _, totals := range topics {
					delivered += totals.DeliveredRecords
				}
				require.EqualValues(t, 1+rounds*perRound, delivered)
				require.EqualValues(t, 1, topics[rctest.Topic].DeliveredRecords, "a consumed topic keeps its counters")
				require.EqualValues(t, 1, topics["t-2-0"].DeliveredRecords, "so do the latest deleted ones")
				require.Len(t, topics, perRound+2)
				require.LessOrEqual(t, testhook.TopicsWithHistory(c), perRound+1)
			})
		})
	}
}
