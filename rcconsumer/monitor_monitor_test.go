package rcconsumer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// What the client itself has no more use for says nothing of a broker.
func TestCancelledDialIsNoFailure(t *testing.T) {
	w := newWatch(func() {})
	w.OnBrokerConnect(kgo.BrokerMetadata{NodeID: 1}, 0, nil, fmt.Errorf("unable to dial: %w", context.Canceled))
	w.OnGroupManageError(context.Canceled)
	require.False(t, w.outage.on() || w.group.look().on())
	require.Empty(t, w.dials)
	w.OnBrokerConnect(kgo.BrokerMetadata{NodeID: 1}, 0, nil, io.EOF)
	require.True(t, w.outage.on())
	require.Len(t, w.dials, 1)
	w.OnBrokerConnect(kgo.BrokerMetadata{NodeID: 1}, 0, nil, nil)
	require.Empty(t, w.dials)
}

func TestRequestHooksDoNotLock(t *testing.T) {
	w := newWatch(func() {})
	w.mu.Lock() // a hook that takes the lock deadlocks the test
	defer w.mu.Unlock()
	w.OnBrokerWrite(kgo.BrokerMetadata{}, int16(kmsg.Fetch), 100, 0, 0, nil)
	w.OnBrokerRead(kgo.BrokerMetadata{}, int16(kmsg.Fetch), 100, 0, 0, nil)
	require.NotZero(t, w.FirstResponse())
}

func TestOutageIsOfAllBrokersThatAreKnown(t *testing.T) {
	w, now := newWatch(func() {}), time.Now()
	known := map[int32]bool{1: true, 2: true}
	require.True(t, w.allFail(nil, nil), "no broker is known")
	require.False(t, w.allFail(known, nil))
	w.OnBrokerConnect(kgo.BrokerMetadata{NodeID: 1}, 0, nil, io.EOF)
	require.False(t, w.allFail(known, nil))
	require.True(t, w.allFail(known, map[int32]time.Time{2: now}))
	w.OnBrokerConnect(kgo.BrokerMetadata{NodeID: 2}, 0, nil, io.EOF)
	require.True(t, w.allFail(known, nil))
}

// A session that begins well and fails at its first step is no recovery.
func TestSessionThatFailsAtOnceDoesNotEndAStreak(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWatch(func() {})
		failure, began := errors.New("failure"), time.Now()
		w.OnGroupManageError(failure)
		for range 5 {
			time.Sleep(20 * time.Second)
			w.SessionStarted()
			time.Sleep(20 * time.Second)
			w.OnGroupManageError(failure)
			require.Equal(t, began, w.group.look().since)
		}
		time.Sleep(time.Second)
		w.SessionStarted()
		time.Sleep(time.Hour)
		w.OnGroupManageError(failure)
		require.Equal(t, time.Now(), w.group.look().since)
	})
}

func TestStreakLastsFromTheFirstFailureToTheFirstSuccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := errors.New("first"), errors.New("second")
		var s sharedStreak
		s.ended()
		require.False(t, s.look().on())
		began := time.Now()
		s.failed(first, time.Now())
		time.Sleep(time.Minute)
		s.failed(second, time.Now())
		require.Equal(t, streak{since: began, last: began.Add(time.Minute), err: second}, s.look())
		s.ended()
		require.False(t, s.look().on())
		s.failed(first, time.Now())
		require.Equal(t, began.Add(time.Minute), s.look().since, "the age begins anew")
	})
}

func TestRoundTellsWhatFailedInIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r rounds[string]
		a, b, failure := "a", "b", errors.New("failure")
		look := func() map[string]time.Time {
			seen := make(map[string]time.Time)
			r.each(func(k string, s streak) { seen[k] = s.since })
			return seen
		}
		began := time.Now()
		r.failed(a, failure, time.Now())
		r.failed(b, failure, time.Now())
		require.Empty(t, look(), "the round is not over")
		r.turn()
		require.Equal(t, map[string]time.Time{"a": began, "b": began}, look())
		time.Sleep(time.Second)
		r.failed(a, failure, time.Now())
		r.turn()
		require.Equal(t, map[string]time.Time{"a": began}, look(), "of a it is the same streak")
		time.Sleep(time.Second)
		r.failed(b, failure, time.Now())
		r.turn()
		require.Equal(t, map[string]time.Time{"b": began.Add(2 * time.Second)}, look(), "of b it is a new one")
		r.turn()
		require.Empty(t, look())
	})
}
