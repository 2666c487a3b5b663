package rcconsumer_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestTransactSessionAbortsAfterRevocation(t *testing.T) {
	var revocations atomic.Int32
	count := rcconsumer.OnPartitionsRevoked(func(context.Context, *rcconsumer.Consumer, map[string][]int32) { revocations.Add(1) })
	withETL(t, func(t *testing.T, e *etl) {
		e.copy("abc")
		for range 2 {
			e.Client().ForceRebalance()
			time.Sleep(10 * time.Second)
		}
		require.EqualValues(t, 2, revocations.Load())
		e.end(kgo.TryCommit, false, nil)
		e.copy("abc")
		e.commit()
		e.requireOutput("abc")
	}, kgo.Balancers(kgo.RangeBalancer()), count)
}

func TestTransactSessionAbortsAfterLocalUnassignment(t *testing.T) {
	for name, unassign := range map[string]func(*etl){
		"MaxPollInterval": func(*etl) { time.Sleep(20 * time.Second) },
		"purge":           func(e *etl) { e.Client().PurgeTopicsFromConsuming(e.in) },
		"LeaveGroup":      func(e *etl) { e.Client().LeaveGroup() },
	} {
		t.Run(name, func(t *testing.T) {
			withETL(t, func(_ *testing.T, e *etl) {
				e.copy("abc")
				unassign(e)
				e.end(kgo.TryCommit, false, nil)
			}, rcconsumer.MaxPollInterval(10*time.Second))
		})
	}
}

func TestTransactSessionAbortsOnlyIfRevocationMatters(t *testing.T) {
	for name, tt := range map[string]struct {
		before    func(*etl)
		committed bool
	}{
		"between transactions":      {func(*etl) {}, true},
		"after Begin":               {func(e *etl) { e.read("") }, true},
		"after an abort":            {func(e *etl) { e.copy("b"); e.end(kgo.TryAbort, false, nil) }, true},
		"after a poll":              {func(e *etl) { e.read("b") }, false},
		"after a poll before Begin": {func(e *etl) { e.PollRecords(e.t.Context(), 1) }, false},
		"after output":              {func(e *etl) { e.copy("") }, false},
	} {
		t.Run(name, func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				revoked := make(chan struct{}, 2)
				e := newETL(t, c, kgo.Balancers(kgo.RangeBalancer()),
					rcconsumer.OnPartitionsRevoked(func(context.Context, *rcconsumer.Consumer, map[string][]int32) { revoked <- struct{}{} }))
				e.copy("a")
				e.commit()
				tt.before(e)
				e.Client().ForceRebalance()
				<-revoked
				_ = e.Begin() // some cases have begun
				require.Equal(t, "bc", e.poll(2))
				require.NoError(t, e.ProduceSync(t.Context(), kgo.StringRecord("bc")).FirstErr())
				if e.end(kgo.TryCommit, tt.committed, nil); !tt.committed {
					e.copy("bc")
					e.commit()
				}
				e.requireOutput("abc")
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
func missRebalance(e *etl, c *rcconsumer.Consumer, link *rctest.Link, otherStays bool, commit func()) {
	join, sync := newBarrier(e.t), newBarrier(e.t)
	link.SetRule(func(r rctest.Request) bool {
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
	other.start(append([]kgo.Opt{kgo.TransactionalID(e.group + "-other")}, expiringMember...)...)
	other.copy("abc")
	other.commit()
	_, generation := other.Client().GroupMetadata()
	if !otherStays {
		other.Close()
	}
	join.open()
	if otherStays {
		<-sync.reached
	} else {
		kafkatest.Wait(e.t, "the assignment", func(context.Context) (string, bool) {
			_, current := c.GroupMetadata()
			position, _ := c.Position(e.in, 0)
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
	b.reach, b.open = sync.OnceFunc(func() { close(b.reached) }), sync.OnceFunc(func() { close(b.opened) })
	context.AfterFunc(t.Context(), b.open)
	return b
}

func (b *barrier) wait() {
	b.reach()
	<-b.opened
}

func eachMissedRebalance(t *testing.T, test func(t *testing.T, e *etl, otherStays bool)) {
	t.Parallel()
	for _, otherStays := range []bool{false, true} {
		t.Run(fmt.Sprint("otherStays=", otherStays), func(t *testing.T) {
			t.Parallel()
			kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) { test(t, newETL(t, c, expiringMember...), otherStays) })
		})
	}
}

func TestRealTransactSessionAbortsAfterMissedRebalance(t *testing.T) {
	eachMissedRebalance(t, func(_ *testing.T, e *etl, otherStays bool) {
		e.copy("ab")
		missRebalance(e, e.Client(), e.link, otherStays, func() { e.end(kgo.TryCommit, false, nil) })
		e.requireOutput("abc")
	})
}

func TestRealGroupCommitsNothingAfterMissedRebalance(t *testing.T) {
	eachMissedRebalance(t, func(t *testing.T, e *etl, otherStays bool) {
		e.Close()
		link, lost := rctest.NewLink(e.cluster.Dial), new(callbackLog)
		c, err := rcconsumer.New(append(append(e.cluster.Options(), expiringMember...), link.Option(), kgo.ConsumerGroup(e.group),
			kgo.ConsumeTopics(e.in), kgo.DisableAutoCommit(), rcconsumer.OnPartitionsLost(lost.callback("lost")))...)
		require.NoError(t, err)
		t.Cleanup(c.Close)
		stale := c.PollRecords(t.Context(), 1).Records()
		require.Len(t, stale, 1)
		missRebalance(e, c, link, otherStays, func() { require.NoError(t, c.CommitUncommittedOffsets(t.Context())) })
		require.Equal(t, []int32{0}, lost.partitions("lost"))
		if !otherStays { // kgo would block the commit until SyncGroup has completed
			if err := c.CommitRecords(t.Context(), stale...); err != nil {
				require.ErrorIs(t, err, kerr.RebalanceInProgress)
			}
		}
		require.Zero(t, c.PollFetches(nil).NumRecords(), "buffered records of the lost assignment") //nolint:staticcheck // nil does not wait
		e.requireOutput("abc")
	})
}
