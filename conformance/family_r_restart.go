package conformance

import (
	"fmt"
	"slices"
	"time"

	"example.com/readcommitted/conformance/internal/model"
)

// restartWhileOpen restarts every broker while two transactions are open.
func restartWhileOpen(t *T) {
	t.TolerateBrokerFaults()
	ps := t.NewPartitions(3)
	var deeds []*deed
	first := map[model.Partition]int64{}
	for _, p := range ps {
		t.WriteNonTransactional(p, 1)
	}
	for range 2 {
		d := t.deed(t.NewProducerWithID(t.NewTransactionalID(), longestTimeout))
		for _, p := range ps {
			at := d.write(p)
			if _, known := first[p]; !known {
				first[p] = at
			}
		}
		deeds = append(deeds, d)
	}
	for _, p := range ps {
		t.WriteNonTransactional(p, 1)
		t.WantEventualLSO(p, first[p])
	}
	t.WaitClusterHealthy()
	answered := len(t.Features().Brokers) > 2 && !slices.ContainsFunc(ps, func(p model.Partition) bool { return len(t.holders(p)) < 2 })
	for _, broker := range t.Features().Brokers {
		t.DisableBroker(ActionStop, broker)
		t.wantStillOpen(deeds, first, answered)
		t.RestoreBroker(broker)
		t.wantStillOpen(deeds, first, true)
	}
	for i, d := range deeds {
		d.write(ps[0])
		d.end(i == 0)
		for _, p := range ps {
			t.WaitMarker(p, d.gen.ID, 1)
		}
	}
	for _, p := range ps {
		t.WaitStable(p)
	}
	for _, d := range deeds {
		t.wantDone(d)
	}
}

// wantStillOpen asserts that transactions hold their partitions back. Where
// nobody else could take over from a broker that is gone, nobody is asked.
func (t *T) wantStillOpen(deeds []*deed, first map[model.Partition]int64, answered bool) {
	if !answered {
		return
	}
	for p, at := range first {
		t.WantEventualLSO(p, at)
		a := t.FetchCommitted(p, 0)
		t.WantOpenTxnsHidden(a)
		t.ExpectAs(Must, a.End() <= at, p, at, fmt.Sprintf("%s: nothing from %d on, where a transaction is open", a.DescribeRequest(), at),
			fmt.Sprintf("batches up to %d", a.End()))
	}
	for _, d := range deeds {
		age := time.Since(d.TxnStart)
		t.Precondition(age < d.TxnTimeout, "a transaction was %v old, at a timeout of %v", age.Round(time.Second), d.TxnTimeout)
	}
}

// restartEmptyOpen restarts brokers that know of transactions without a record.
func restartEmptyOpen(t *T) {
	t.TolerateBrokerFaults()
	p := t.NewPartition()
	used, unused := t.NewProducerWithID(t.NewTransactionalID(), longestTimeout), t.NewProducerWithID(t.NewTransactionalID(), longestTimeout)
	used.AddPartitions(p)
	unused.AddPartitions(p)
	t.WaitClusterHealthy()
	concerned := []int32{t.Leader(p), used.Coordinator(), unused.Coordinator()}
	slices.Sort(concerned)
	for _, broker := range slices.Compact(concerned) {
		t.DisableBroker(ActionStop, broker)
		t.RestoreBroker(broker)
	}
	at, id := used.Write(p, 1), used.ID
	used.EndTxn(true)
	t.WaitMarker(p, id, 1)
	unused.EndTxn(false)
	t.WaitMarker(p, unused.ID, 1)
	t.Expect(t.TryWaitStable(p), p, -1, "the last stable offset at the high watermark with nothing open", fmt.Sprintf("LSO %d, HW %d", t.LSO(p), t.HighWatermark(p)))
	t.WantDelivered(p, 0, at)
	last := t.NewProducer()
	end := last.Write(p, 1)
	last.Commit()
	t.WantLSOAtHighWatermark(p)
	t.WantDelivered(p, 0, at, end)
}
