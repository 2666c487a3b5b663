package conformance

import (
	"fmt"
	"slices"
	"time"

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
func coordinatorMoves(t *T) {
	t.TolerateBrokerFaults()
	ps := t.NewPartitions(3)
	t.WaitClusterHealthy()
	var all []*deed
	for _, action := range []string{ActionStop, ActionKill} {
		all = append(all, t.endsDuringMove(ps, action)...)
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
		t.wantWholeDeed(d, logs)
	}
	t.Notef("%d of %d ends were acknowledged", acked, len(all))
}

// endsDuringMove has several transactions of one coordinator end while that is
// taken away.
func (t *T) endsDuringMove(ps []model.Partition, action string) []*deed {
	victim, crew := t.coordinated(movedEnds)
	deeds := make([]*deed, len(crew))
	for i, w := range crew {
		deeds[i] = t.deed(w)
		deeds[i].write(ps[i%3])
		deeds[i].write(ps[(i+1)%3])
	}
	var begun, over time.Time
	spans := make([]Interval, len(deeds))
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
func (t *T) coordinated(n int) (broker int32, crew []*Producer) {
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
func killAfterAck(t *T) {
	t.TolerateBrokerFaults()
	ps, name := t.NewPartitions(3), t.NewTransactionalID()
	for _, p := range ps {
		if n := len(t.holders(p)); n < 3 {
			t.Notef("%s has %d replicas", p, n)
			t.Skip(ReasonFewBrokers, fmt.Sprintf("%s has %d replicas, it needs 3", p, n))
		}
	}
	t.WaitClusterHealthy()
	var all []*deed
	for n := range killRounds {
		w := t.NewProducerWithID(name, longestTimeout) // a new epoch: late copies of older requests are refused
		d := t.deed(w)
		for _, p := range ps {
			d.write(p)
		}
		victim := t.Leader(ps[n%len(ps)])
		before := map[model.Partition]int{}
		for _, p := range ps {
			before[p] = t.CountMarkers(p, d.gen.ID)
		}
		d.end(true)
		t.DisableBroker(ActionKill, victim)
		if d.fate != model.Committed {
			t.Inconclusivef("the commit of round %d was not acknowledged", n)
		}
		// A coordinator without replicas writes its markers only when it is back.
		early := t.WaitUntil(t.Scale(SettleTimeout), "the markers of a commit", func() bool {
			return !slices.ContainsFunc(ps, func(p model.Partition) bool { return t.CountMarkers(p, d.gen.ID) <= before[p] })
		})
		if early {
			t.wantDone(d)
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
		t.wantDone(d)
	}
}
