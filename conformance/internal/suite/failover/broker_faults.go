package failover

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// longestTimeout is for transactions that stay open while brokers restart. It
// is below the limit that brokers have by default, of 15 minutes.
const longestTimeout = 14 * time.Minute

// Sizes of R-03.
const (
	movedEnds   = 10 // transactions that end in one move
	movedTries  = 60 // IDs to try for as many that one broker coordinates
	movedWithin = 1500 * time.Millisecond
)

// coordinatorMoves ends transactions while their coordinator is stopped, and
// then while another one is killed.
func coordinatorMoves(t *harness.T) {
	t.TolerateBrokerFaults()
	ps := t.NewPartitions(3)
	t.WaitClusterHealthy()
	var all []*deed
	for _, action := range []string{harness.ActionStop, harness.ActionKill} {
		all = append(all, endsDuringMove(t, ps, action)...)
	}
	acked := 0
	logs := map[model.Partition]*model.Log{}
	for _, p := range ps {
		t.WaitStable(p)
		logs[p] = t.WantCommitted(p, 0)
	}
	for _, d := range all {
		if d.fate != model.Open {
			acked++
		}
		wantWholeDeed(t, d, logs)
	}
	t.Notef("%d of %d ends were acknowledged", acked, len(all))
}

// endsDuringMove has several transactions of one coordinator end while that is
// taken away.
func endsDuringMove(t *harness.T, ps []model.Partition, action string) []*deed {
	victim, crew := coordinated(t, movedEnds)
	deeds := make([]*deed, len(crew))
	for i, w := range crew {
		deeds[i] = newDeed(t, w)
		deeds[i].write(ps[i%3])
		deeds[i].write(ps[(i+1)%3])
	}
	var begun, over time.Time
	spans := make([]harness.Interval, len(deeds))
	steps := []func(){func() {
		begun = time.Now()
		t.DisableBroker(action, victim)
		over = time.Now()
	}}
	for i, d := range deeds {
		commit, late := i%3 > 0, time.Duration(0) // with the hook; others anywhere after it
		if i%2 > 0 {
			late = time.Duration(t.Rand.Int64N(int64(movedWithin)))
		}
		steps = append(steps, func() {
			t.Sleep(late, "a moment of the move")
			spans[i].Start = time.Now()
			d.end(commit)
			spans[i].End = time.Now()
		})
	}
	t.Concurrently(steps...)
	during := 0
	for _, s := range spans {
		if s.Start.Before(over) && s.End.After(begun) {
			during++
		}
	}
	t.Precondition(during > 0, "no end was on its way while broker %d went away", victim)
	t.Notef("%d ends were on their way while their coordinator went away by %s", during, action)
	now := crew[0].Coordinator()
	t.Precondition(now != victim, "broker %d still coordinates %s", now, crew[0].TransactionalID)
	t.RestoreBroker(victim)
	for _, d := range deeds {
		for _, p := range d.order {
			t.WaitMarker(p, d.gen.ID, 1)
		}
	}
	return deeds
}

// coordinated are n producers that one broker coordinates.
func coordinated(t *harness.T, n int) (broker int32, crew []*harness.Producer) {
	byBroker := map[int32][]string{}
	for range movedTries {
		name := t.NewTransactionalID()
		broker := t.NewUninitializedProducer(name, longestTimeout).Coordinator()
		if byBroker[broker] = append(byBroker[broker], name); len(byBroker[broker]) < n {
			continue
		}
		for _, name := range byBroker[broker] {
			crew = append(crew, t.NewProducerWithID(name, longestTimeout))
		}
		return broker, crew
	}
	t.Inconclusivef("no broker coordinates %d of %d new transactional IDs", n, movedTries)
	return -1, nil
}

// killRounds is how often R-05 kills a leader.
const killRounds = 10

// killAfterAck kills a leader as soon as a commit is acknowledged.
func killAfterAck(t *harness.T) {
	t.TolerateBrokerFaults()
	ps, name := t.NewPartitions(3), t.NewTransactionalID()
	for _, p := range ps {
		if n := len(holders(t, p)); n < 3 {
			t.Notef("%s has %d replicas", p, n)
			t.Skip(harness.ReasonFewBrokers, fmt.Sprintf("%s has %d replicas, it needs 3", p, n))
		}
	}
	t.WaitClusterHealthy()
	var all []*deed
	for n := range killRounds {
		w := t.NewProducerWithID(name, longestTimeout) // a new epoch: late copies of older requests are refused
		d := newDeed(t, w)
		for _, p := range ps {
			d.write(p)
		}
		victim := t.Leader(ps[n%len(ps)])
		before := map[model.Partition]int{}
		for _, p := range ps {
			before[p] = t.CountMarkers(p, d.gen.ID)
		}
		d.end(true)
		t.DisableBroker(harness.ActionKill, victim)
		if d.fate != model.Committed {
			t.Inconclusivef("the commit of round %d was not acknowledged", n)
		}
		// A coordinator without replicas writes its markers only when it is back.
		early := t.WaitUntil(t.Scale(harness.SettleTimeout), "the markers of a commit", func() bool {
			return !slices.ContainsFunc(ps, func(p model.Partition) bool { return t.CountMarkers(p, d.gen.ID) <= before[p] })
		})
		if early {
			wantDone(t, d)
		} else {
			t.Notef("round %d: the markers did not come while broker %d was away", n, victim)
		}
		t.RestoreBroker(victim)
		for _, p := range ps {
			t.WaitMarker(p, d.gen.ID, before[p]+1)
		}
		all = append(all, d)
	}
	for _, d := range all {
		wantDone(t, d)
	}
}

// Of R-07: how long a leader stands still, and how soon everything has to go on
// after that.
const (
	standStill = 20 * time.Second
	goesOn     = time.Minute
)

// pausedLeader has producers and readers at work while a leader stands still.
func pausedLeader(t *harness.T) {
	within := t.Scale(goesOn)
	t.TolerateBrokerFaults()
	ps := t.NewPartitions(3)
	t.WaitClusterHealthy()
	load := newTraffic(t, ps)
	var resumed time.Time
	var stop atomic.Bool
	steps := []func(){func() {
		defer stop.Store(true)
		victim := t.Leader(ps[0])
		t.Sleep(time.Second, "producers and readers at work")
		t.DisableBroker(harness.ActionPause, victim)
		t.Sleep(standStill, "a leader that stands still")
		t.Precondition(t.Ping(victim) != nil, "broker %d answered while it was paused", victim)
		t.Notef("%d transactions ended before and while broker %d stood still", load.ended(), victim)
		t.RunHook(harness.ActionResume, victim)
		resumed = time.Now()
		load.awaitProgress(resumed, within)
	}}
	for _, w := range load.writers {
		steps = append(steps, func() { w.work(&stop) })
	}
	for _, r := range load.readers {
		steps = append(steps, func() { r.follow(&stop) })
	}
	t.Concurrently(steps...)
	t.WaitClusterHealthy()
	load.wantSafe()
}

// restartWhileOpen restarts every broker while two transactions are open.
func restartWhileOpen(t *harness.T) {
	t.TolerateBrokerFaults()
	ps := t.NewPartitions(3)
	var deeds []*deed
	first := map[model.Partition]int64{}
	for _, p := range ps {
		t.WriteNonTransactional(p, 1)
	}
	for range 2 {
		d := newDeed(t, t.NewProducerWithID(t.NewTransactionalID(), longestTimeout))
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
	answered := len(t.Features().Brokers) > 2 && !slices.ContainsFunc(ps, func(p model.Partition) bool { return len(holders(t, p)) < 2 })
	for _, broker := range t.Features().Brokers {
		t.DisableBroker(harness.ActionStop, broker)
		wantStillOpen(t, deeds, first, answered)
		t.RestoreBroker(broker)
		wantStillOpen(t, deeds, first, true)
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
		wantDone(t, d)
	}
}

// wantStillOpen asserts that transactions hold their partitions back. Where
// nobody else could take over from a broker that is gone, nobody is asked.
func wantStillOpen(t *harness.T, deeds []*deed, first map[model.Partition]int64, answered bool) {
	if !answered {
		return
	}
	for p, at := range first {
		t.WantEventualLSO(p, at)
		a := t.FetchCommitted(p, 0)
		t.WantOpenTxnsHidden(a)
		t.ExpectAs(harness.Must, a.End() <= at, p, at, fmt.Sprintf("%s: nothing from %d on, where a transaction is open", a.DescribeRequest(), at),
			fmt.Sprintf("batches up to %d", a.End()))
	}
	for _, d := range deeds {
		age := time.Since(d.TxnStart)
		t.Precondition(age < d.TxnTimeout, "a transaction was %v old, at a timeout of %v", age.Round(time.Second), d.TxnTimeout)
	}
}

// restartEmptyOpen restarts brokers that know of transactions without a record.
func restartEmptyOpen(t *harness.T) {
	t.TolerateBrokerFaults()
	p := t.NewPartition()
	used, unused := t.NewProducerWithID(t.NewTransactionalID(), longestTimeout), t.NewProducerWithID(t.NewTransactionalID(), longestTimeout)
	used.AddPartitions(p)
	unused.AddPartitions(p)
	t.WaitClusterHealthy()
	concerned := []int32{t.Leader(p), used.Coordinator(), unused.Coordinator()}
	slices.Sort(concerned)
	for _, broker := range slices.Compact(concerned) {
		t.DisableBroker(harness.ActionStop, broker)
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
