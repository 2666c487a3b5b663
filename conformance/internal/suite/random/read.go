package random

import (
	"math/rand/v2"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/history"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// Reader settings.
const (
	fetchReader         = "fetch" // name of the reader that filters raw Fetch responses
	historyWait         = 50 * time.Millisecond
	historyBytes        = 64 << 10
	maxRandomFetchBytes = 3000 // upper bound of the random PartitionMaxBytes
	pollTimeout         = 200 * time.Millisecond
)

// readerTasks returns tasks that read every partition at both isolation levels.
func (x *randomRun) readerTasks() (all []func()) {
	for i := range x.ps {
		random := rand.New(rand.NewPCG(x.t.Rand.Uint64(), uint64(i)))
		all = append(all, func() { x.readLog(i) }, func() { x.readCommitted(i, random) })
	}
	return all
}

// readLog reads a partition at read_uncommitted.
func (x *randomRun) readLog(i int) {
	p := x.ps[i]
	spec := harness.FetchSpec{Isolation: model.ReadUncommitted, Lane: laneOf("log", i), MaxWait: historyWait, PartitionMaxBytes: historyBytes}
	for next := int64(0); !x.reachedEnd(i, next); {
		a := x.fetch(p, next, spec)
		for k := range a.Batches {
			x.checkLogBatch(i, &a.Batches[k])
		}
		x.captureEvidence(i)
		next = a.End()
	}
	x.log.Finish(i, x.expected[i].Log.End)
}

func (x *randomRun) checkLogBatch(i int, b *model.Batch) {
	switch {
	case b.Kind == model.CommitMarker:
		x.log.ReadMarker(i, b.ProducerID, b.Base, history.Committed)
	case b.Kind == model.AbortMarker:
		x.log.ReadMarker(i, b.ProducerID, b.Base, history.Aborted)
	case b.Control():
	default:
		records, err := b.Records()
		if err != nil {
			x.t.Inconclusivef("reading the log of %s: batch at %d: %v", x.ps[i], b.Base, err)
		}
		all := make([]history.Record, len(records))
		for k, r := range records {
			all[k] = history.Record{Offset: r.Offset, Value: r.Value}
		}
		x.log.ReadLog(i, b.ProducerID, all)
	}
}

// reachedEnd reports whether next is at or past the final end offset of
// partition i.
func (x *randomRun) reachedEnd(i int, next int64) bool {
	return x.settled.Load() && next >= x.expected[i].Log.End
}

// fetch sends a Fetch and stops the scenario on an error code or a corrupt
// response.
func (x *randomRun) fetch(p model.Partition, offset int64, spec harness.FetchSpec) harness.FetchResult {
	a := x.t.Fetch(p, offset, spec)
	switch {
	case a.ErrorCode != 0:
		x.t.Inconclusivef("reading %s at %d: %s", p, offset, wire.ErrorName(a.ErrorCode))
	case a.ParseErr != nil:
		x.t.StopCorrupt(p, a)
	}
	return a
}

func laneOf(what string, i int) string { return what + " " + string(rune('a'+i)) }

// readCommitted reads a partition at read_committed with random fetch sizes and
// filters aborted transactions as the Java client does.
func (x *randomRun) readCommitted(i int, random *rand.Rand) {
	p := x.ps[i]
	spec := harness.FetchSpec{Isolation: model.ReadCommitted, Lane: laneOf("reader", i), MaxWait: historyWait}
	var bounds model.MonotonicityChecker
	deadline := time.Now()
	for next := int64(0); !x.reachedEnd(i, next); {
		spec.PartitionMaxBytes = 1 + random.Int32N(maxRandomFetchBytes)
		settled := x.settled.Load()
		a := x.fetch(p, next, spec)
		x.checkLSO(i, a, &bounds)
		x.checkRecords(i, a)
		x.captureEvidence(i)
		if a.End() > next || !settled {
			next = a.End()
			deadline = time.Now().Add(x.t.Scale(harness.LongStallTimeout))
		} else if a.Sent.After(deadline) {
			x.check.Report(history.Anomaly{
				Kind: history.Stuck, Reader: fetchReader, Partition: i, Offset: next,
				Expected: "records or markers, because no transaction is open", Observed: "none for " + harness.LongStallTimeout.String(),
			})
			return
		}
	}
	x.committedReader.Finish(i, x.expected[i].Log.End)
}

func (x *randomRun) checkRecords(i int, a harness.FetchResult) {
	records, err := harness.VisibleRecords(a.FetchObservation)
	if err != nil {
		x.t.Inconclusivef("reading %s at %d: %v", a.Partition, a.FetchOffset, err)
	}
	if len(records) > 0 && !x.settled.Load() {
		x.fetches.Add(1)
	}
	x.committedReader.Read(i, a.Received, historyRecords(records))
	x.committedReader.Advance(i, a.End())
}

// checkLSO checks a response's last stable offset against the previous response
// and against the transactions that were open throughout the fetch.
func (x *randomRun) checkLSO(i int, a harness.FetchResult, bounds *model.MonotonicityChecker) {
	violations, _ := bounds.Check(a.FetchObservation)
	violations = append(violations, model.CheckOpenTransactions(a.FetchObservation)...)
	for _, b := range violations {
		x.check.Report(history.Anomaly{
			Kind: history.InvalidLSO, Reader: fetchReader, Partition: i, Offset: b.Offset, Expected: b.Expected, Observed: b.Observed,
		})
	}
}

func historyRecords(records []harness.Delivered) []history.Record {
	out := make([]history.Record, len(records))
	for k, d := range records {
		out[k] = history.Record{Offset: d.Offset, Value: d.Value}
	}
	return out
}

// partitionConsumer is a consumer under test assigned to one partition.
type partitionConsumer struct {
	*harness.Reader
	x       *randomRun
	i       int
	seen    *history.Reader
	checked int // number of records passed to the checker
}

// openConsumers starts every consumer under test on every partition.
func (x *randomRun) openConsumers(consumers []harness.Client) {
	network := x.consumerNetwork()
	for _, c := range consumers {
		seen := x.check.NewReader(clientReader(c))
		for i, p := range x.ps {
			a := harness.Assignment{Topic: p.Topic, Partition: p.Index, Committed: true}
			if network != nil {
				a.Dial = network.Dial
			}
			if r := x.t.OpenReader(c, a); r != nil {
				x.consumers = append(x.consumers, &partitionConsumer{Reader: r, x: x, i: i, seen: seen})
			} else {
				seen.Close() // the scenario is inconclusive
			}
		}
	}
}

// clientPrefix prefixes the reader names of the consumers under test.
const clientPrefix = "client "

func clientReader(c harness.Client) string { return clientPrefix + c.Name() }

func (x *randomRun) consumerTasks() (all []func()) {
	for _, r := range x.consumers {
		all = append(all, r.consume)
	}
	return all
}

func (x *randomRun) closeConsumers() {
	for _, r := range x.consumers {
		r.Close()
	}
}

// consume polls until it has received the last expected record.
func (r *partitionConsumer) consume() {
	for !r.x.settled.Load() && r.Failure == "" {
		r.Poll(pollTimeout)
		r.checkNewRecords()
	}
	w := r.x.expected
	r.PollUntil(harness.LongStallTimeout, func() bool {
		r.checkNewRecords()
		return r.NextOffset() > w[r.i].LastOffset()
	})
	r.checkNewRecords()
	if r.Failure != "" {
		r.seen.Close()
		return
	}
	r.seen.Finish(r.i, w[r.i].Log.End)
}

// checkNewRecords passes the records returned since the last call to the checker.
func (r *partitionConsumer) checkNewRecords() {
	fresh := r.Records[r.checked:]
	r.checked = len(r.Records)
	r.seen.Read(r.i, time.Now(), historyRecords(fresh))
}
