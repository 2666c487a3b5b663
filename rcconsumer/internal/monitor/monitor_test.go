package monitor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/bubble"
)

func TestCancelledDialIsIgnored(t *testing.T) {
	m := New(func() {})
	m.OnBrokerConnect(kgo.BrokerMetadata{NodeID: 1}, 0, nil, fmt.Errorf("unable to dial: %w", context.Canceled))
	m.OnGroupManageError(context.Canceled)
	require.False(t, m.outage.Active() || m.groupFailures.Load().Active())
	require.Empty(t, m.dialFailures)
	m.OnBrokerConnect(kgo.BrokerMetadata{NodeID: 1}, 0, nil, io.EOF)
	require.True(t, m.outage.Active())
	require.Len(t, m.dialFailures, 1)
	m.OnBrokerConnect(kgo.BrokerMetadata{NodeID: 1}, 0, nil, nil)
	require.Empty(t, m.dialFailures)
}

func TestRequestHooksDoNotLock(t *testing.T) {
	m := New(func() {})
	m.mu.Lock() // a hook that takes the lock deadlocks the test
	defer m.mu.Unlock()
	m.OnBrokerWrite(kgo.BrokerMetadata{}, int16(kmsg.Fetch), 100, 0, 0, nil)
	m.OnBrokerRead(kgo.BrokerMetadata{}, int16(kmsg.Fetch), 100, 0, 0, nil)
	require.NotZero(t, m.FirstResponse())
}

func TestAllFailing(t *testing.T) {
	m, now := New(func() {}), time.Now()
	known := map[int32]bool{1: true, 2: true}
	require.True(t, m.AllFailing(nil, nil), "no broker is known")
	require.False(t, m.AllFailing(known, nil))
	m.OnBrokerConnect(kgo.BrokerMetadata{NodeID: 1}, 0, nil, io.EOF)
	require.False(t, m.AllFailing(known, nil))
	require.True(t, m.AllFailing(known, map[int32]time.Time{2: now}))
	m.OnBrokerConnect(kgo.BrokerMetadata{NodeID: 2}, 0, nil, io.EOF)
	require.True(t, m.AllFailing(known, nil))
}

func TestShortSessionDoesNotResetGroupFailure(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := New(func() {})
		failure, began := errors.New("failure"), time.Now()
		m.OnGroupManageError(failure)
		for range 5 {
			time.Sleep(20 * time.Second)
			m.SessionStarted()
			time.Sleep(20 * time.Second)
			m.OnGroupManageError(failure)
			require.Equal(t, began, m.groupFailures.Load().Since)
		}
		time.Sleep(time.Second)
		m.SessionStarted()
		time.Sleep(time.Hour)
		m.OnGroupManageError(failure)
		require.Equal(t, time.Now(), m.groupFailures.Load().Since)
	})
}

func TestStreakLastsUntilReset(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		first, second := errors.New("first"), errors.New("second")
		var s SharedStreak
		s.Reset()
		require.False(t, s.Load().Active())
		began := time.Now()
		s.Fail(first, time.Now())
		time.Sleep(time.Minute)
		s.Fail(second, time.Now())
		require.Equal(t, Streak{Since: began, Last: began.Add(time.Minute), Err: second}, s.Load())
		s.Reset()
		require.False(t, s.Load().Active())
		s.Fail(first, time.Now())
		require.Equal(t, began.Add(time.Minute), s.Load().Since, "a new streak starts")
	})
}

func TestRoundsReportLastCompletedRound(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var r Rounds[string]
		a, b, failure := "a", "b", errors.New("failure")
		snapshot := func() map[string]time.Time {
			seen := make(map[string]time.Time)
			r.Each(func(k string, s Streak) { seen[k] = s.Since })
			return seen
		}
		began := time.Now()
		r.Fail(a, failure, time.Now())
		r.Fail(b, failure, time.Now())
		require.Empty(t, snapshot(), "the round is not over")
		r.EndRound()
		require.Equal(t, map[string]time.Time{"a": began, "b": began}, snapshot())
		time.Sleep(time.Second)
		r.Fail(a, failure, time.Now())
		r.EndRound()
		require.Equal(t, map[string]time.Time{"a": began}, snapshot(), "key a continues its streak")
		time.Sleep(time.Second)
		r.Fail(b, failure, time.Now())
		r.EndRound()
		require.Equal(t, map[string]time.Time{"b": began.Add(2 * time.Second)}, snapshot(), "key b starts a new streak")
		r.EndRound()
		require.Empty(t, snapshot())
	})
}

func TestAtomicTimeStoresItsBaseExactly(t *testing.T) {
	var at AtomicTime
	base := time.Now()
	at.Set(base, base)
	require.True(t, at.IsSet())
	require.Equal(t, base, at.Get(base))
}
