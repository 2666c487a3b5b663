package partition

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
)

// caughtUp returns a partition that has returned its whole log of ten records.
func caughtUp(t *testing.T, cfg Config) *fixture {
	f := newFixture(t, cfg, exactly(0))
	f.fetch(data(0, 9))
	f.take(10)
	return f
}

func (f *fixture) outdated() bool { return f.p.Snapshot().EndsOutdated }

func TestEndOffsetsAreOutdatedUntilAResponse(t *testing.T) {
	stale := func(f *fixture) {
		pr := records(10)
		pr.Target = new(f.request())
		f.p.Seek(at(10))
		f.respond(pr)
	}
	for name, outdateIfHeld := range map[string]func(*fixture){
		"a deferred request": func(f *fixture) { f.p.OutdateIfDeferred() },
		"an error":           func(f *fixture) { f.fail(kerr.KafkaStorageError) },
		"a stale response":   stale,
		"another fetcher":    func(f *fixture) { f.p.SetLeader(NoLeader, 3); f.p.SetLeader(testLeader, 3) },
	} {
		subtest(t, name, func(t *testing.T) {
			f := caughtUp(t, Config{})
			outdateIfHeld(f)
			require.False(t, f.outdated())
			f.held = true
			outdateIfHeld(f)
			require.True(t, f.outdated())
			require.Zero(t, f.eventsOf(f.p.Outdate), "it is outdated already")
			require.True(t, f.eventsOf(func() { f.omit(10, 10) }).Refreshed)
			require.False(t, f.outdated())
			require.Equal(t, Events{Outdated: true}, f.eventsOf(f.p.Outdate))
			time.Sleep(f.backoff())
			require.False(t, f.plan().Idle(), "the next Fetch returns at once")
		})
	}
}

func TestLeftOutQuery(t *testing.T) {
	const maxPause = time.Minute
	planned := func(f *fixture) { f.request() }
	paused := func(d time.Duration) func(*fixture) {
		return func(f *fixture) { f.pause(); time.Sleep(d); f.fetchable() }
	}
	for name, test := range map[string]struct {
		then          func(*fixture)
		waiting, idle bool
		due, outdated bool
	}{
		"a Fetch watches it":   {planned, false, false, false, false},
		"none is in flight":    {planned, true, false, true, false},
		"it will get its turn": {planned, true, true, false, false},
		"it is outdated":       {func(f *fixture) { f.p.Outdate() }, false, true, true, true},
		"a backlog":            {func(f *fixture) { f.respond(records(20, data(10, 11))); f.take(2) }, true, false, false, false},
		"a failure":            {func(f *fixture) { f.fail(kerr.KafkaStorageError); time.Sleep(time.Second) }, true, false, false, false},
		"a backoff":            {func(f *fixture) { f.respond(records(5)) }, true, false, false, false},
		"no leader":            {func(f *fixture) { f.p.SetLeader(NoLeader, 3) }, true, false, false, false},
		"a pending validation": {func(f *fixture) { f.p.SetLeader(testLeader, 4) }, true, false, false, false},
		"a pause":              {paused(maxPause - 1), false, true, true, false},
		"a long one":           {paused(maxPause), false, true, false, true},
		"one during a failure": {func(f *fixture) { f.fail(kerr.KafkaStorageError); f.pause() }, true, true, false, true},
	} {
		subtest(t, name, func(t *testing.T) {
			f := caughtUp(t, Config{})
			test.then(f)
			_, due := f.p.LeftOutQuery(time.Now(), LeftOut{Waiting: test.waiting, Idle: test.idle, MaxPause: maxPause})
			require.Equal(t, test.due, due)
			f.resume()
			require.Equal(t, test.outdated, f.outdated())
		})
	}
}

func TestEmptyLogHasAnEndOffset(t *testing.T) {
	f := newFixture(t, Config{}, exactly(0))
	for _, known := range []bool{false, true} {
		_, due := f.p.LeftOutQuery(time.Now(), LeftOut{Waiting: true})
		require.Equal(t, []bool{known, known}, []bool{due, f.p.Snapshot().Position.CaughtUp()})
		require.Equal(t, []bool{!known, !known}, []bool{f.p.MayHaveRecords(time.Now()), f.p.NeedsBuffer()})
		f.omit(0, 0)
	}
}

func TestMayHaveRecordsRightAfterAResponse(t *testing.T) {
	for name, test := range map[string]struct {
		then func(*fixture)
		want bool
	}{
		"at the end": {func(*fixture) {}, false},
		"a backlog":  {func(f *fixture) { f.respond(records(20, data(10, 11))); f.take(2) }, true},
		"outdated":   {func(f *fixture) { f.p.Outdate() }, true},
	} {
		subtest(t, name, func(t *testing.T) {
			f := caughtUp(t, Config{})
			test.then(f)
			require.Equal(t, test.want, f.p.MayHaveRecords(time.Now()))
		})
	}
}

func TestApplyEnd(t *testing.T) {
	for name, test := range map[string]struct {
		cfg                     Config
		newLeader               bool
		end, lso, highWatermark int64
		backlog, mayHaveRecords bool
	}{
		"unchanged":        {Config{}, false, 10, 10, 10, false, false},
		"higher":           {Config{}, false, 12, 12, 12, true, true},
		"read_uncommitted": {Config{ReadUncommitted: true}, false, 12, 10, 12, true, true},
		"lower":            {Config{}, false, 8, 10, 10, false, true},
		"stale":            {Config{}, true, 12, 10, 10, false, true},
	} {
		subtest(t, name, func(t *testing.T) {
			f := caughtUp(t, test.cfg)
			time.Sleep(maxIdleAge)
			require.False(t, f.p.MayHaveRecords(time.Now()))
			time.Sleep(time.Nanosecond)
			q, _ := f.p.LeftOutQuery(time.Now(), LeftOut{Waiting: true})
			if test.newLeader {
				f.p.SetLeader(2, 3)
			}
			require.Equal(t, test.backlog, f.p.ApplyEnd(q, test.end))
			pos := f.p.Snapshot().Position
			require.Equal(t, []int64{test.lso, test.highWatermark}, []int64{pos.LastStableOffset, pos.HighWatermark})
			require.Equal(t, test.backlog, f.outdated())
			require.Equal(t, test.mayHaveRecords, f.p.MayHaveRecords(time.Now()))
			f.pause()
			require.False(t, f.p.MayHaveRecords(time.Now()))
		})
	}
}

func TestAwaitsEnds(t *testing.T) {
	backlog := func(f *fixture) { f.respond(records(20, data(10, 11))) }
	for name, test := range map[string]struct {
		then           func(*fixture)
		mayFetch, want bool
	}{
		"at the end":            {func(*fixture) {}, false, true},
		"a backlog":             {backlog, true, true},
		"which must wait":       {backlog, false, false},
		"more buffered records": {func(f *fixture) { f.fetch(data(10, 12)) }, true, false},
		"a pause":               {(*fixture).pause, true, false},
		"a failure":             {func(f *fixture) { f.fail(kerr.KafkaStorageError) }, true, false},
		"outdated before":       {func(f *fixture) { f.p.Outdate() }, true, false},
	} {
		subtest(t, name, func(t *testing.T) {
			f := caughtUp(t, Config{})
			test.then(f)
			since := time.Now()
			time.Sleep(time.Nanosecond)
			f.p.Outdate()
			require.Equal(t, test.want, f.p.AwaitsEnds(since, 2, test.mayFetch))
		})
	}
}

func TestPollAwaitsEndsThatAPauseHasOutdated(t *testing.T) {
	for name, test := range map[string]struct {
		first, second func(*fixture)
		want          bool
	}{
		"during the pause": {(*fixture).pause, func(f *fixture) { f.p.Outdate() }, true},
		"before it":        {func(f *fixture) { f.p.Outdate() }, (*fixture).pause, false},
		"without one":      {func(f *fixture) { f.pause(); f.resume() }, func(f *fixture) { f.p.Outdate() }, false},
	} {
		subtest(t, name, func(t *testing.T) {
			f := caughtUp(t, Config{})
			test.first(f)
			time.Sleep(time.Second)
			test.second(f)
			time.Sleep(time.Minute)
			require.Equal(t, test.want, f.eventsOf(func() { f.resume() }).Outdated)
			require.Equal(t, test.want, f.p.AwaitsEnds(time.Now().Add(-time.Second), 0, true))
		})
	}
}
