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

// traffic is a workload of producers and consumers that runs during broker
// faults.
type traffic struct {
	t       *harness.T
	ps      []model.Partition
	writers []*trafficWriter
	readers []*trafficReader
}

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

// trafficWriter runs consecutive transactions that each write to two partitions.
type trafficWriter struct {
	traffic *traffic
	name    string
	first   int

	mu         sync.Mutex
	txns       []*trackedTxn
	startTimes []time.Time // start time of each transaction
}

// work runs transactions until stop is set. Each transaction uses a new producer
// epoch, which fences delayed requests from earlier transactions.
func (w *trafficWriter) work(stop *atomic.Bool) {
	n := 0
	w.traffic.repeatUntil(stop, func() { w.transact(n); n++ })
}

// transact runs the producer's nth transaction.
func (w *trafficWriter) transact(n int) {
	t := w.traffic.t
	started := time.Now()
	p := t.NewProducerWithID(w.name, longTxnTimeout)
	txn := newTrackedTxn(p)
	defer func() { // record the transaction even if it stops partway
		w.mu.Lock()
		defer w.mu.Unlock()
		w.txns = append(w.txns, txn)
		w.startTimes = append(w.startTimes, started)
	}()
	for k := range 2 {
		to := w.traffic.ps[(w.first+n+k)%len(w.traffic.ps)]
		if r := txn.tryAddAndWrite(to); !r.OK() {
			txn.abandon("Produce to "+to.String(), r)
			break
		}
	}
	if len(txn.partitions) == 2 {
		txn.end(n%3 > 0)
	}
}

// repeatUntil repeats step until stop is set. It continues after an inconclusive
// step, such as a timeout, because awaitProgress checks liveness separately.
func (l *traffic) repeatUntil(stop *atomic.Bool, step func()) {
	t := l.t
	for !stop.Load() {
		end := t.Try(step)
		if end == nil {
			continue
		}
		if end.Outcome != harness.Inconclusive || end.Cause == harness.CauseChecker || t.Context().Err() != nil {
			end.Propagate()
		}
		t.NoteOnce("a producer or consumer retried after a failed request")
		t.Sleep(wire.RetryBackoff, "another attempt")
	}
}

// tryAddAndWrite is like tryWrite but first sends AddPartitionsToTxn if the
// transaction version requires it.
func (txn *trackedTxn) tryAddAndWrite(p model.Partition) harness.Response {
	if txn.TxnVersion < harness.TV2 {
		if r := txn.TryAddPartitions(p); !r.OK() {
			return r
		}
	}
	return txn.tryWrite(p)
}

// ended returns the number of transaction attempts that have finished.
func (l *traffic) ended() (n int) {
	for _, w := range l.writers {
		w.mu.Lock()
		n += len(w.txns)
		w.mu.Unlock()
	}
	return n
}

// committedSince returns a transaction that started after the given time and
// whose commit was acknowledged.
func (w *trafficWriter) committedSince(at time.Time) (txn *trackedTxn, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i := range w.txns {
		if w.startTimes[i].After(at) && w.txns[i].outcome == model.Committed {
			return w.txns[i], true
		}
	}
	return nil, false
}

// awaitProgress asserts that, within the timeout, every producer commits a new
// transaction and the consumers read past it.
func (l *traffic) awaitProgress(since time.Time, within time.Duration) {
	t := l.t
	why := ""
	progressed := t.WaitUntil(within-time.Since(since), "producers and consumers to make progress", func() bool {
		why = l.describeStall(since)
		return why == ""
	})
	t.ExpectAs(harness.Live, progressed, l.ps[0], -1, fmt.Sprintf("every producer commits a transaction and the consumers receive it within %v", within), why)
	t.Notef("waited %v for producers and consumers to recover after the leader resumed", time.Since(since).Round(100*time.Millisecond))
}

// describeStall describes the first producer or consumer that has made no progress since
// the given time. It returns "" if there is none.
func (l *traffic) describeStall(since time.Time) string {
	for _, w := range l.writers {
		txn, ok := w.committedSince(since)
		if !ok {
			return "no new commit by " + w.name
		}
		for _, r := range l.readers {
			for _, base := range txn.bases[r.p] {
				if at := r.position.Load(); at <= base {
					return fmt.Sprintf("the consumer of %s is at offset %d and has not read the committed record at offset %d", r.p, at, base)
				}
			}
		}
	}
	return ""
}

// trafficReader tails a partition like a read_committed consumer.
type trafficReader struct {
	traffic  *traffic
	p        model.Partition
	position atomic.Int64
	seen     []harness.FetchSample
}

func (r *trafficReader) follow(stop *atomic.Bool) {
	t := r.traffic.t
	spec := harness.FetchSpec{Isolation: model.ReadCommitted, Lane: "follower " + r.p.String(), MaxWait: harness.LongMaxWait}
	r.traffic.repeatUntil(stop, func() {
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

// wantSafe asserts that every transaction is atomic and that the consumers
// received exactly the committed records. Call it after the workload has stopped.
func (l *traffic) wantSafe() {
	t := l.t
	logs := map[model.Partition]*model.Log{}
	for _, w := range l.writers {
		t.NewUninitializedProducer(w.name, longTxnTimeout).Init() // aborts any open transaction
	}
	for _, p := range l.ps {
		t.WaitStable(p)
		logs[p] = t.ReadLog(p)
		end := harness.FetchSample{End: logs[p].End, Offsets: t.DeliveredOffsets(p, 0)}
		l.wantSeen(logs[p], end)
	}
	for _, w := range l.writers {
		for _, txn := range w.txns {
			wantAtomic(t, txn, logs)
		}
	}
	for _, r := range l.readers {
		for _, g := range r.seen {
			l.wantSeen(logs[r.p], g)
		}
	}
}

// wantSeen asserts that a fetch delivered exactly the visible offsets in its
// range.
func (l *traffic) wantSeen(log *model.Log, g harness.FetchSample) {
	want, err := log.VisibleOffsets(g.From, g.End)
	if err != nil {
		l.t.Inconclusivef("reading the log of %s: %v", log.Partition, err)
	}
	l.t.WantOffsetsAs(harness.Must, log.Partition, fmt.Sprintf("records delivered from offset %d up to %d", g.From, g.End), g.Offsets, want)
}
