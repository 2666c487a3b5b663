package partition

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
)

func TestOnlyAnIdlePartitionIsParked(t *testing.T) {
	idle := func(f *fixture) { f.omit(10, 10) }
	for name, test := range map[string]struct {
		cfg  Config
		then func(*fixture)
		want bool
	}{
		"omitted at its end":         {Config{}, idle, true},
		"in the response":            {Config{}, func(f *fixture) { f.respond(records(10)) }, false},
		"below its end":              {Config{}, func(f *fixture) { f.omit(12, 12) }, false},
		"ordered by lag":             {Config{PrefersLag: true}, idle, false},
		"paused":                     {Config{}, func(f *fixture) { f.pause(); idle(f) }, false},
		"after a follower's failure": {Config{}, func(f *fixture) { f.redirect(); f.fail(kerr.KafkaStorageError); idle(f) }, false},
		"by a stale response": {Config{}, func(f *fixture) {
			pr := records(10)
			pr.Target = new(f.request())
			pr.Omitted = true
			f.p.Seek(at(10))
			f.respond(pr)
		}, false},
	} {
		subtest(t, name, func(t *testing.T) {
			f := caughtUp(t, test.cfg)
			f.session = new(session)
			test.then(f)
			require.Equal(t, session{parked: test.want}, *f.session)
		})
	}
}

func TestChangesUnparkAndGettersDoNot(t *testing.T) {
	longPause := func(f *fixture) {
		f.p.env.Pauses.SetTopics([]string{"t"}, true)
		f.p.LeftOutQuery(time.Now(), LeftOut{Waiting: true})
	}
	for name, test := range map[string]struct {
		then   func(*fixture)
		parked bool
	}{
		"getters":            {func(f *fixture) { f.p.Snapshot(); f.p.Health(); f.p.Pollable(); f.selected(SelectReturned) }, true},
		"the same end":       {func(f *fixture) { f.p.ApplyEnd(f.p.EndOffsetsQuery(time.Now(), time.Now()), 10) }, true},
		"a higher one":       {func(f *fixture) { f.p.ApplyEnd(f.p.EndOffsetsQuery(time.Now(), time.Now()), 11) }, false},
		"a seek":             {func(f *fixture) { f.p.Seek(at(2)) }, false},
		"a deferred request": {func(f *fixture) { f.held = true; f.p.OutdateIfDeferred() }, false},
		"a long pause":       {longPause, false},
		"Unpark":             {func(f *fixture) { f.p.Unpark() }, false},
	} {
		subtest(t, name, func(t *testing.T) {
			f := caughtUp(t, Config{})
			f.session = new(session)
			f.omit(10, 10)
			test.then(f)
			require.Equal(t, test.parked, f.session.parked)
			f.session.omittedAt = time.Now().Add(time.Second)
			require.Equal(t, test.parked, f.p.Snapshot().Position.UpdatedAt.Equal(f.session.omittedAt))
		})
	}
}

func TestOmissionsRefreshAParkedPartition(t *testing.T) {
	for name, test := range map[string]struct {
		follower      bool
		highWatermark int64
		want          time.Duration
	}{
		"no open transaction":            {false, 10, 2 * time.Second},
		"one, so only an empty response": {false, 15, time.Second},
		"a follower may lag":             {true, 10, 0},
	} {
		subtest(t, name, func(t *testing.T) {
			f := caughtUp(t, Config{})
			f.p.ObserveTopicID(oldID)
			f.session = new(session)
			if test.follower {
				f.redirect()
			}
			f.omit(10, test.highWatermark)
			now := time.Now()
			require.Equal(t, test.follower, f.session.deadline.After(now))
			f.session.emptyAt = now.Add(time.Second)
			f.session.omittedAt = now.Add(2 * time.Second)
			require.Equal(t, test.want, f.p.Snapshot().Position.UpdatedAt.Sub(now))
			require.True(t, f.p.ConfirmsTopicID(oldID, now, false))
		})
	}
}
