package systemtest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/txns"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// Each consumer has only READ on its topic at first.
func TestRealGrantOrDeletionEndsAHold(t *testing.T) {
	c := kafkatest.Secured(t, kafkatest.Config{Nodes: 3, Private: true, Control: true})
	if !c.SkipsMarkers() {
		t.Skip("this version writes the marker")
	}
	granted, deleted := &kafkatest.UnmarkedTxn{Commits: true}, &kafkatest.UnmarkedTxn{NextCommits: true}
	c.LeaveUnmarked(t, c.Local().Node(2), granted, deleted)

	hold := func(t *testing.T, txn *kafkatest.UnmarkedTxn) (*rctest.Collector, kafkatest.User) {
		user := c.User(t)
		c.Grant(t, user.Name, kafkatest.OnTopic(kmsg.ACLOperationRead, txn.Topic))
		col := rctest.NewCollector(rctest.NewConsumer(t, c.Cluster, listenerOpts(c, kafkatest.SASL,
			kgo.SASL(user.SHA256()), kgo.ConsumeTopics(txn.Topic), kgo.WithLogger(new(rctest.WarningLog)))...))
		col.Timeout += time.Minute
		col.PollUntil(t, "the hold", func() bool { return len(col.Errors) > 0 && col.Total() == len(txn.Held()) })
		require.Regexp(t, "held at .*__transaction_state.*READ", col.Errors[0].Error())
		return col, user
	}
	requireExact := func(t *testing.T, col *rctest.Collector, txn *kafkatest.UnmarkedTxn) {
		col.PollUntil(t, "the rest", func() bool { return col.Total() >= len(txn.All()) })
		for i, r := range col.Records[txn.Topic][0] {
			require.Equal(t, txn.Committed[0][i].Value, r.Value)
		}
	}

	t.Run("grant", func(t *testing.T) {
		col, user := hold(t, granted)
		c.Grant(t, user.Name, kafkatest.OnTopic(kmsg.ACLOperationRead, txns.StateTopic))
		requireExact(t, col, granted)
		require.Len(t, col.Errors, 1)
	})
	t.Run("deletion", func(t *testing.T) {
		col, _ := hold(t, deleted)
		c.DeleteRecords(t, deleted.Topic, 0, deleted.Outcome.Last+1)
		requireExact(t, col, deleted)
		require.EqualValues(t, 1, col.Consumer.Metrics().LossEvents[rcconsumer.LossDeleted])
	})
}
