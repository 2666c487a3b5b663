package rckafkago_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// logLines is a kafka.Logger.
type logLines struct {
	mu    sync.Mutex
	lines []string
}

func (l *logLines) Printf(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, fmt.Sprintf(format, args...))
}

func (l *logLines) all() []string { return l.containing("") }

func (l *logLines) containing(text string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.lines), func(line string) bool { return !strings.Contains(line, text) })
}

func (f *fixture) beginTransaction() (id string, p *kafkatest.Producer) {
	id = kafkatest.Name(f.t)
	p = f.Producer(f.t, kafkatest.ProducerConfig{TransactionalID: id, Timeout: 15 * time.Minute})
	p.Produce(f.t, f.topic, 0, kafkatest.Values("8"))
	return id, p
}

func TestABlockingTransactionIsLoggedAfterAMinute(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var log logLines
		f.beginTransaction()
		f.fetch(f.reader(kafka.ReaderConfig{GroupID: "g", ErrorLogger: &log}), 0, 1, 6)
		time.Sleep(55 * time.Second)
		require.Empty(t, log.all())
		for _, step := range []struct {
			wait  time.Duration
			lines int
		}{{15 * time.Second, 1}, {4 * time.Minute, 1}, {2 * time.Minute, 2}} {
			time.Sleep(step.wait)
			require.Len(t, log.containing("blocked by an open transaction: "+f.topic+"/0"), step.lines, log.all())
		}
	})
}

func TestTheLogNamesABlockingTransaction(t *testing.T) {
	t.Parallel()
	kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		f := newFixture(t, c)
		var log logLines
		id, open := f.beginTransaction()
		defer open.Abort(t)
		f.fetch(f.reader(kafka.ReaderConfig{ErrorLogger: &log}, rcconsumer.BlockedAfter(time.Second)), 0, 1, 6)
		kafkatest.Wait(t, "the transaction's ID", func(context.Context) (string, bool) {
			return fmt.Sprint(log.all()), len(log.containing(id)) > 0
		})
		t.Log(log.all())
	})
}

func TestAMissingTopicIsLogged(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var log logLines
		require.ErrorIs(t, f.fetchError(f.reader(kafka.ReaderConfig{Topic: "missing", ErrorLogger: &log})), context.DeadlineExceeded)
		require.Len(t, log.containing("unknown topic or partition: missing"), 1, log.all())
	})
}

func TestOneStalledPartitionIsAnError(t *testing.T) {
	t.Parallel()
	for name, stall := range map[string]func(f *fixture) (end func()){
		"a silent leader": func(f *fixture) func() { return f.Silence(1) },
		"a failing leader": func(f *fixture) func() {
			keys := []kmsg.Key{kmsg.Fetch, kmsg.ListOffsets}
			return f.Fake().Fault(kfake.Fault{Keys: keys, Nodes: []int32{1}, Err: kerr.NotLeaderForPartition, Count: -1}).Remove
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			kafkatest.Virtual(t, kafkatest.Config{Nodes: 2}, func(t *testing.T, c *kafkatest.Cluster) {
				f := &fixture{Cluster: c, t: t, topic: c.Topic(t, kafkatest.TopicConfig{Partitions: 2, Replication: 1})}
				for partition := range int32(2) {
					require.NoError(t, c.Fake().MoveTopicPartition(f.topic, partition, partition))
				}
				for c.Fake().CoordinatorFor(f.group) != 0 || f.group == "" {
					f.group += "g"
				}
				c.Produce(t, f.topic, 0, kafkatest.Values(make([]string, 100)...))
				r := f.reader(kafka.ReaderConfig{GroupID: f.group, Brokers: c.Addrs()[:1]})
				f.fetch(r, 0)

				end, began := stall(f), time.Now()
				var err error
				for ; err == nil; time.Sleep(time.Second) { // the other partition always has a message
					_, err = r.FetchMessage(f.within(time.Minute))
				}
				require.InDelta(t, 40, time.Since(began).Seconds(), 12, err)

				end()
				time.Sleep(25 * time.Second)
				c.Produce(t, f.topic, 1, kafkatest.Values("0"))
				for m := (kafka.Message{}); m.Partition != 1; {
					m, err = r.FetchMessage(f.within(time.Minute))
					require.NoError(t, err)
				}
			})
		})
	}
}
