package failover

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// longestTimeout is the timeout of transactions that stay open during broker
// restarts. It is below the default transaction.max.timeout.ms of 15 minutes.
const longestTimeout = 14 * time.Minute

// Parameters of R-03.
const (
	movedEnds   = 10 // transactions ended during one coordinator failover
	movedTries  = 60 // transactional IDs tried to find enough with one coordinator
	movedWithin = 1500 * time.Millisecond
)

// coordinatorMoves runs R-03. It ends transactions while their coordinator is
// being stopped, then repeats with a coordinator that is killed.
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
	t.Notef("%d of %d EndTxn requests were acknowledged", acked, len(all))
}

// endsDuringMove ends several transactions while the hook applies action to
// their shared coordinator.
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
		commit, late := i%3 > 0, time.Duration(0) // half start with the hook, half after a random delay
		if i%2 > 0 {
			late = time.Duration(t.Rand.Int64N(int64(movedWithin)))
		}
		steps = append(steps, func() {
			t.Sleep(late, "a random point in the failover")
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
	t.Precondition(during > 0, "no EndTxn request was in flight while broker %d went down", victim)
	t.Notef("%d EndTxn requests were in flight during the coordinator %s", during, action)
	now := crew[0].Coordinator()
	t.Precondition(now != victim, "broker %d is still the coordinator for %s", now, crew[0].TransactionalID)
	t.RestoreBroker(victim)
	for _, d := range deeds {
		for _, p := range d.order {
			t.WaitMarker(p, d.gen.ID, 1)
		}
	}
	return deeds
}

// coordinated returns a broker and n producers that have it as their transaction
// coordinator.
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

// killRounds is the number of times R-05 kills a leader.
const killRounds = 10

// killAfterAck runs R-05. It kills a leader as soon as a commit is acknowledged.
func killAfterAck(t *harness.T) {
	t.TolerateBrokerFaults()
	ps, name := t.NewPartitions(3), t.NewTransactionalID()
	for _, p := range ps {
		if n := len(holders(t, p)); n < 3 {
			t.Notef("%s has %d replicas", p, n)
			t.Skip(harness.ReasonFewBrokers, fmt.Sprintf("%s has %d replicas; the scenario needs 3", p, n))
		}
	}
	t.WaitClusterHealthy()
	var all []*deed
	for n := range killRounds {
		w := t.NewProducerWithID(name, longestTimeout) // the new epoch fences delayed requests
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
		// If the killed broker is the coordinator and its state is not replicated,
		// the markers are written only after it restarts.
		early := t.WaitUntil(t.Scale(harness.SettleTimeout), "the commit markers", func() bool {
			return !slices.ContainsFunc(ps, func(p model.Partition) bool { return t.CountMarkers(p, d.gen.ID) <= before[p] })
		})
		if early {
			wantDone(t, d)
		} else {
			t.Notef("round %d: the markers were not written while broker %d was down", n, victim)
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

// Parameters of R-07: how long the leader is paused, and how long producers and
// consumers may take to recover.
const (
	standStill = 20 * time.Second
	goesOn     = time.Minute
)

// pausedLeader runs R-07. It pauses a leader while producers and consumers are
// running.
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
		t.Sleep(time.Second, "producers and consumers to start")
		t.DisableBroker(harness.ActionPause, victim)
		t.Sleep(standStill, "the end of the leader pause")
		t.Precondition(t.Ping(victim) != nil, "broker %d responded while it was paused", victim)
		t.Notef("%d transactions ended before broker %d was resumed", load.ended(), victim)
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

// restartWhileOpen runs R-04. It restarts every broker while two transactions
// are open.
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

// wantStillOpen asserts that the open transactions still hold back the LSO of
// their partitions. It does nothing if available is false, which means that no
// broker can take over from the stopped one.
func wantStillOpen(t *harness.T, deeds []*deed, first map[model.Partition]int64, answered bool) {
	if !answered {
		return
	}
	for p, at := range first {
		t.WantEventualLSO(p, at)
		a := t.FetchCommitted(p, 0)
		t.WantOpenTxnsHidden(a)
		t.ExpectAs(harness.Must, a.End() <= at, p, at, fmt.Sprintf("%s: no batches at or after offset %d, where an open transaction starts", a.DescribeRequest(), at),
			fmt.Sprintf("batches up to %d", a.End()))
	}
	for _, d := range deeds {
		age := time.Since(d.TxnStart)
		t.Precondition(age < d.TxnTimeout, "a transaction was open for %v, exceeding its timeout of %v", age.Round(time.Second), d.TxnTimeout)
	}
}

// restartEmptyOpen runs R-08. It restarts the partition leader and the
// coordinators of two open transactions that have no records.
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
	t.Expect(t.TryWaitStable(p), p, -1, "LSO equal to the high watermark when no transaction is open", fmt.Sprintf("LSO %d, HW %d", t.LSO(p), t.HighWatermark(p)))
	t.WantDelivered(p, 0, at)
	last := t.NewProducer()
	end := last.Write(p, 1)
	last.Commit()
	t.WantLSOAtHighWatermark(p)
	t.WantDelivered(p, 0, at, end)
}
