package audit_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/conformance/audit"
	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// writeMixedLog writes short and long transactions of both outcomes, interleaved with
// plain records, and leaves the last transaction open. It returns the topic.
func writeMixedLog(t *testing.T, c *kafkatest.Cluster) string {
	t.Helper()
	topic := c.Topic(t, kafkatest.TopicConfig{})
	newProducer := func() *kafkatest.Producer {
		return c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t), Timeout: 15 * kafkatest.Timeout})
	}
	short, long, one := newProducer(), newProducer(), kafkatest.Values("v")
	for round := range 4 {
		long.Produce(t, topic, 0, one)
		for i := range 6 {
			short.Produce(t, topic, 0, kafkatest.Values("v", "v"))
			short.Produce(t, topic, 0, kafkatest.Values("v", strings.Repeat("v", 4000)))
			if i%3 == 2 {
				short.Commit(t)
			} else {
				short.Abort(t)
			}
			c.Produce(t, topic, 0, one)
		}
		long.Produce(t, topic, 0, one)
		if round%2 == 0 {
			for range 12 { // longer than a probe
				short.Produce(t, topic, 0, kafkatest.Values(strings.Repeat("v", 10_000)))
			}
			short.Commit(t)
			long.Abort(t)
		} else {
			long.Commit(t)
		}
	}
	for range 301 { // more than mutant 144 lists
		short.Produce(t, topic, 0, one)
		short.Abort(t)
	}
	c.WaitEndOffsets(t, topic, 1)
	long.Produce(t, topic, 0, one)
	c.Produce(t, topic, 0, one)
	return topic
}

func TestRealMutantsAreDetected(t *testing.T) {
	t.Parallel()
	c := kafkatest.Real(t, kafkatest.Config{})
	topic := writeMixedLog(t, c)
	run := func(t *testing.T, fault mutant.Fault) audit.Result {
		client, err := kgo.NewClient(harnesstest.NewProxy(t, c, fault).Options()...)
		require.NoError(t, err)
		defer client.Close()
		return audit.Run(t.Context(), client, whole(topic), audit.Options{})[0]
	}

	control := run(t, mutant.Fault{})
	require.Equal(t, audit.Pass, control.Verdict, "%+v", control)
	require.Equal(t, [3]int64{12, 319, 2}, [3]int64{control.Committed, control.Aborted, control.HeldBack})

	// The rules that may report each mutant. None means that it changes no delivery.
	leaked, lost, unstable := []string{"U3"}, []string{"U13"}, []string{"U2b"}
	for number, rules := range map[int][]string{
		1: leaked, 2: leaked, 6: leaked, 22: leaked, 141: leaked, 142: leaked, 143: leaked, 144: leaked,
		145: leaked, 146: leaked, 149: leaked, 153: leaked, 3: lost, 7: lost, 14: lost, 147: lost, 148: lost, 4: {"U5"},
		5: nil, // tiered storage also returns the list in any order
		9: unstable, 10: unstable, 13: unstable, 23: unstable, 122: unstable, 152: unstable,
		11: {"L-02"}, 150: {"U3", "U2b"},
	} {
		m := mutant.All()[slices.IndexFunc(mutant.All(), func(m mutant.Mutant) bool { return m.Number == number })]
		t.Run(fmt.Sprintf("%d %s", number, m.Name), func(t *testing.T) {
			t.Parallel()
			r := run(t, m.NewFault())
			if rules == nil {
				require.Equal(t, audit.Pass, r.Verdict, "%+v", r)
				return
			}
			require.Equal(t, audit.Fail, r.Verdict, "%+v", r)
			for _, f := range r.Findings {
				require.Contains(t, rules, f.Rule, "%+v", f)
			}
		})
	}
}

// The broker's quota makes some of its remote reads return no data.
func TestRealTieredStoragePasses(t *testing.T) {
	t.Parallel()
	c := kafkatest.Tiered(t)
	topic, _ := c.TieredTopic(t, 1, 15)
	r := audit.Run(t.Context(), c.Client(t), whole(topic), audit.Options{})[0]
	require.Equal(t, audit.Pass, r.Verdict, "%+v", r)
	require.Equal(t, [4]int64{1500, 10, 5, 0}, [4]int64{r.Records, r.Committed, r.Aborted, r.HeldBack})
}
