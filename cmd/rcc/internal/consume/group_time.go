package consume

import (
	"cmp"
	"context"
	"io"
	"slices"

	"example.com/readcommitted/rcconsumer"
)

// advanceStarts moves each start by time that will be committed to its first record. The read itself would skip the
// earlier records too, but a run or member that resumed at the commit would print them.
//
// The search waits for no open transaction and no held partition. The start stays there, which is early and never late.
func (m *membership) advanceStarts(ctx context.Context, ranges []offsetRange) error {
	var searches []offsetRange
	for _, rng := range ranges {
		if end := rng.readableEnd(m.spec); rng.skipEnd > 0 && rng.from < end && m.needsStartCommit(rng) {
			// A range that starts and ends at the same time prints nothing, and finishes at the first record of that time.
			rng.until = end
			rng.untilMillis = rng.fromMillis
			rng.seeksUntil = true
			searches = append(searches, rng)
		}
	}
	if len(searches) == 0 {
		return nil
	}

	m.searching.Store(true)
	defer m.searching.Store(false)
	r, closeConsumer, err := m.newSearch(searches)
	if err != nil {
		return err
	}
	defer closeConsumer()
	err = r.run(ctx)
	if slices.ContainsFunc(r.partitions, func(p *partitionState) bool { return p.failed }) {
		err = r.failures.Err()
	}
	if err := cmp.Or(ctx.Err(), err); err != nil { // the member rejoins only if it sees the rebalance's cancellation
		return err
	}

	for i := range ranges {
		rng := &ranges[i]
		if p := r.byName[rng.topic][rng.partition]; p != nil {
			pos, _ := r.position(p)
			rng.from = max(rng.from, p.next(pos))
			if !p.seeksUntil || rng.from >= rng.skipEnd {
				rng.skipEnd = 0
			}
		}
	}
	return nil
}

// newSearch returns a reader with a consumer of its own, which decides transactions as the member's does.
func (m *membership) newSearch(ranges []offsetRange) (r *reader, closeConsumer func(), err error) {
	auth := &authWatcher{}
	m.verdicts.begin(ranges...)
	opts := append(m.app.ClientOptions("consume", m.seeds), rcconsumer.WithHooks(auth, &m.verdicts), m.app.ReportStatedOutcomes())
	consumer, err := rcconsumer.New(append(opts, readerOptions(m.spec, ranges, false)...)...)
	if err != nil {
		return nil, nil, err
	}
	r = newReader(consumer, ranges, nil, io.Discard, 0)
	r.uncommitted = m.spec.uncommitted
	r.auth = auth
	r.verdicts = &m.verdicts
	r.onWait = waitLogger(m.app)
	return r, consumer.Close, nil
}
