package fetchsched

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/testseed"
)

// world changes the inputs of a fetcher at random.
type world struct {
	*fetcher
	random *rand.Rand
	// With transactions, partitions look ahead and stall.
	transactions bool
}

func oneOf[T any](w *world, values ...T) T { return values[w.random.IntN(len(values))] }

func (w *world) rarely() bool { return w.random.IntN(5) == 0 }

// eachHistory calls test with fetchers that have had random options, inputs and results.
func eachHistory(t *testing.T, test func(*world)) {
	var seed uint64
	defer func() { t.Log("last seed:", seed) }()
	for _, seed = range testseed.Series(t, 3000) {
		w := &world{fetcher: newFetcher(), random: rand.New(rand.NewPCG(seed, 0))}
		w.transactions = oneOf(w, false, true)
		w.MaxWait = oneOf(w, 10*ms, 500*ms, time.Hour)
		w.MinBytes = oneOf[int64](w, 1, miB)
		w.MaxBytes = oneOf[int64](w, 1, miB, DefaultMaxBytes)
		w.BufferBytes = oneOf[int64](w, 1, miB, 128*miB)
		w.PrefetchBytes = oneOf[int64](w, 0, 0, 1, 8*miB)
		for range w.random.IntN(40) {
			w.change()
			if d := w.step(); d.sent {
				w.finish(d, oneOf(w, 0, ms, d.MaxWait.Value, d.Timeout), w.result())
			} else {
				w.pass(oneOf(w, 0, d.wait.For/2, d.wait.For))
			}
		}
		w.change()
		test(w)
	}
}

func (w *world) change() {
	w.Fetchers = oneOf(w, 0, 1, 30)
	w.RoundTrip = oneOf(w, 0, ms, time.Minute)
	w.free = oneOf[int64](w, 0, 0, 1, 1000)
	w.parked = w.rarely()
	w.Polls += oneOf[uint64](w, 0, 1, 300)
	w.PolledAt = oneOf(w, w.PolledAt, w.Now)
	w.Busy = oneOf(w, false, true)
	w.Deferred = w.rarely()
	w.ReadsPositions = w.rarely()
	w.ReadAhead = oneOf(w, ReadAhead{}, ReadAhead{Running: true, Anywhere: true, LinkBytes: miB}, ReadAhead{QuotaBytes: 1})
	w.Buffer = oneOf(w, w.Buffer, Buffer{}, Buffer{Responses: 2, Bytes: 2 * miB, UnpolledBytes: miB, AnyPaused: w.rarely()})
	w.Buffer.LiveBytes = oneOf[int64](w, 0, 0, miB)
	if w.rarely() {
		w.Changes.Add(w.Now, !w.rarely())
	}
	w.partitions = nil
	for range w.random.IntN(5) {
		p := oneOf(w, live, backlog, full, Partition{Live: true, EndUnknown: true, ResponseAwaited: w.rarely(), Probe: w.rarely()})
		if w.transactions {
			p.LookAhead = !p.Probe && oneOf(w, false, true)
			p.Waits = p.LookAhead || w.rarely()
			p.Stalled = !p.Buffered && (p.Backlog || p.LookAhead) && oneOf(w, false, true)
		}
		if w.rarely() {
			p.BackoffUntil = w.Now.Add(oneOf(w, ms, time.Second))
		}
		w.partitions = append(w.partitions, p)
	}
}

func (w *world) result() Result {
	r := Result{Progressed: w.rarely(), Displaced: w.rarely(), Cancelled: w.rarely(), Bytes: oneOf[int64](w, 0, miB)}
	if w.transactions && w.rarely() {
		r.StalledBytes = r.Bytes
	}
	if w.rarely() {
		r.Outcome = oneOf(w, Discarded, SessionLost, Rejected, Failed, TimedOut, TooSlow)
	}
	if w.rarely() {
		r.Throttle = oneOf(w, -ms, 500*ms)
		r.QuotaPause = oneOf(w, 0, 250*ms)
		r.Oversized = oneOf[int64](w, 0, 60*miB)
	}
	return r
}

// timeToFetch adds p, and returns the time until a request has it. No wakeup shortens a wait,
// partitions keep changing or being displaced, and the broker responds at once.
func (w *world) timeToFetch(t *testing.T, p Partition) time.Duration {
	w.partitions = append(w.partitions, p)
	began, changing := w.Now, w.rarely()
	for range 30 {
		d := w.step()
		if slices.Contains(d.selected, len(w.partitions)-1) {
			return w.Now.Sub(began)
		}
		for _, i := range d.selected {
			w.partitions[i].Probe = false
		}
		if d.sent {
			w.finish(d, 0, Result{Progressed: true, Displaced: true, Buffered: true})
		}
		if changing {
			w.interrupt(1)
		}
		w.pass(d.wait.For)
	}
	require.FailNow(t, "the partition starves")
	return 0
}

func TestBacklogIsFetchedSoonAfterTheBufferHasRoom(t *testing.T) {
	eachHistory(t, func(w *world) {
		w.Buffer = Buffer{LiveBytes: w.Buffer.LiveBytes}
		require.Less(t, w.timeToFetch(t, backlog), 520*ms, "the longest backoff or throttle")
	})
}

func TestLookAheadIsSentSoonAfterTheBufferHasRoom(t *testing.T) {
	eachHistory(t, func(w *world) {
		if !w.transactions {
			return
		}
		w.Buffer = Buffer{LiveBytes: w.Buffer.LiveBytes}
		p := Partition{LookAhead: true, Live: w.rarely(), Buffered: w.rarely()}
		require.Less(t, w.timeToFetch(t, p), 520*ms, "the longest backoff or throttle")
	})
}

func TestLivePartitionIsFetchedWhileTheBufferIsFull(t *testing.T) {
	eachHistory(t, func(w *world) {
		w.Buffer.LiveBytes = 0
		require.Less(t, w.timeToFetch(t, live), 2020*ms, "four of the longest round trips")
	})
}

func TestNoScheduleSpins(t *testing.T) {
	eachHistory(t, func(w *world) {
		result := Result{Outcome: oneOf(w, Handled, Handled, Rejected, Failed, TimedOut), Displaced: w.rarely()}
		began := w.Now
		for range 100 {
			d := w.step()
			if d.sent {
				w.finish(d, 0, result)
			}
			if d.lookAhead && (result.Outcome == Handled || result.Outcome == Rejected) { // its partitions pace themselves
				for _, i := range d.selected {
					w.partitions[i].BackoffUntil = w.Now.Add(500 * ms)
				}
			}
			w.pass(d.wait.For)
		}
		require.Greater(t, w.Now.Sub(began), 900*ms)
	})
}

func TestLiveStreamCausesFewRequestsWithoutAPoll(t *testing.T) {
	eachHistory(t, func(w *world) {
		w.partitions = []Partition{live}
		w.Buffer.LiveBytes = 0
		began, pace := w.Now, minIdlePace
		if w.ReadsPositions {
			pace = briefDelay
		}
		w.stream(20)
		require.GreaterOrEqual(t, w.Now.Sub(began), 10*pace)
	})
}

func TestBusyHandlerDelaysNoRequestDuringAPoll(t *testing.T) {
	eachHistory(t, func(w *world) {
		w.Busy = false
		require.NotEqual(t, HandlerBusy, w.step().wait.Why)
	})
}

func TestDecisionsAreValidAndHaveReasons(t *testing.T) {
	coverage := testseed.NewCoverage(t, map[string]int{"a valid request": 5, "a look-ahead": 1})
	eachHistory(t, func(w *world) {
		d := w.step()
		c := coverage.NewCase()
		if !c.Applies("a valid request", d.sent) {
			require.True(t, d.wait == Wait{} || (d.wait.For > 0 && d.wait.Why != ""), d.wait)
			return
		}
		for _, i := range d.selected {
			require.Equal(t, w.partitions[i].LookAhead, d.lookAhead, "the isolation level of partition %d", i)
		}
		if c.Applies("a look-ahead", d.lookAhead) {
			require.NotEmpty(t, d.selected)
			require.Zero(t, d.MaxWait.Value)
		}
		require.Equal(t, d.Request, w.schedule.Shape(d.Reserved), "a query changes nothing")
		require.NotContains(t, []Reason{d.MaxWait.Why, d.MaxBytes.Why, d.PartitionBytes.Why}, Reason(""))
		require.IsNonDecreasing(t, []int64{1, d.MaxBytes.Value, d.Reserved, min(w.MaxBytes, w.BufferBytes)})
		require.IsNonDecreasing(t, []int64{1, d.PartitionBytes.Value, min(d.Reserved, w.PartitionBytes)})
		require.IsNonDecreasing(t, []int64{1, d.MinBytes, w.MinBytes})
		require.IsNonDecreasing(t, []time.Duration{0, d.MaxWait.Value, min(w.MaxWait, MaxLongPoll), 15 * time.Second, d.Timeout})
	})
}
