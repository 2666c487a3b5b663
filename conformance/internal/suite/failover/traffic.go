package failover

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// traffic is producers and readers at work while brokers come and go.
type traffic struct {
	t       *harness.T
	ps      []model.Partition
	writers []*trafficWriter
	readers []*trafficReader
}

// trafficWriters is how many producers there are.
const trafficWriters = 3

func newTraffic(t *harness.T, ps []model.Partition) *traffic {
	l := &traffic{t: t, ps: ps}
	for i := range trafficWriters {
		l.writers = append(l.writers, &trafficWriter{traffic: l, name: t.NewTransactionalID(), first: i})
	}
	for _, p := range ps {
		l.readers = append(l.readers, &trafficReader{traffic: l, p: p})
	}
	return l
}

// trafficWriter writes transactions over two partitions, one after the other.
type trafficWriter struct {
	traffic *traffic
	name    string
	first   int

	mu    sync.Mutex
	deeds []*deed
	begun []time.Time // of each
}

// work writes until it is told to stop. Each transaction has an epoch of its
// own: what was sent for an older one and comes late is refused.
func (w *trafficWriter) work(stop *atomic.Bool) {
	n := 0
	w.traffic.keepOn(stop, func() { w.transact(n); n++ })
}

// transact is one transaction.
func (w *trafficWriter) transact(n int) {
	t, begun := w.traffic.t, time.Now()
	p := t.NewProducerWithID(w.name, longestTimeout)
	d := newDeed(t, p)
	defer func() { // what stops in between is known as far as it got
		w.mu.Lock()
		defer w.mu.Unlock()
		w.deeds, w.begun = append(w.deeds, d), append(w.begun, begun)
	}()
	for k := range 2 {
		to := w.traffic.ps[(w.first+n+k)%len(w.traffic.ps)]
		if r := d.tryJoinAndWrite(to); !r.OK() {
			d.cutShort("Produce to "+to.String(), r)
			break
		}
	}
	if len(d.order) == 2 {
		d.end(n%3 > 0)
	}
}

// keepOn does something again and again until it is told to stop. That a step
// gets no answer decides nothing: whether all goes on in time is asked in the
// end, see awaitProgress.
func (l *traffic) keepOn(stop *atomic.Bool, step func()) {
	t := l.t
	for !stop.Load() {
		end := t.Try(step)
		if end == nil {
			continue
		}
		if end.Outcome != harness.Inconclusive || end.Cause == harness.CauseChecker || t.Context().Err() != nil {
			end.Propagate()
		}
		t.NoteOnce("producers or readers went on after a step without an answer")
		t.Sleep(wire.RetryBackoff, "another attempt")
	}
}

// tryJoinAndWrite is write, for answers that a script wants to see.
func (d *deed) tryJoinAndWrite(p model.Partition) harness.Response {
	if d.TxnVersion < harness.TV2 {
		if r := d.TryAddPartitions(p); !r.OK() {
			return r
		}
	}
	return d.tryWrite(p)
}

// ended is how many transactions were over so far.
func (l *traffic) ended() (n int) {
	for _, w := range l.writers {
		w.mu.Lock()
		n += len(w.deeds)
		w.mu.Unlock()
	}
	return n
}

// committedSince is a batch of a transaction that a writer began after a moment
// and whose commit was acknowledged.
func (w *trafficWriter) committedSince(at time.Time) (d *deed, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i := range w.deeds {
		if w.begun[i].After(at) && w.deeds[i].fate == model.Committed {
			return w.deeds[i], true
		}
	}
	return nil, false
}

// awaitProgress asserts that every writer commits something new within a bound,
// and every reader gets past it.
func (l *traffic) awaitProgress(since time.Time, within time.Duration) {
	t := l.t
	why := ""
	went := t.WaitUntil(within-time.Since(since), "producers and readers that go on", func() bool {
		why = l.stuck(since)
		return why == ""
	})
	t.ExpectAs(harness.Live, went, l.ps[0], -1, fmt.Sprintf("every producer commits, and every reader gets it, within %v", within), why)
	t.Notef("everything went on %v after the leader did", time.Since(since).Round(100*time.Millisecond))
}

// stuck says who does not go on, "" for nobody.
func (l *traffic) stuck(since time.Time) string {
	for _, w := range l.writers {
		d, ok := w.committedSince(since)
		if !ok {
			return "no new commit of " + w.name
		}
		for _, r := range l.readers {
			for _, base := range d.bases[r.p] {
				if at := r.position.Load(); at <= base {
					return fmt.Sprintf("the reader of %s is at %d, below the record at %d that was committed", r.p, at, base)
				}
			}
		}
	}
	return ""
}

// trafficReader follows a partition as a client at read_committed does.
type trafficReader struct {
	traffic  *traffic
	p        model.Partition
	position atomic.Int64
	seen     []harness.FetchSample
}

func (r *trafficReader) follow(stop *atomic.Bool) {
	t := r.traffic.t
	spec := harness.FetchSpec{Isolation: model.ReadCommitted, Lane: "follower " + r.p.String(), MaxWait: harness.LongMaxWait}
	r.traffic.keepOn(stop, func() {
		from := r.position.Load()
		a := t.Fetch(r.p, from, spec)
		t.RequireReadable(a)
		got, err := model.DeliveredOffsets(a.AbortedTxns, a.Batches, from)
		if err != nil {
			t.Inconclusivef("reading %s at %d: %v", r.p, from, err)
		}
		if a.End() > from {
			r.seen = append(r.seen, harness.FetchSample{From: from, End: a.End(), Offsets: got, Received: a.Received})
			r.position.Store(a.End())
		}
	})
}

// wantSafe asserts, after everything, that each transaction is whole, and that
// readers got what is committed and nothing else.
func (l *traffic) wantSafe() {
	t := l.t
	logs := map[model.Partition]*model.Log{}
	for _, w := range l.writers {
		t.NewUninitializedProducer(w.name, longestTimeout).Init() // ends what is open
	}
	for _, p := range l.ps {
		t.WaitStable(p)
		logs[p] = t.ReadLog(p)
		end := harness.FetchSample{End: logs[p].End, Offsets: t.DeliveredOffsets(p, 0)}
		l.wantSeen(logs[p], end)
	}
	for _, w := range l.writers {
		for _, d := range w.deeds {
			wantWholeDeed(t, d, logs)
		}
	}
	for _, r := range l.readers {
		for _, g := range r.seen {
			l.wantSeen(logs[r.p], g)
		}
	}
}

// wantSeen asserts what a reader got.
func (l *traffic) wantSeen(log *model.Log, g harness.FetchSample) {
	want, err := log.VisibleOffsets(g.From, g.End)
	if err != nil {
		l.t.Inconclusivef("reading the log of %s: %v", log.Partition, err)
	}
	l.t.WantOffsetsAs(harness.Must, log.Partition, fmt.Sprintf("delivered from %d on up to %d, as the log says", g.From, g.End), g.Offsets, want)
}
