package rcworker_test

import (
	"cmp"
	"context"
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

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/internal/testseed"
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
	cfg       rcworker.Config
	opts      []kgo.Opt
	perSecond int
	badKeys   int // together they have 2 % of the records
	failAfter time.Duration
	written   int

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
	s := &tenants{fixture: f, perSecond: 1000, badKeys: 1, failAfter: 10 * time.Millisecond, waiting: map[recordID]time.Time{}, latest: map[lane]int64{}}
	s.cfg = rcworker.Config{Handle: s.handle, Concurrency: 64, Retries: math.MaxInt, IsolateKeys: true}
	return s
}

func (s *tenants) locked(fn func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fn()
}

func (s *tenants) deploy() *member { return s.start(s.cfg, s.opts...) }

func (s *tenants) handle(ctx context.Context, r *kgo.Record) error {
	isBad := strings.HasPrefix(string(r.Key), badPrefix)
	var fails bool
	s.locked(func() { fails = s.outage || isBad && !s.mended })
	if fails {
		_ = work(ctx, s.failAfter)
		return errHandler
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
		base := s.Produce(s.t, topic, int32(p), b)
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
	s.locked(func() { require.Zero(s.t, s.repeats) })
}

func TestOtherKeysPassOneThatFails(t *testing.T) {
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

func TestRandomBadKeys(t *testing.T) {
	for i, seed := range testseed.Series(t, *histories/10) {
		t.Run(fmt.Sprint("history ", i), func(t *testing.T) {
			withFixture(t, tenantPartitions, func(t *testing.T, f *fixture) {
				r, s := rand.New(rand.NewPCG(seed, 0)), newTenants(f)
				s.badKeys = oneOf(r, 1, 100, 1+r.IntN(100))
				s.perSecond = oneOf(r, 50, 400)
				s.failAfter = oneOf(r, refusalTime, refusalTime, hangTime)
				s.opts = append([]kgo.Opt{kgo.SessionTimeout(45 * time.Second)}, oneOf(r, protocols...)...)
				t.Logf("%d bad keys, failing after %v; %d records a second", s.badKeys, s.failAfter, s.perSecond)
				m := s.deploy()
				events := map[string]func(){
					"a deploy": func() {
						s.requireQuickStop(m)
						m = s.deploy()
					},
					"a rolling deploy": func() {
						old := m
						m = s.deploy()
						s.flow(2 * time.Second)
						require.NoError(t, old.stop())
					},
					"a quiet minute": func() { time.Sleep(time.Minute) },
					"an outage": func() {
						s.locked(func() { s.outage = true })
						s.flow(20 * time.Second)
						s.locked(func() { s.outage = false })
					},
				}
				s.flow(20 * time.Second)
				for range 3 {
					event := oneOf(r, "a deploy", "a rolling deploy", "a quiet minute", "an outage")
					t.Log(event)
					events[event]()
					if event == "an outage" {
						s.flow(10 * time.Second) // the longest backoff
					}
					s.flow(10 * time.Second)
					s.longestWait()
					s.flow(10 * time.Second)
					require.Less(t, s.longestWait(), 5*time.Second, "after %s", event)
				}
				s.finish()
			})
		})
	}
}

