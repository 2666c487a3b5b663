package inspect

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	bt "example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestLiveHoleNeedsEvidenceOfCompaction(t *testing.T) {
	hole := batches(bt.Data(0, 0).Txn(7), bt.Data(2, 2).Txn(7), bt.Commit(3, 7))
	for name, tt := range map[string]struct {
		policy   string // empty if it may not be read
		response fetched
		code     int
		want     [2]status // of offsets 0 and 1
	}{
		"compact":       {"compact,delete", hole, 0, [2]status{committed, compacted}},
		"delete":        {"delete", hole, 4, [2]status{unknown, unknown}},
		"denied":        {"", hole, 4, [2]status{unknown, unknown}},
		"cleaned batch": {"delete", batches(bt.Data(0, 0), bt.Data(2, 3).Keep(3)), 0, [2]status{nonTransactional, compacted}},
	} {
		t.Run(name, func(t *testing.T) {
			c := kafkatest.Fake(t, kafkatest.Config{})
			policy := tt.policy
			if policy == "" {
				policy = "compact"
				c.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.DescribeConfigs}, Count: -1, Err: kerr.TopicAuthorizationFailed})
			}
			topic, brokers := fourRecords(t, c, policy).topic, "-b"+c.Addrs()[0]
			respond(c, tt.response)
			require.Equal(t, tt.want[0], rccJSON[explanation](t, tt.code, "explain", topic+"/0@0", brokers).Status)
			require.Equal(t, tt.want[1], rccJSON[explanation](t, tt.code, "explain", topic+"/0@1", brokers).Status)
			rcc(t, tt.code, "count", topic, brokers)
			rcc(t, tt.code, "timeline", topic, brokers)
		})
	}
}

func TestRebuiltBatchIsNoEvidenceOfCompaction(t *testing.T) {
	c := kafkatest.Fake(t, kafkatest.Config{})
	topic := fourRecords(t, c, "delete").topic
	c.ForgeLog(t, topic, nil, bt.Data(0, 0), bt.Data(0, 3).Keep(3))
	_, errs := rcc(t, 4, "count", topic, "-b", c.Addrs()[0])
	require.Contains(t, errs, "skips offsets 1 to 2")
}
