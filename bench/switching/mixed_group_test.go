//go:build confluent

package switching

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/IBM/sarama"
	confluent "github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// TestMixedGroup replaces a member that has a client's default config with one that has the
// options of docs/switching.md, while transactions are written.
func TestMixedGroup(t *testing.T) {
	fromSarama := []kgo.Opt{
		kgo.Balancers(kgo.RangeBalancer()), kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()), kgo.AutoCommitInterval(time.Second),
		kgo.AutoCommitMarks(),
	}
	fromConfluent := slices.Concat(fromSarama, []kgo.Opt{kgo.Balancers(kgo.RangeBalancer(), kgo.RoundRobinBalancer())})
	for _, from := range []replacement{
		{name: "sarama", old: saramaClient(sarama.NewConfig()), opts: fromSarama},
		// Close polls and drops messages. By default it also commits them, even without our member.
		{name: "confluent", old: confluentClient(nil), opts: fromConfluent, stopWhenIdle: true},
		{name: "confluent-StoreMessage", old: confluentClient(confluent.ConfigMap{"enable.auto.offset.store": false}), opts: fromConfluent},
	} {
		for _, weLead := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/weLead=%t", from.name, weLead), func(t *testing.T) {
				t.Parallel()
				from.run(t, weLead)
			})
		}
	}
}

type replacement struct {
	name         string
	old          client
	opts         []kgo.Opt
	stopWhenIdle bool
}

func (r replacement) run(t *testing.T, weLead bool) {
	tp := newTopic(t)
	var commits kadm.Offsets // the group of a running service has commits
	for p := range int32(partitions) {
		commits.AddOffset(tp.name, p, 0, -1)
	}
	require.NoError(t, tp.cluster.Admin().CommitAllOffsets(t.Context(), tp.group, commits))

	var log leaderLog
	clients := []client{r.old, ourClient(append(slices.Clone(r.opts), kgo.WithLogger(&log))...)}
	if weLead { // the first member leads
		slices.Reverse(clients)
	}
	first := tp.join(t, clients[0])
	writeUntilAllDeliver(t, first)
	log.led.Store(false)
	second := tp.join(t, clients[1])
	writeUntilAllDeliver(t, second)
	writeUntilAllDeliver(t, first, second)
	require.Equal(t, weLead, log.led.Load())

	old, ours := first, second
	if weLead {
		old = second
		ours = first
	}
	lost := func(p position) bool { return old.count([]position{p})+ours.count([]position{p}) == 0 }
	if r.stopWhenIdle {
		kafkatest.Wait(t, "all committed records", func(context.Context) (string, bool) {
			return "some are missing", !slices.ContainsFunc(tp.committed, lost)
		})
	}
	old.stop()
	tp.write(t, true)
	tp.write(t, false)
	kafkatest.Wait(t, "lag 0", func(context.Context) (string, bool) {
		lag := tp.lag(t)
		return fmt.Sprint(lag), lag == 0
	})
	ours.stop()
	for _, p := range tp.committed {
		require.False(t, lost(p), "lost %+v", p)
	}
	require.Zero(t, ours.count(tp.aborted))
	t.Logf("committed %d, of which the old member delivered %d and ours %d; the old member delivered %d aborted records",
		len(tp.committed), old.count(tp.committed), ours.count(tp.committed), old.count(tp.aborted))
}

// writeUntilAllDeliver writes transactions until each member has delivered a record of them.
func writeUntilAllDeliver(t *testing.T, members ...*member) {
	tp := members[0].topic
	before := len(tp.committed)
	kafkatest.Wait(t, "a new record in each member", func(context.Context) (string, bool) {
		tp.write(t, false)
		tp.write(t, true)
		return "an idle member", !slices.ContainsFunc(members, func(m *member) bool { return m.count(tp.committed[before:]) == 0 })
	})
}

// leaderLog notes that kgo has led the group, which no admin request shows.
type leaderLog struct{ led atomic.Bool }

func (*leaderLog) Level() kgo.LogLevel { return kgo.LogLevelInfo }

func (l *leaderLog) Log(_ kgo.LogLevel, message string, _ ...any) {
	if message == "balancing group as leader" {
		l.led.Store(true)
	}
}
