package clients

import (
	"fmt"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// seekLogLength is the minimum number of offsets in the log of C-03.
const seekLogLength = 300

// seekEverywhere runs C-03. It consumes a log starting from each of its offsets.
func seekEverywhere(t *harness.T) {
	p := t.NewPartition()
	randomLog(t, p, seekLogLength)
	w := t.ExpectedRecords(p, model.ReadCommitted)
	outcomes := map[model.TxnOutcome]bool{}
	for _, txn := range w.Log.Transactions {
		outcomes[txn.Outcome] = true
	}
	t.Precondition(outcomes[model.Committed] && outcomes[model.Aborted] && w.Log.End > seekLogLength, "the log of %s is %s", p, w.Log)
	order := t.Rand.Perm(int(w.End - w.Start))
	var functions []func()
	for _, c := range t.Options().Consumers {
		functions = append(functions, func() { seekWith(t, c, w, order) })
	}
	t.Concurrently(functions...)
}

const (
	// maxSeekFailures is the number of failed start offsets after which C-03 stops
	// testing a consumer.
	maxSeekFailures = 3
	// seekMaxWait is a short fetch.max.wait.ms. Some consumers apply a seek only after
	// the in-flight fetch completes.
	seekMaxWait = 20 * time.Millisecond
)

// seekWith consumes from every offset with c, reusing one session if it supports
// seeking. The order is random so that most seeks are long.
func seekWith(t *harness.T, c harness.Client, expected harness.ExpectedRecords, order []int) {
	var r *harness.Reader
	defer func() {
		if r != nil {
			r.Close()
		}
	}()
	wrong := 0
	for _, k := range order {
		w := expected.From(expected.Start + int64(k))
		r = seekOrReopen(t, r, c, w)
		if r == nil {
			return
		}
		r.ReadAll(w)
		if w.Diff(r.Records) == nil && r.Failure == "" && len(r.State.Anomalies) == 0 {
			continue
		}
		t.CheckReaders(w, harness.Readers{r})
		r.Close()
		r = nil
		wrong++
		if wrong == maxSeekFailures {
			return
		}
	}
}

// seekOrReopen returns a reader positioned at w.Start. It seeks r if possible and
// otherwise opens a new reader. It returns nil if the consumer cannot be opened.
func seekOrReopen(t *harness.T, r *harness.Reader, c harness.Client, w harness.ExpectedRecords) *harness.Reader {
	if r != nil {
		if s, ok := r.Session.(harness.Seeker); ok {
			r.Records = nil
			if err := harness.CallConsumer(func() error { s.SeekTo(w.Start); return nil }); err != nil {
				r.Failure = fmt.Sprintf("seek to %d: %v", w.Start, err)
			}
			return r
		}
		r.Close()
	}
	a := w.Assignment()
	a.MaxWait = seekMaxWait
	return t.OpenReader(c, a)
}

// randomLog writes at least n offsets of interleaved transactions and
// non-transactional records. It then ends all transactions and appends a
// non-transactional record.
func randomLog(t *harness.T, p model.Partition, n int) {
	writers := []*harness.Producer{t.NewProducer(), t.NewProducer(), t.NewProducer()}
	for written := 0; written < n; {
		w := writers[t.Rand.IntN(len(writers))]
		switch choice := t.Rand.IntN(10); {
		case choice == 0:
			t.WriteNonTransactional(p, 1+t.Rand.IntN(3))
		case choice < 4 && w.Written[p]:
			w.Finish(t.Rand.IntN(2) == 0)
		default:
			records := 1 + t.Rand.IntN(6)
			w.Write(p, records)
			written += records
		}
	}
	for i, w := range writers {
		if w.Written[p] {
			w.Finish(i%2 == 0)
		}
	}
	t.WriteNonTransactional(p, 1)
}

// startAtMarker runs C-05. It starts the consumers at each marker of a log,
// including a marker that is the last batch.
func startAtMarker(t *harness.T) {
	p := t.NewPartition()
	w1, w2 := t.NewProducer(), t.NewProducer()
	w1.Write(p, 1)
	w1.Commit()
	w2.Write(p, 1)
	w2.Abort()
	emptyFrom := t.HighWatermark(p)
	endEmptyTxn(t, p, false)
	emptyTo := t.WriteNonTransactional(p, 1)
	w1.Write(p, 1)
	w1.Commit()
	waitAtMarker(t, p)
	w := t.ExpectedRecords(p, model.ReadCommitted)
	kinds := map[model.Kind]bool{}
	for i := range w.Log.Batches {
		b := &w.Log.Batches[i]
		if b.Control() {
			kinds[b.Kind] = true
			t.CompareConsumersWith(w.From(b.Base))
		}
	}
	t.Precondition(kinds[model.CommitMarker] && kinds[model.AbortMarker], "the log of %s is %s", p, w.Log)
	if !w.Log.Serves(emptyFrom, emptyTo) {
		t.Notef("a transaction that wrote nothing to a partition leaves no marker there")
	}
}

// waitAtMarker starts the consumers at a marker at the end of the log, polls
// briefly, then writes a non-transactional record that they must return.
func waitAtMarker(t *harness.T, p model.Partition) {
	before := t.ExpectedRecords(p, model.ReadCommitted).From(t.HighWatermark(p) - 1)
	rs := t.OpenReaders(before.Assignment())
	defer rs.Close()
	rs.Each(t, (*harness.Reader).Linger)
	t.WriteNonTransactional(p, 1)
	w := t.ExpectedRecords(p, model.ReadCommitted).From(before.Start)
	rs.Each(t, func(r *harness.Reader) { r.ReadAll(w) })
	t.CheckReaders(w, rs)
}
