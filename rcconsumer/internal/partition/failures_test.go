package partition

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/rcconsumer/internal/backoff"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

func TestLeaderErrors(t *testing.T) {
	retry, stuck := fetchsched.RetryBackoff, fetchsched.StuckBackoff
	for name, test := range map[string]struct {
		err               *kerr.Error
		cfg               Config
		backoff           func(int) time.Duration
		polled, refreshes bool
	}{
		"retriable":             {kerr.NotLeaderForPartition, Config{}, retry, false, true},
		"retriable and kept":    {kerr.NotLeaderForPartition, Config{KeepRetryable: true}, retry, true, true},
		"a fenced epoch":        {kerr.FencedLeaderEpoch, Config{KeepRetryable: true}, retry, false, true},
		"the broker's is stale": {kerr.UnknownLeaderEpoch, Config{}, retry, false, false},
		"not retriable":         {kerr.TopicAuthorizationFailed, Config{}, stuck, true, true},
		"a corrupt log":         {kerr.CorruptMessage, Config{}, stuck, true, true},
	} {
		subtest(t, name, func(t *testing.T) {
			f := newFixture(t, test.cfg, exactly(0))
			var since time.Time
			if test.refreshes {
				since = time.Now()
			}
			for n := 1; n <= 2; n++ {
				require.WithinDuration(t, since, f.eventsOf(func() { f.fail(test.err) }).FailingSince, 0)
				require.ErrorIs(t, f.p.Health().Fetch.Err, test.err)
				require.Equal(t, test.backoff(n), f.backoff())
				require.False(t, f.p.FetchState().Missed)
				_, err := f.poll(1)
				require.Equal(t, test.polled, errors.Is(err, test.err))
				time.Sleep(f.backoff())
			}
			f.fetch(data(0, 1))
			require.False(t, f.p.Health().Failing)
			f.fail(test.err)
			require.Equal(t, test.backoff(1), f.backoff(), "progress restarts the backoff")
		})
	}
}

func TestRepeatedErrorIsLoggedOnceASecond(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFixture(t, Config{}, exactly(0))
		logged := func() error { return f.eventsOf(func() { f.fail(kerr.KafkaStorageError) }).Err }
		require.Error(t, logged())
		require.NoError(t, logged())
		time.Sleep(time.Second)
		f.omit(0, 0)
		require.Error(t, logged())
		require.Equal(t, fetchsched.RetryBackoff(1), f.backoff(), "an empty response restarts the backoff")
	})
}

func TestUnknownTopicIDIsReturnedOnceItLasts(t *testing.T) {
	for regex, want := range map[bool]error{false: kerr.UnknownTopicID, true: nil} {
		f := newFixture(t, Config{Regex: regex}, exactly(0))
		for range 2 {
			f.omit(0, 0)
			for range maxUnknownTopicRetries {
				f.fail(kerr.UnknownTopicID)
			}
		}
		f.requireError(nil)
		f.fail(kerr.UnknownTopicID)
		f.requireError(want)
	}
}

func TestPartialBatchIsReturnedAsAnErrorOnceItLasts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFixture(t, Config{}, exactly(0))
		partial := func() { f.fetch(data(0, 1).Cut(20)) }
		require.ErrorIs(t, f.eventsOf(partial).Err, errNoProgress)
		require.ErrorIs(t, f.p.Health().Fetch.Err, errNoProgress)
		partial()
		f.requireError(nil)
		partial()
		f.requireError(errNoProgress)
		require.Equal(t, fetchsched.StuckBackoff(noProgressThreshold), f.backoff())
		f.p.Seek(at(0))
		partial()
		f.requireError(nil)
	})
}

func TestLookupErrors(t *testing.T) {
	const ms = time.Millisecond
	for name, test := range map[string]struct {
		err     error
		backoff [2]time.Duration
		polled  [2]bool
	}{
		"retriable":       {kerr.NotLeaderForPartition, [2]time.Duration{100 * ms, 200 * ms}, [2]bool{}},
		"cancelled":       {context.Canceled, [2]time.Duration{100 * ms, 200 * ms}, [2]bool{}},
		"not retriable":   {kerr.TopicAuthorizationFailed, [2]time.Duration{100 * ms, 200 * ms}, [2]bool{true, true}},
		"a refused login": {kerr.SaslAuthenticationFailed, [2]time.Duration{time.Second, time.Second}, [2]bool{true, false}},
	} {
		subtest(t, name, func(t *testing.T) {
			f := newFixture(t, Config{}, kgoopt.Offset{At: kgoopt.AtEnd})
			began, login := time.Now(), broker.IsSASL(test.err)
			for i := range 2 {
				ev := f.failLookup(test.err)
				require.Equal(t, test.backoff[i], f.p.NextLookups(time.Now(), new(backoff.Throttles)).Wait)
				require.Equal(t, !login, ev.FailingSince.Equal(began), "a Metadata request would be another login")
				require.Equal(t, login && i == 0, ev.LoginRefused)
				require.Equal(t, login || i == 0, ev.Err != nil)
				require.ErrorIs(t, f.p.Health().Lookup.Err, test.err)
				_, err := f.poll(1)
				require.Equal(t, test.polled[i], err != nil)
				time.Sleep(test.backoff[i])
			}
			time.Sleep(time.Until(began.Add(RepeatErrorAfter)))
			require.Equal(t, login, f.failLookup(test.err).LoginRefused)
			f.list(0, 9, 9)
			require.False(t, f.p.Health().Failing)
		})
	}
}

func (f *fixture) failLookup(err error) Events {
	j := f.lookups().Reset
	j.SetResult(QueryStart, ListedOffset{Err: err})
	require.False(f.t, j.NeedsAfter(QueryStart))
	return f.eventsOf(func() { f.p.ApplyReset(j) })
}

func TestResetWaitsForTheThrottleTime(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFixture(t, Config{}, kgoopt.Offset{At: kgoopt.AtEnd})
		var throttles backoff.Throttles
		throttles.Record(testLeader, time.Second)
		require.Equal(t, Lookups{Leader: testLeader, Wait: time.Second}, f.p.NextLookups(time.Now(), &throttles))
		time.Sleep(time.Second)
		require.NotNil(t, f.p.NextLookups(time.Now(), &throttles).Reset)
	})
}
