package grouptest

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestTransactSessionAbortsAfterRevocation(t *testing.T) {
	var revocations atomic.Int32
	count := rcconsumer.OnPartitionsRevoked(func(context.Context, *rcconsumer.Consumer, map[string][]int32) { revocations.Add(1) })
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		e.Copy("abc")
		for range 2 {
			e.Client().ForceRebalance()
			time.Sleep(10 * time.Second)
		}
		require.EqualValues(t, 2, revocations.Load())
		e.RequireEnd(kgo.TryCommit, false, nil)
		e.Copy("abc")
		e.RequireCommit()
		e.RequireOutput("abc")
	}, kgo.Balancers(kgo.RangeBalancer()), count)
}

func TestEndAfterCommitsOnlyTheGivenRecordsOfTheCurrentAssignment(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		commit := func(r *kgo.Record) (bool, error) {
			require.NoError(t, e.Begin())
			e.Produce(t.Context(), &kgo.Record{Value: r.Value}, nil)
			return e.EndAfter(t.Context(), r)
		}
		requireResult := func(r *kgo.Record, want bool, wantErr error) {
			t.Helper()
			committed, err := commit(r)
			require.Equal(t, wantErr, err)
			require.Equal(t, want, committed)
		}
		requireStale := func(r *kgo.Record) {
			t.Helper()
			requireResult(r, false, &rcconsumer.StaleRecordsError{Records: []*kgo.Record{r}})
		}
		old := e.PollFetches(t.Context()).Records()
		e.Fail(kmsg.TxnOffsetCommit, kerr.IllegalGeneration, 1)
		requireResult(old[0], false, nil)
		require.Empty(t, e.PollFetches(nil), "an abort rewinds nothing") //nolint:staticcheck // a nil context does not wait
		requireResult(old[0], true, nil)
		e.WaitCommitted(1)
		requireStale(old[0])

		e.Client().ForceRebalance()
		current := e.PollFetches(t.Context()).Records()
		require.EqualValues(t, 1, current[0].Offset)
		requireStale(old[1])
		requireResult(current[0], true, nil)
		requireResult(current[1], true, nil)
		e.RequireOutput("abc")
	}, kgo.Balancers(kgo.RangeBalancer()))
}

func TestTransactSessionAbortsAfterLocalUnassignment(t *testing.T) {
	for name, unassign := range map[string]func(*rctest.ETL){
		"MaxPollInterval": func(*rctest.ETL) { time.Sleep(20 * time.Second) },
		"purge":           func(e *rctest.ETL) { e.Client().PurgeTopicsFromConsuming(e.In) },
		"LeaveGroup":      func(e *rctest.ETL) { e.Client().LeaveGroup() },
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithETL(t, func(_ *testing.T, e *rctest.ETL) {
				e.Copy("abc")
				unassign(e)
				e.RequireEnd(kgo.TryCommit, false, nil)
			}, rcconsumer.MaxPollInterval(10*time.Second))
		})
	}
}

func TestTransactSessionAbortsOnlyIfRevocationMatters(t *testing.T) {
	for name, tt := range map[string]struct {
		before    func(*rctest.ETL)
		committed bool
	}{
		"between transactions":      {func(*rctest.ETL) {}, true},
		"after Begin":               {func(e *rctest.ETL) { e.Read("") }, true},
		"after an abort":            {func(e *rctest.ETL) { e.Copy("b"); e.RequireEnd(kgo.TryAbort, false, nil) }, true},
		"after a poll":              {func(e *rctest.ETL) { e.Read("b") }, false},
		"after a poll before Begin": {func(e *rctest.ETL) { e.PollRecords(e.T.Context(), 1) }, false},
		"after output":              {func(e *rctest.ETL) { e.Copy("") }, false},
	} {
		t.Run(name, func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				revoked := make(chan struct{}, 2)
				e := rctest.NewETL(t, c, kgo.Balancers(kgo.RangeBalancer()),
					rcconsumer.OnPartitionsRevoked(func(context.Context, *rcconsumer.Consumer, map[string][]int32) { revoked <- struct{}{} }))
				e.Copy("a")
				e.RequireCommit()
				tt.before(e)
				e.Client().ForceRebalance()
				<-revoked
				_ = e.Begin() // some cases have begun
				require.Equal(t, "bc", e.Poll(2))
				require.NoError(t, e.ProduceSync(t.Context(), kgo.StringRecord("bc")).FirstErr())
				e.RequireEnd(kgo.TryCommit, tt.committed, nil)
				if !tt.committed {
					e.Copy("bc")
					e.RequireCommit()
				}
				e.RequireOutput("abc")
			})
		})
	}
}

// expiringMember makes a cooperative member's session expire soon.
var expiringMember = []kgo.Opt{
	kgo.Balancers(kgo.CooperativeStickyBalancer()), kgo.HeartbeatInterval(200 * time.Millisecond),
	kgo.SessionTimeout(6 * time.Second), kgo.RebalanceTimeout(6 * time.Second), kgo.RequestTimeoutOverhead(time.Minute),
}

// missRebalance delays c's JoinGroup until c has been removed from the group and another
// member has copied the input. It calls commit once c has rejoined, or, if the other
// member stays, before c's SyncGroup.
func missRebalance(e *rctest.ETL, c *rcconsumer.Consumer, link *testnet.Link, otherStays bool, commit func()) {
	join, sync := newBarrier(e.T), newBarrier(e.T)
	link.SetRule(func(r testnet.Request) bool {
		switch key := r.Key(); {
		case key == kmsg.JoinGroup:
			join.wait()
		case key == kmsg.SyncGroup && otherStays:
			sync.wait()
		}
		return false
	})
	c.ForceRebalance()
	<-join.reached

	other := *e
	other.Start(append([]kgo.Opt{kgo.TransactionalID(e.Group + "-other")}, expiringMember...)...)
	other.Copy("abc")
	other.RequireCommit()
	_, generation := other.Client().GroupMetadata()
	if !otherStays {
		other.Close()
	}
	join.open()
	if otherStays {
		<-sync.reached
	} else {
		kafkatest.Wait(e.T, "the assignment", func(context.Context) (string, bool) {
			_, current := c.GroupMetadata()
			position, _ := c.Position(e.In, 0)
			return fmt.Sprint(current, position), current > generation && position.Committed == 4
		})
	}
	commit()
	sync.open()
}

// barrier stops goroutines until it is opened.
type barrier struct {
	reached, opened chan struct{}
	reach, open     func()
}

func newBarrier(t *testing.T) *barrier {
	b := &barrier{reached: make(chan struct{}), opened: make(chan struct{})}
	b.reach = sync.OnceFunc(func() { close(b.reached) })
	b.open = sync.OnceFunc(func() { close(b.opened) })
	context.AfterFunc(t.Context(), b.open)
	return b
}

func (b *barrier) wait() {
	b.reach()
	<-b.opened
}

func eachMissedRebalance(t *testing.T, test func(t *testing.T, e *rctest.ETL, otherStays bool)) {
	t.Parallel()
	for _, otherStays := range []bool{false, true} {
		t.Run(fmt.Sprint("otherStays=", otherStays), func(t *testing.T) {
			t.Parallel()
			kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) { test(t, rctest.NewETL(t, c, expiringMember...), otherStays) })
		})
	}
}

func TestRealTransactSessionAbortsAfterMissedRebalance(t *testing.T) {
	eachMissedRebalance(t, func(_ *testing.T, e *rctest.ETL, otherStays bool) {
		e.Copy("ab")
		missRebalance(e, e.Client(), e.Link, otherStays, func() { e.RequireEnd(kgo.TryCommit, false, nil) })
		e.RequireOutput("abc")
	})
}

func TestRealGroupCommitsNothingAfterMissedRebalance(t *testing.T) {
	eachMissedRebalance(t, func(t *testing.T, e *rctest.ETL, otherStays bool) {
		e.Close()
		link, lost := testnet.NewLink(e.Cluster.Dial), new(rctest.CallbackLog)
		c, err := rcconsumer.New(append(append(e.Cluster.Options(), expiringMember...), link.Option(), kgo.ConsumerGroup(e.Group),
			kgo.ConsumeTopics(e.In), kgo.DisableAutoCommit(), rcconsumer.OnPartitionsLost(lost.Callback("lost")))...)
		require.NoError(t, err)
		t.Cleanup(c.Close)
		stale := c.PollRecords(t.Context(), 1).Records()
		require.Len(t, stale, 1)
		missRebalance(e, c, link, otherStays, func() { require.NoError(t, c.CommitUncommittedOffsets(t.Context())) })
		require.Equal(t, []int32{0}, lost.Partitions("lost"))
		if !otherStays { // kgo would block the commit until SyncGroup has completed
			if err := c.CommitRecords(t.Context(), stale...); err != nil {
				require.ErrorIs(t, err, kerr.RebalanceInProgress)
			}
		}
		require.Zero(t, c.PollFetches(nil).NumRecords(), "buffered records of the lost assignment") //nolint:staticcheck // nil does not wait
		e.RequireOutput("abc")
	})
}

func TestWrongVerdictOfADeletionSkipsNoRecord(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		commit := func(records ...*kgo.Record) error {
			require.NoError(t, e.Begin())
			for _, r := range records {
				e.Produce(t.Context(), &kgo.Record{Value: r.Value}, nil)
			}
			_, err := e.EndAfter(t.Context(), records...)
			return err
		}
		first := e.PollFetches(t.Context()).Records()
		require.NoError(t, commit(first[0]))
		stale := e.Cluster.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata, kmsg.TxnOffsetCommit}, Topic: e.In, Err: kerr.UnknownTopicOrPartition, Count: -1})
		require.Equal(t, &rcconsumer.StaleRecordsError{Records: first[1:2]}, commit(first[1]))
		stale.Remove()
		require.Equal(t, &rcconsumer.StaleRecordsError{Records: first[2:]}, commit(first[2]), "it would pass the dropped record")
		time.Sleep(5 * time.Second) // so would an idle commit
		e.WaitCommitted(1)
		require.NoError(t, commit(e.PollFetches(t.Context()).Records()...))
		e.RequireOutput("abc")
	})
}
