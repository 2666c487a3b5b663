package rckafkago_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rckafkago"
)

// rebalance makes a member rejoin, and waits until it has.
func (f *fixture) rebalance(r *rckafkago.Reader) {
	r.Stats()
	r.Consumer().ForceRebalance()
	kafkatest.Wait(f.t, "a rebalance", func(context.Context) (string, bool) { return "", r.Stats().Rebalances > 0 })
}

// toLatestMember gives all partitions to the member with the highest user data.
type toLatestMember struct{ rank byte }

func (toLatestMember) ProtocolName() string        { return "latest" }
func (b toLatestMember) UserData() ([]byte, error) { return []byte{b.rank}, nil }

func (toLatestMember) AssignGroups(members []kafka.GroupMember, partitions []kafka.Partition) kafka.GroupMemberAssignments {
	latest := members[0]
	for _, m := range members {
		if m.UserData[0] > latest.UserData[0] {
			latest = m
		}
	}
	return kafka.RangeGroupBalancer{}.AssignGroups([]kafka.GroupMember{latest}, partitions)
}

func rankedMember(rank byte, interval time.Duration, log *logLines) kafka.ReaderConfig {
	return kafka.ReaderConfig{GroupID: "g", CommitInterval: interval, GroupBalancers: []kafka.GroupBalancer{toLatestMember{rank}}, ErrorLogger: log}
}

func TestAcknowledgementsOutlastARebalance(t *testing.T) {
	t.Parallel()
	kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		f := newFixture(t, c)
		for _, interval := range []time.Duration{time.Hour, time.Millisecond} {
			f.group = kafkatest.Name(t)
			r := f.reader(kafka.ReaderConfig{GroupID: f.group, CommitInterval: interval, HeartbeatInterval: 100 * time.Millisecond})
			messages := f.fetch(r, 0, 1, 6)
			f.rebalance(r)
			require.NoError(t, r.CommitMessages(t.Context(), messages[1]))
			if interval == time.Hour {
				require.NoError(t, r.Close())
			}
			f.waitCommitted(2, 6) // it passes the aborted records once they are fetched again
		}
	})
}

func TestCloseWaitsForARebalanceToCommit(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{GroupID: "g", CommitInterval: time.Hour})
		messages := f.fetch(r, 0)
		joining := make(chan struct{})
		f.Fake().ControlKey(kmsg.JoinGroup.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			f.Fake().DropControl()
			close(joining)
			f.Fake().SleepControl(func() { time.Sleep(3 * time.Second) })
			return nil, nil, false
		})
		r.Consumer().ForceRebalance()
		<-joining
		require.NoError(t, r.CommitMessages(t.Context(), messages...))
		require.NoError(t, r.Close())
		require.EqualValues(t, 1, f.committed())
	})
}

func TestDroppedCommitsAreLoggedOnce(t *testing.T) {
	t.Parallel()
	for _, interval := range []time.Duration{0, time.Second} {
		t.Run(fmt.Sprint("moved partition, ", interval), func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				var log logLines
				r := f.reader(rankedMember(1, interval, &log))
				messages := f.fetch(r, 0, 1, 6)
				f.fetch(f.reader(rankedMember(2, interval, new(logLines))), 0)
				for _, m := range messages {
					require.NoError(t, r.CommitMessages(t.Context(), m))
				}
				require.NoError(t, r.Close())
				require.Len(t, log.containing("dropping a commit of "+f.topic+"/0"), 1, log.all())
				require.EqualValues(t, -1, f.committed())
			})
		})
	}
	t.Run("outage at Close", func(t *testing.T) {
		withFixture(t, func(t *testing.T, f *fixture) {
			var log logLines
			r := f.reader(rankedMember(1, time.Hour, &log))
			require.NoError(t, r.CommitMessages(t.Context(), f.fetch(r, 0)...))
			f.cut()
			require.NoError(t, r.Close())
			require.Len(t, log.containing("dropping a commit"), 1, log.all())
		})
	})
}

func TestIntervalCommitsPassARecreatedTopic(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var log logLines
		r := f.reader(rankedMember(1, 10*time.Minute, &log))
		old := f.fetch(r, 0, 1, 6)
		require.NoError(t, r.CommitMessages(t.Context(), old...))
		f.recreate()
		f.Produce(t, f.topic, 0, kafkatest.Values("new", "unacknowledged"))
		require.NoError(t, r.CommitMessages(t.Context(), f.fetch(r, 0)...))
		require.NoError(t, r.Close())
		require.EqualValues(t, 1, f.committed())
		require.NotEmpty(t, log.containing("dropping a commit"), log.all())
	})
}

func TestIntervalCommitsOutlastAnOutage(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{GroupID: "g", CommitInterval: time.Millisecond})
		messages := f.fetch(r, 0)
		f.cut()
		require.NoError(t, r.CommitMessages(t.Context(), messages...))
		time.Sleep(2 * time.Minute)
		f.down.Store(false)
		f.waitCommitted(1, 1)
	})
}

func TestReadMessageReportsAnOutage(t *testing.T) {
	t.Parallel()
	type outage func(*fixture) (end func())
	refused := func(f *fixture) func() { f.cut(); return func() { f.down.Store(false) } }
	silent := func(f *fixture) func() { return f.Silence(0) }
	failing := func(err *kerr.Error) outage {
		return func(f *fixture) func() {
			return f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: err, Count: -1}).Remove
		}
	}
	for name, test := range map[string]struct {
		begin           outage
		timeout, within time.Duration
	}{
		"refused connections":     {refused, time.Hour, 16 * time.Second},
		"refusal, short timeouts": {refused, time.Second, 20 * time.Second},
		"a silent broker":         {silent, time.Hour, 16 * time.Second},
		"silence, short timeouts": {silent, time.Second, time.Minute},
		"no coordinator":          {failing(kerr.CoordinatorNotAvailable), time.Hour, 16 * time.Second},
		"endless rebalances":      {failing(kerr.RebalanceInProgress), time.Hour, 4 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				const last = 107
				f.Produce(t, f.topic, 0, kafkatest.Values(make([]string, 100)...))
				var log logLines
				r := f.reader(kafka.ReaderConfig{GroupID: "g", ErrorLogger: &log})
				seen := map[int64]bool{}
				read := func(timeout time.Duration) error {
					m, err := r.ReadMessage(f.within(timeout))
					seen[m.Offset] = seen[m.Offset] || err == nil
					return err
				}
				require.NoError(t, read(time.Minute))

				end, began := test.begin(f), time.Now()
				var err error
				for err == nil || errors.Is(err, context.DeadlineExceeded) && time.Since(began) < test.within {
					err = read(test.timeout)
				}
				require.NotErrorIs(t, err, context.Canceled)
				require.Greater(t, time.Since(began), 9*time.Second, err)
				require.Less(t, time.Since(began), test.within, err)
				require.Less(t, len(log.all()), 30, log.all())

				end()
				kafkatest.Wait(t, "the last message", func(context.Context) (string, bool) {
					for read(time.Second) == nil && !seen[last] {
					}
					return fmt.Sprint(seen), seen[last]
				})
				for _, offset := range append([]int64{0, 1, 6}, offsetRange(8, last)...) {
					require.True(t, seen[offset], offset)
				}
			})
		})
	}
}

func offsetRange(first, last int64) (all []int64) {
	for offset := first; offset <= last; offset++ {
		all = append(all, offset)
	}
	return all
}

func TestCloseDoesNotLoseAMessageThatWasKeptBack(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{GroupID: "g"})
		f.fetch(r, 0)
		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}})
		_, err := r.ReadMessage(t.Context())
		require.Error(t, err)
		require.NoError(t, r.CommitMessages(t.Context(), kafka.Message{Topic: f.topic, Offset: 6})) // by another worker
		require.NoError(t, r.Close())
		require.EqualValues(t, 1, f.committed())
	})
}

func TestCloseKeepsTheCommitOfARepeatedMessageThatWasKeptBack(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{GroupID: "g"})
		messages := f.fetch(r, 0, 1, 6)
		f.rebalance(r)
		f.fetch(r, 0)
		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}})
		_, err := r.ReadMessage(t.Context())
		require.Error(t, err)
		require.NoError(t, r.CommitMessages(t.Context(), messages...))
		loading := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetFetch}, Err: kerr.CoordinatorLoadInProgress, Count: -1})
		f.rebalance(r) // the consumer no longer knows the committed offset
		require.NoError(t, r.Close())
		loading.Remove()
		require.GreaterOrEqual(t, f.committed(), int64(7))
	})
}

func TestCloseRewindsToAMessageOfARecreatedTopic(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{GroupID: "g"})
		f.fetch(r, 0, 1, 6)
		f.recreate()
		f.Produce(t, f.topic, 0, kafkatest.Values("0", "1", "2"))
		f.fetch(r, 0)
		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}})
		failure := make(chan error)
		go func() {
			_, err := r.ReadMessage(t.Context())
			failure <- err
		}()
		synctest.Wait()
		later := f.fetch(r, 2) // while the commit of offset 1 is in flight
		require.Error(t, <-failure)
		require.NoError(t, r.CommitMessages(t.Context(), later...))
		require.NoError(t, r.Close())
		require.EqualValues(t, 1, f.committed())
	})
}

func TestAnUnreachableCoordinatorIsAnErrorAfterOneJoin(t *testing.T) {
	t.Parallel()
	kafkatest.Virtual(t, kafkatest.Config{Nodes: 3}, func(t *testing.T, c *kafkatest.Cluster) {
		f := newFixture(t, c)
		coordinator := c.Addrs()[c.Fake().CoordinatorFor("g")]
		dial := func(ctx context.Context, network, address string) (net.Conn, error) {
			if address == coordinator {
				return nil, errDown
			}
			return f.dial(ctx, network, address)
		}
		r := f.reader(kafka.ReaderConfig{GroupID: "g", Dialer: &kafka.Dialer{DialFunc: dial}})
		_, err := r.FetchMessage(f.within(35 * time.Second))
		require.ErrorIs(t, err, errDown)
	})
}

func TestASilentBrokerBeforeTheFirstJoinIsAnError(t *testing.T) {
	t.Parallel()
	kafkatest.Virtual(t, kafkatest.Config{Nodes: 3}, func(t *testing.T, c *kafkatest.Cluster) {
		f := newFixture(t, c)
		// The fault stands in for requests for the topic that all happen to go to the silent broker.
		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Topic: f.topic, Err: kerr.LeaderNotAvailable, Count: -1})
		defer f.Silence(2)()
		r := f.reader(kafka.ReaderConfig{GroupID: "g"})
		_, err := r.FetchMessage(f.within(2 * time.Minute))
		require.ErrorIs(t, err, kafka.LeaderNotAvailable)
	})
}

func TestLastOffsetLosesNothingAtARebalance(t *testing.T) {
	t.Parallel()
	kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		f := newFixture(t, c)
		f.group = kafkatest.Name(t)
		r := f.reader(kafka.ReaderConfig{GroupID: f.group, StartOffset: kafka.LastOffset, HeartbeatInterval: 100 * time.Millisecond})
		f.waitCommitted(8, 8)
		f.Produce(t, f.topic, 0, kafkatest.Values("8", "9"))
		f.rebalance(r)
		f.fetch(r, 8, 9)
	})
}

func TestConcurrentCommitsShareRequests(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		const workers, each = 8, 25
		f.Produce(t, f.topic, 0, kafkatest.Values(make([]string, workers*each-3)...))
		requests := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Count: -1, Observe: true})
		r := f.reader(kafka.ReaderConfig{GroupID: "g"})
		var failures [workers]error
		var running sync.WaitGroup
		for i := range workers {
			running.Go(func() {
				for n := 0; n < each && failures[i] == nil; n++ {
					m, err := r.ReadMessage(f.within(time.Minute))
					if pos, _ := r.Consumer().Position(f.topic, 0); err == nil && pos.Committed <= m.Offset {
						err = fmt.Errorf("offset %d is not committed", m.Offset)
					}
					failures[i] = err
				}
			})
		}
		running.Wait()
		require.Equal(t, [workers]error{}, failures)
		require.Less(t, requests.Hits(), workers*each/3)
	})
}

func TestASharedCommitFailsOnlyTheCallerAtFault(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		forbidden := f.Topic(t, kafkatest.TopicConfig{})
		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Topic: forbidden, Err: kerr.TopicAuthorizationFailed, Count: -1})
		r := f.reader(kafka.ReaderConfig{GroupID: "g", GroupTopics: []string{f.topic, forbidden}})
		messages := f.fetch(r, 0, 1, 6)
		var results [4]error
		var running sync.WaitGroup
		for i, m := range []kafka.Message{messages[0], {Topic: forbidden}, messages[1], messages[2]} {
			timeout := time.Minute
			if i == 2 {
				timeout = 2500 * time.Microsecond // it ends while the shared request is in flight
			}
			running.Go(func() { results[i] = r.CommitMessages(f.within(timeout), m) })
			time.Sleep(time.Microsecond)
		}
		running.Wait()
		require.Equal(t, [4]error{nil, kafka.TopicAuthorizationFailed, context.DeadlineExceeded, nil}, results)
		require.EqualValues(t, 8, f.committed())
	})
}
