package rcconsumer

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/pass"
)

// fetch sends one request for at most maxBytes and handles its response.
func (b *broker) fetch(ctx context.Context, pl *plan, l *lease, maxBytes int64) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	pl.preferLag(b.c.cfg.preferLag)
	wait := pl.longPoll(b.c.cfg.maxWait)
	if !pl.expectsData && b.expected > 0 {
		wait = 0 // a long poll would keep the large reservation from other brokers
	}
	if !pl.expectsData || b.c.cfg.minBytes > 1 {
		wait = b.longPolls.begin(wait, cancel)
	}
	req := pl.request(&b.c.cfg, int32(maxBytes), b.c.limits.partition.Load(), wait)
	within := b.prepare(pl, req)
	sent := time.Now()
	resp, release, err := b.roundTrip(ctx, req, wait)
	reconnecting := b.interrupted // kgo may still have been closing the connection
	b.interrupted = ctx.Err() != nil
	if err != nil {
		l.cancel()
		b.session.broken(err)
		if !reconnecting {
			b.failed(ctx, err)
		}
		return
	}
	b.failures = 0
	defer b.throttled(time.Now(), time.Duration(resp.ThrottleMillis)*time.Millisecond)
	if !b.buffer(resp, l, maxBytes, release) {
		b.session.discard(resp)
		return
	}
	defer l.drop()
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		if !b.session.broken(err) {
			b.failed(ctx, err)
		}
		return
	}
	b.ails.ended()
	got := b.deliver(pl, resp, l)
	if resp.ThrottleMillis == 0 && (!within || b.session.IsFull()) {
		pl.noteOmitted()
	}
	if within {
		b.remember(pl, resp)
	}
	b.pace(got, pl.leftOut, wait, time.Since(sent))
}

func (b *broker) roundTrip(ctx context.Context, req kmsg.Request, wait time.Duration) (*kmsg.FetchResponse, func(), error) {
	defer b.longPolls.end()
	b.sends(wait + lateAnswer)
	defer b.answered()
	defer b.c.meta.watch(wait + lateFetch)() // the leader may have moved or died
	return b.c.fetch(ctx, b.id, req)
}

// buffer counts a response against the budget. It reports false if the response
// does not fit; the next request then reserves enough for it.
func (b *broker) buffer(resp *kmsg.FetchResponse, l *lease, requested int64, release func()) bool {
	if release == nil {
		release = func() {}
	}
	size := retainedSize(resp)
	b.expected = 0
	if oversized(size, requested) {
		b.expected = size
	}
	if b.discarded = !l.fill(size, b.discarded); b.discarded {
		release()
		return false
	}
	b.responses.Add(1)
	b.responseBytes.Add(size)
	l.release = func() {
		release()
		b.responses.Add(-1)
		b.responseBytes.Add(-size)
		b.poke()
	}
	return true
}

// noteOmitted records, for Health, the partitions that a full response lacks.
func (pl *plan) noteOmitted() {
	for _, w := range pl.wanted {
		if w.settled {
			continue
		}
		w.p.mu.Lock()
		if w.p.gen == w.gen {
			w.p.ails.fetch.failed(errLeftOut, time.Now())
		}
		w.p.mu.Unlock()
	}
}

const (
	// lateFetch is how long after its wait a Fetch may be unanswered before
	// metadata is asked whether the broker is still there.
	lateFetch = time.Second
	// lateAnswer is how long after its wait Health calls it late: a large answer
	// takes a while over a slow link.
	lateAnswer = 5 * time.Second
)

// prepare makes the request part of the broker's fetch session, if it is to be.
func (b *broker) prepare(pl *plan, req kmsg.Request) (within bool) {
	full, withIDs := req.(*kmsg.FetchRequest)
	if !withIDs || pl.alone || b.c.cfg.noSessions || !b.session.wants(len(pl.wanted), time.Now()) {
		return false // without a session, which leaves the one there is as it is
	}
	b.session.prepare(full)
	return true
}

// remember goes on with the session, and looks at what the answer left out.
func (b *broker) remember(pl *plan, resp *kmsg.FetchResponse) {
	full := b.session.IsFull()
	b.session.answered(resp, time.Now())
	if !full {
		b.unchanged(pl, resp)
		return
	}
	for i := range pl.wanted {
		if !pl.wanted[i].settled { // the first answer has everything, or is none
			b.session.broken(nil)
			return
		}
	}
}

// failed backs off after a request that got no usable answer.
func (b *broker) failed(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	b.failures++
	now := time.Now()
	b.ails.failed(err, now)
	if isTransport(err) {
		b.c.watch.failed(err)
	}
	b.notBefore = later(b.notBefore, now.Add(max(minBackoff, b.c.cfg.backoff(b.failures))))
	b.desert(err)
	b.c.meta.refresh()
	err = fmt.Errorf("fetch from broker %d: %w", b.id, err)
	if b.told.fresh(err, now) {
		b.c.report.fetchError("", -1, err)
	}
	b.c.requestFailed(err)
	if isTooLarge(err) {
		b.c.inject("", -1, err) // would fail again in the same way, for ever
	}
}

func bytesIn(resp *kmsg.FetchResponse) int {
	n := 0
	for i := range resp.Topics {
		for j := range resp.Topics[i].Partitions {
			n += len(resp.Topics[i].Partitions[j].RecordBatches)
		}
	}
	return n
}

// deliver gives every partition its part of the answer, and reports whether
// any got something.
func (b *broker) deliver(pl *plan, resp *kmsg.FetchResponse, l *lease) (got bool) {
	scanner, _ := scanners.Get().(*pass.Scanner)
	defer scanners.Put(scanner)
	index := pl.index(resp.Version)
	served := make(map[*partition]bool)
	total, refresh := bytesIn(resp), false
	for i := range resp.Topics {
		t := &resp.Topics[i]
		for j := range t.Partitions {
			k := key{partition: t.Partitions[j].Partition}
			if resp.Version >= 13 {
				k.topicID = t.TopicID
			} else {
				k.topic = t.Topic
			}
			w := index[k]
			if w == nil || w.settled {
				continue // not asked for, or answered twice: it changes nothing
			}
			w.settled = true
			a := answer{
				wanted: w, part: &t.Partitions[j], broker: b.id, version: resp.Version, lease: l, scanner: scanner,
				alone: pl.alone, first: w == &pl.wanted[0], total: total,
			}
			o := b.c.accept(&a)
			got = got || o.got
			refresh = refresh || o.refresh
			if o.served {
				served[w.p] = true
			}
		}
	}
	b.rotate(served)
	if pl.alone {
		pl.wanted[0].unprobed()
	}
	if refresh {
		b.c.meta.refresh()
	}
	return got
}
