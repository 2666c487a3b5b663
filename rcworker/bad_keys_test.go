package rcworker_test

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcworker"
)

var hourRate = flag.Int("hour-rate", 50, "records a second while a key fails for an hour")

const (
	tenantPartitions = 3
	goodTenants      = 500
	badPrefix        = "bad"
)

// tenants is live traffic of 100-byte values, in which some keys fail.
type tenants struct {
	*fixture
	topic     string // and group
	cfg       rcworker.Config
	opts      []kgo.Opt
	perSecond int
	badKeys   int // together they have 2 % of the records
	failAfter time.Duration
	// blamesKeys makes the handler return KeyFailure for a bad key.
	blamesKeys bool
	written    int
	mayRepeat  bool // a member has reported that

	mu      sync.Mutex
	mended  bool
	outage  bool
	waiting map[recordID]time.Time // the good records, from their write until their success
	worst   time.Duration          // of those waits
	bad     int                    // records that are written and not handled
	latest  map[lane]int64         // the offset after each key's latest success
	repeats int
}

func newTenants(f *fixture) *tenants {
	s := &tenants{fixture: f, topic: topic, perSecond: 1000, badKeys: 1, failAfter: 10 * time.Millisecond, waiting: map[recordID]time.Time{}, latest: map[lane]int64{}}
	s.cfg = rcworker.Config{Handle: s.handle, Concurrency: 64, Retries: math.MaxInt, IsolateKeys: true}
	return s
}

func (s *tenants) locked(fn func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fn()
}

func (s *tenants) deploy() *member {
	return s.start(s.cfg, append([]kgo.Opt{kgo.ConsumeTopics(s.topic), kgo.ConsumerGroup(s.topic)}, s.opts...)...)
}

func (s *tenants) handle(ctx context.Context, r *kgo.Record) error {
	isBad := strings.HasPrefix(string(r.Key), badPrefix)
	var failure error
	s.locked(func() {
		switch {
		case s.outage, isBad && !s.mended && !s.blamesKeys:
			failure = errHandler
		case isBad && !s.mended:
			failure = fmt.Errorf("calling the tenant: %w", rcworker.KeyFailure(errHandler))
		}
	})
	if failure != nil {
		_ = work(ctx, s.failAfter)
		return failure
	}
	if err := work(ctx, 10*time.Millisecond); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	id, l := recordID{r.Partition, r.Offset}, lane{r.Partition, string(r.Key)}
	switch {
	case r.Offset < s.latest[l]:
		s.repeats++
		return nil
	case isBad:
		s.bad--
	default:
		s.worst = max(s.worst, time.Since(s.waiting[id]))
		delete(s.waiting, id)
	}
	s.latest[l] = r.Offset + 1
	return nil
}

// write writes n records. A key's number decides its partition.
func (s *tenants) write(n int, keyOf func() (prefix string, number int)) {
	var batches [tenantPartitions]kafkatest.Batch
	for range n {
		prefix, number := keyOf()
		b := &batches[number%tenantPartitions]
		b.Records = append(b.Records, kafkatest.Record{Key: fmt.Append(nil, prefix, number), Value: make([]byte, 100)})
	}
	for p, b := range batches {
		if len(b.Records) == 0 {
			continue
		}
		base := s.Produce(s.t, s.topic, int32(p), b)
		s.mu.Lock()
		for i, r := range b.Records {
			switch offset := base + int64(i); {
			case strings.HasPrefix(string(r.Key), badPrefix):
				s.bad++
			case offset >= s.latest[lane{int32(p), string(r.Key)}]:
				s.waiting[recordID{int32(p), offset}] = time.Now()
			}
		}
		s.mu.Unlock()
	}
}

// writeBadKeys writes a record for each bad key, with some good ones before each.
func (s *tenants) writeBadKeys(goodBetween int) {
	n, step := -1, goodBetween+1
	s.write(s.badKeys*step, func() (string, int) {
		n++
		if n%step == goodBetween {
			return badPrefix, n / step
		}
		return "good", n % goodTenants
	})
}

// firstAttempts returns the time that a call for each bad key takes on half of the handlers.
func (s *tenants) firstAttempts() time.Duration {
	return time.Duration(s.badKeys) * s.failAfter / time.Duration(s.cfg.Concurrency/2)
}

func (s *tenants) flow(d time.Duration) {
	for range d / (500 * time.Millisecond) {
		s.write(s.perSecond/2, func() (string, int) {
			s.written++
			if s.written%50 == 0 {
				return badPrefix, s.written / 50 % s.badKeys
			}
			return "good", s.written * 7 % goodTenants
		})
		time.Sleep(500 * time.Millisecond)
	}
}

// longestWait returns the longest wait of a good record since its previous call.
func (s *tenants) longestWait() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	worst := s.worst
	s.worst = 0
	for _, since := range s.waiting {
		worst = max(worst, time.Since(since))
	}
	return worst
}

// requireQuickStop allows for a failing call.
func (s *tenants) requireQuickStop(m *member) {
	began := time.Now()
	require.NoError(s.t, m.stop())
	require.Less(s.t, time.Since(began), time.Second+s.failAfter)
}

// finish mends the bad keys, and requires that each record was handled once. One that is overtaken counts as a repeat.
func (s *tenants) finish() {
	s.locked(func() { s.mended = true })
	kafkatest.WaitWithTimeout(s.t, time.Hour, "all records", func(context.Context) (state string, done bool) {
		time.Sleep(time.Second)
		s.locked(func() {
			state = fmt.Sprint(s.bad, len(s.waiting))
			done = s.bad == 0 && len(s.waiting) == 0
		})
		return state, done
	})
	s.locked(func() { require.True(s.t, s.repeats == 0 || s.mayRepeat, "%d repeats", s.repeats) })
}

func TestOtherKeysPassOneThatFails(t *testing.T) {
	kafkatest.Slow(t)
	const afterDeploy = 15 * time.Second
	for name, test := range map[string]struct {
		outage time.Duration
		change func(*tenants)
	}{
		"default limits": {5 * time.Minute, func(*tenants) {}},
		"raised limits": {time.Hour, func(s *tenants) {
			s.perSecond = *hourRate
			s.cfg.MaxUnfinished.Records = 200 * int64(*hourRate)
			s.cfg.MaxUncommitted.Records = 3000 * int64(*hourRate)
		}},
		"one handler": {time.Minute, func(s *tenants) {
			s.perSecond = 50
			s.cfg.Concurrency = 0
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, tenantPartitions, func(t *testing.T, f *fixture) {
				s := newTenants(f)
				test.change(s)
				if kafkatest.Sampling() { // the limits are as near as after the whole outage
					const outage = 30 * time.Second
					scale := (outage + afterDeploy).Seconds() / (test.outage + afterDeploy).Seconds()
					s.cfg.MaxUnfinished.Records = int64(scale * float64(cmp.Or(s.cfg.MaxUnfinished.Records, defaultUnfinished)))
					s.cfg.MaxUncommitted.Records = int64(scale * float64(cmp.Or(s.cfg.MaxUncommitted.Records, 8*defaultUnfinished)))
					test.outage = outage
				}
				m := s.deploy()
				s.flow(test.outage)
				require.Less(t, s.longestWait(), 5*time.Second)
				s.requireQuickStop(m)
				s.deploy()
				s.flow(afterDeploy)
				require.Less(t, s.longestWait(), 10*time.Second)
				s.finish()
			})
		})
	}
}

func TestOtherKeysPassABurst(t *testing.T) {
	kafkatest.Slow(t)
	withFixture(t, tenantPartitions, func(t *testing.T, f *fixture) {
		s := newTenants(f)
		s.mended = true
		m := s.deploy()
		s.flow(5 * time.Second)
		s.write(6000, func() (string, int) { return badPrefix, 0 })
		s.flow(20 * time.Second)
		s.requireQuickStop(m)
		s.deploy()
		s.flow(20 * time.Second)
		require.Less(t, s.longestWait(), 5*time.Second)
		s.finish()
	})
}

// withRealTenants runs on real time, so its limits only tell a wait from a stall.
func withRealTenants(t *testing.T, test func(*tenants)) {
	s := newTenants(&fixture{kafkatest.Real(t, kafkatest.Config{}), t})
	s.topic = s.Topic(t, kafkatest.TopicConfig{Partitions: tenantPartitions})
	test(s)
}

// passKeysInARow returns the longest wait of the good records that follow the bad keys.
func (s *tenants) passKeysInARow(keys int, watch time.Duration) time.Duration {
	s.badKeys = keys
	s.perSecond = 100
	s.deploy()
	s.writeBadKeys(0)
	s.flow(watch)
	return s.longestWait()
}

func TestKeysInARowAreNoOutageIfTheHandlerSaysSo(t *testing.T) {
	kafkatest.Slow(t)
	for name, test := range map[string]struct {
		keys            int
		failAfter, wait time.Duration
		blamesKeys      bool
	}{
		"that fail":     {2000, 10 * time.Millisecond, 5 * time.Second, true},
		"that time out": {400, hangTime, 400 * hangTime / 32, true},
		// Timeouts have no such control: within their limit, random probes can find the good records.
		"with plain errors": {2000, 10 * time.Millisecond, 5 * time.Second, false},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, tenantPartitions, func(t *testing.T, f *fixture) {
				s := newTenants(f)
				s.failAfter = test.failAfter
				s.blamesKeys = test.blamesKeys
				wait := s.passKeysInARow(test.keys, 2*test.wait)
				t.Log(wait)
				require.Equal(t, test.blamesKeys, wait <= test.wait, wait)
				s.finish()
			})
		})
	}
}

func TestRealKeysInARowAreNoOutageIfTheHandlerSaysSo(t *testing.T) {
	withRealTenants(t, func(s *tenants) {
		s.blamesKeys = true
		t.Log("the longest wait so far:", s.passKeysInARow(2000, 5*time.Second))
		s.awaitGoodRecords()
	})
}

// awaitGoodRecords logs their longest wait.
func (s *tenants) awaitGoodRecords() {
	kafkatest.WaitWithTimeout(s.t, 30*time.Second, "the good records", func(context.Context) (string, bool) {
		s.mu.Lock()
		defer s.mu.Unlock()
		return fmt.Sprint(len(s.waiting)), len(s.waiting) == 0
	})
	s.t.Log("the longest wait:", s.longestWait())
}

func TestPermanentTakesPrecedenceOverKeyFailure(t *testing.T) {
	require.NoError(t, rcworker.KeyFailure(nil))
	for name, err := range map[string]error{
		"outside": rcworker.Permanent(rcworker.KeyFailure(errHandler)), "inside": rcworker.KeyFailure(rcworker.Permanent(errHandler)),
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				f.produce(0, "a")
				m := f.start(rcworker.Config{Retries: math.MaxInt, Handle: func(context.Context, *kgo.Record) error { return err }})
				require.ErrorIs(t, m.wait(), errHandler)
			})
		})
	}
}

var handovers = map[string]func(*tenants, *member){
	"a deploy": func(s *tenants, old *member) {
		require.NoError(s.t, old.stop())
		s.deploy()
	},
	"a scale-out": func(s *tenants, _ *member) { s.deploy() },
}

// handOverScatteredKeys hands over that many bad keys in each partition, whose errors are plain.
func (s *tenants) handOverScatteredKeys(keys int, handOver func(*tenants, *member)) {
	s.badKeys = keys * tenantPartitions
	s.perSecond = 100
	m := s.deploy()
	s.writeBadKeys(4)
	s.flow(2 * time.Second)
	s.awaitGoodRecords()
	handOver(s, m)
	s.flow(8 * time.Second)
}

func TestInheritedKeysAreNoOutage(t *testing.T) {
	kafkatest.Slow(t)
	for name, handOver := range handovers {
		t.Run(name, func(t *testing.T) {
			withFixture(t, tenantPartitions, func(t *testing.T, f *fixture) {
				s := newTenants(f)
				s.handOverScatteredKeys(450, handOver)
				require.Less(t, s.longestWait(), 5*time.Second)
				s.finish()
			})
		})
	}
}

func TestRealInheritedKeysAreNoOutage(t *testing.T) {
	for name, handOver := range handovers {
		t.Run(name, func(t *testing.T) {
			withRealTenants(t, func(s *tenants) {
				s.opts = []kgo.Opt{kgo.SessionTimeout(45 * time.Second)}
				s.handOverScatteredKeys(450, handOver)
				s.awaitGoodRecords()
			})
		})
	}
}

func TestHandoverDoesNotWaitForKeysThatDoNotFit(t *testing.T) {
	kafkatest.Slow(t)
	const cause = "do not fit the metadata"
	for name, failAfter := range map[string]time.Duration{"that fail": 10 * time.Millisecond, "that time out": hangTime} {
		for _, event := range []string{"a stop", "a scale-out"} {
			t.Run(event+" beside keys "+name, func(t *testing.T) {
				withFixture(t, tenantPartitions, func(t *testing.T, f *fixture) {
					s := newTenants(f)
					s.badKeys = 1200
					s.failAfter = failAfter
					s.cfg.StuckAfter = 3 * time.Second
					s.opts = []kgo.Opt{kgo.Balancers(kgo.RangeBalancer())} // it revokes all partitions
					n := 0
					s.write(5*s.badKeys, func() (string, int) {
						n++
						return map[bool]string{true: badPrefix, false: "good"}[n%5 == 0], n * tenantPartitions
					})
					s.blamesKeys = failAfter == hangTime
					m := s.deploy()
					kafkatest.WaitWithTimeout(t, time.Hour, "the good records", func(context.Context) (_ string, done bool) {
						s.locked(func() { done = len(s.waiting) == 0 })
						return "", done
					})
					time.Sleep(s.cfg.StuckAfter)
					require.Contains(t, m.log.String(), cause)
					began := time.Now()
					if event == "a stop" {
						err := m.stop()
						require.ErrorIs(t, err, rcworker.ErrDrainTimeout)
						require.Equal(t, 1, strings.Count(err.Error(), cause), err)
						require.NotContains(t, err.Error(), "retry")
					} else {
						s.deploy()
						f.await("the handover", func() bool { return strings.Contains(m.log.String(), "the next owner of a partition may repeat") })
					}
					require.Less(t, time.Since(began), 5*time.Second)
				})
			})
		}
	}
}

// flowBeside writes five healthy records a second to partition 1, and calls each before each second. It returns
// their longest wait after the first 20 s.
func flowBeside(f *fixture, cfg rcworker.Config, fail func(context.Context) error, each func()) time.Duration {
	var mu sync.Mutex
	var worst time.Duration
	written := make(map[int64]time.Time)
	cfg.Handle = func(ctx context.Context, r *kgo.Record) error {
		if r.Partition == 0 {
			return fail(ctx)
		}
		mu.Lock()
		if at, measured := written[r.Offset]; measured {
			worst = max(worst, time.Since(at))
			delete(written, r.Offset)
		}
		mu.Unlock()
		return work(ctx, 10*time.Millisecond)
	}
	f.start(cfg)
	for second := range int64(60) {
		each()
		mu.Lock()
		if second >= 20 && second < 45 {
			written[5*second] = time.Now()
		}
		mu.Unlock()
		f.produce(1, "abcde")
		time.Sleep(time.Second)
	}
	mu.Lock()
	defer mu.Unlock()
	require.Empty(f.t, written)
	return worst
}

func TestKeyFailuresStarveNoOtherPartition(t *testing.T) {
	kafkatest.Slow(t)
	for name, test := range map[string]struct {
		concurrency, keys, newKeys int
		failAfter, wait            time.Duration
	}{
		"one handler":            {1, 300, 0, 50 * time.Millisecond, time.Second},
		"slow refusals":          {8, 500, 0, 200 * time.Millisecond, time.Second},
		"new keys that time out": {64, 1, 10, 10 * time.Second, 11 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 2, func(t *testing.T, f *fixture) {
				f.Produce(t, topic, 0, keyedRecords(test.keys, 1<<20, "first"))
				fail := func(ctx context.Context) error {
					_ = work(ctx, test.failAfter)
					return rcworker.KeyFailure(errHandler)
				}
				second := 0
				addKeys := func() {
					second++
					for i := range test.newKeys {
						f.Produce(t, topic, 0, keyedRecords(1, 1, fmt.Sprint(second, "/", i)))
					}
				}
				cfg := rcworker.Config{Concurrency: test.concurrency, Retries: math.MaxInt, IsolateKeys: true}
				require.Less(t, flowBeside(f, cfg, fail, addKeys), test.wait)
			})
		})
	}
}

// leaveKeys stops a member that has left 400 keys of partition 0 unfinished, each with that many records.
func leaveKeys(f *fixture, records int) {
	for range records {
		f.Produce(f.t, topic, 0, keyedRecords(400, 1<<20, "first"))
	}
	f.produce(0, "z")
	m := f.start(rcworker.Config{Concurrency: 8, Retries: math.MaxInt, IsolateKeys: true, Handle: func(_ context.Context, r *kgo.Record) error {
		return map[bool]error{false: rcworker.KeyFailure(errHandler)}[string(r.Key) == "z"]
	}})
	f.await("the last record", func() bool { return m.Stats().Handled == 1 })
	require.NoError(f.t, m.stop())
}

func TestInheritedKeysThatTimeOutStarveNoOtherPartition(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		leaveKeys(f, 1)
		hang := func(ctx context.Context) error {
			_ = work(ctx, 5*time.Second)
			return errHandler
		}
		require.Less(t, flowBeside(f, rcworker.Config{Concurrency: 8, Retries: math.MaxInt, IsolateKeys: true}, hang, func() {}), time.Second)
	})
}

func TestMendedInheritedKeysPassThoseThatTimeOut(t *testing.T) {
	for name, test := range map[string]struct {
		timesOut func(offset int64) bool
		mended   int
		limit    time.Duration
	}{
		"1 in 50":     {func(o int64) bool { return o%50 == 0 }, 392, 7 * time.Second},
		"1 in 5":      {func(o int64) bool { return o%5 == 0 }, 320, 40 * time.Second},
		"the first":   {func(o int64) bool { return o < 20 }, 380, 12 * time.Second},
		"at each end": {func(o int64) bool { return o < 20 || o >= 200 }, 180, 12 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				leaveKeys(f, 1)
				m := f.start(rcworker.Config{Concurrency: 16, Retries: math.MaxInt, IsolateKeys: true, Handle: func(ctx context.Context, r *kgo.Record) error {
					if r.Offset < 400 && test.timesOut(r.Offset) {
						return errors.Join(work(ctx, 2*time.Second), errHandler)
					}
					return work(ctx, 100*time.Millisecond)
				}})
				time.Sleep(test.limit)
				require.EqualValues(t, test.mended, m.Stats().Handled)
				f.produce(0, "z")
				time.Sleep(time.Second)
				require.EqualValues(t, test.mended+1, m.Stats().Handled, "a healthy key")
			})
		})
	}
}

func TestOutageAfterADeployGivesUpInheritedKeysSlowly(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		leaveKeys(f, 10)
		m := f.start(rcworker.Config{
			Concurrency: 8, Retries: 3, IsolateKeys: true,
			Handle:    func(ctx context.Context, _ *kgo.Record) error { return errors.Join(work(ctx, refusalTime), errHandler) },
			OnFailure: func(context.Context, *rcworker.HandlerError) error { return nil },
		})
		time.Sleep(30 * time.Second)
		require.InDelta(t, 1.4*8*30, m.Stats().Accepted, 60, "as in any outage")
	})
}

func TestRandomBadKeys(t *testing.T) {
	coverage := testseed.NewCoverage(t, map[string]int{"a handover": 50, "keys that do not fit": 1})
	for i, seed := range testseed.Series(t, cmp.Or(*histories, kafkatest.ByTier[uint64](4, 5, 20))) {
		t.Run(fmt.Sprint("history ", i), func(t *testing.T) {
			withFixture(t, tenantPartitions, func(t *testing.T, f *fixture) {
				r, s, c := rand.New(rand.NewPCG(seed, 0)), newTenants(f), coverage.NewCase()
				s.badKeys = []int{1 + r.IntN(2000), 2000, 1, 100, 1 + r.IntN(100)}[seed%5] // in turn, so that every run has each
				s.failAfter = oneOf(r, refusalTime, refusalTime, hangTime)
				goodBetween := oneOf(r, 0, 4, 9)
				looksLikeAnOutage := goodBetween == 0 || s.failAfter == hangTime
				s.blamesKeys = r.IntN(2) == 0 || (looksLikeAnOutage && s.badKeys > 100)
				s.perSecond = oneOf(r, 50, 400)
				if s.firstAttempts() > 10*time.Second {
					s.perSecond = 50
				}
				s.opts = append([]kgo.Opt{kgo.SessionTimeout(45 * time.Second)}, oneOf(r, protocols...)...)
				t.Logf("%d bad keys, %d good ones between, failing after %v, KeyFailure %t; %d records a second", s.badKeys, goodBetween, s.failAfter, s.blamesKeys, s.perSecond)
				m := s.deploy()
				stop := func(m *member) {
					began := time.Now()
					err := m.stop()
					if c.Applies("keys that do not fit", err != nil && s.badKeys > 500*tenantPartitions) {
						require.ErrorContains(t, err, "do not fit the metadata")
						require.Less(t, time.Since(began), 5*time.Second+s.failAfter)
						return
					}
					require.NoError(t, err)
					require.Less(t, time.Since(began), 2*time.Second+s.failAfter)
				}
				s.mayRepeat = s.badKeys > 500*tenantPartitions
				events := map[string]func(){
					"a deploy": func() {
						stop(m)
						m = s.deploy()
					},
					"a rolling deploy": func() {
						old := m
						m = s.deploy()
						s.flow(2 * time.Second)
						stop(old)
					},
					"a quiet minute": func() { time.Sleep(time.Minute) },
					"an outage": func() {
						s.locked(func() { s.outage = true })
						s.flow(20 * time.Second)
						s.locked(func() { s.outage = false })
					},
				}
				if s.blamesKeys || !looksLikeAnOutage {
					s.writeBadKeys(goodBetween)
				}
				s.flow(20*time.Second + s.firstAttempts())
				for range 3 {
					event := oneOf(r, "a deploy", "a rolling deploy", "a quiet minute", "an outage")
					t.Log(event)
					s.longestWait()
					events[event]()
					if event == "an outage" {
						s.flow(10 * time.Second) // the longest backoff
					}
					s.flow(10*time.Second + s.firstAttempts())
					wait := s.longestWait()
					if c.Applies("a handover", strings.HasSuffix(event, "deploy")) && !s.mayRepeat {
						require.Less(t, wait, 5*time.Second+2*s.failAfter+s.firstAttempts(), "during %s", event)
					}
					s.flow(10 * time.Second)
					require.Less(t, s.longestWait(), 5*time.Second, "after %s", event)
				}
				s.finish()
			})
		})
	}
}
