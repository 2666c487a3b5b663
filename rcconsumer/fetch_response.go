package rcconsumer

import (
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/pass"
)

// minFetchVersion is the first Fetch version that knows isolation levels.
const minFetchVersion = 4

// answer is what a broker sent for one partition, with what was asked.
type answer struct {
	wanted  *wanted
	part    *kmsg.FetchResponseTopicPartition
	broker  int32 // that sent it
	version int16
	lease   *lease
	scanner *pass.Scanner
	alone   bool // the request was for this partition alone, and did not wait
	first   bool // the partition had the first turn
	total   int  // record bytes of the whole answer
}

// outcome is what an answer means to the broker's loop.
type outcome struct {
	got     bool // bytes that took the partition further
	served  bool // the partition had its turn
	refresh bool // metadata may be out of date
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

// accept takes a partition's part of an answer: in the order of the checks of
// the Java client, a stale one is dropped, an error handled, and bytes scanned.
func (c *Consumer) accept(a *answer) outcome {
	p := a.wanted.p
	var n notices
	p.mu.Lock()
	o := p.acceptLocked(a, c.knows, &n)
	n.ready = p.deliverableLocked()
	p.mu.Unlock()
	c.tell(p, &n)
	return o
}

func (p *partition) acceptLocked(a *answer, isKnownBroker func(int32) bool, n *notices) outcome {
	if p.gen != a.wanted.gen {
		return outcome{}
	}
	if a.version < minFetchVersion {
		err := &VersionError{Request: "Fetch", Got: a.version, Need: minFetchVersion}
		p.failLocked(err, n)
		return outcome{}
	}
	if err := kerr.ErrorForCode(a.part.ErrorCode); err != nil {
		return p.errorLocked(a, err, n)
	}
	if p.divergingLocked(a, n) {
		return outcome{served: true}
	}
	before := p.positionLocked().CaughtUp()
	p.fetchSucceededLocked(a.version)
	seen := p.pos.UpdatedAt
	n.stable = p.endsLocked(a.wanted.epoch, a.part.LogStartOffset, a.part.LastStableOffset, a.part.HighWatermark)
	if a.wanted.followed {
		p.pos.UpdatedAt = seen // a follower may be cut off and behind; the sampler asks the leader
	}
	// Who reads up to an end must hear that it is reached already.
	n.moved = n.moved || !before && p.positionLocked().CaughtUp()
	follows := p.preferLocked(a, isKnownBroker, n)
	if len(a.part.RecordBatches) == 0 {
		p.trouble.streak = 0
		p.ails.fetch.ended()
		if follows {
			return outcome{got: true, served: true}
		}
		return outcome{served: p.emptyLocked(a, n)}
	}
	return p.scanLocked(a, n)
}

// scanLocked judges the bytes of an answer and queues what is kept.
func (p *partition) scanLocked(a *answer, n *notices) outcome {
	res := a.scanner.Scan(p.passOptionsLocked(), a.part.RecordBatches, a.part.AbortedTransactions)
	p.stats.addScan(res.Counts, len(a.part.RecordBatches))
	n.aborted = batchInfos(res.Aborted)
	n.anomalies = p.anomaliesOf(res.Anomalies)
	p.stats.Anomalies += int64(len(n.anomalies))
	if res.Err == nil && res.Next == p.fetchOffset && a.broker == p.follow.replica {
		p.leaveLocked(p.noProgress(len(a.part.RecordBatches)), n)
		return outcome{served: true}
	}
	if res.Err == nil && res.Next == p.fetchOffset {
		p.noProgressLocked(len(a.part.RecordBatches), n)
		return outcome{served: true}
	}
	q := &piece{
		kept: res.Kept, end: res.Next, endEpoch: res.NextEpoch, lease: a.lease, bytes: len(a.part.RecordBatches),
		broker:        a.broker,
		highWatermark: a.part.HighWatermark, lastStableOffset: a.part.LastStableOffset, logStartOffset: a.part.LogStartOffset,
	}
	a.lease.retain()
	progressed := res.Next > p.fetchOffset
	worst := firstHarmful(res.Anomalies, a.scanner)
	if progressed {
		p.fetchOffset, p.fetchEpoch = res.Next, res.NextEpoch
	}
	p.quiet, p.probe, p.pos.readTo = 0, probing{}, 0
	p.follow.fed = time.Now()
	switch {
	case p.cfg.anomalyPolicy == AnomalyFail && worst >= 0:
		p.failAtAnomalyLocked(q, a.scanner.OffsetOf(res.Anomalies[worst]), n.anomalies[worst])
	case res.Err != nil && a.broker == p.follow.replica:
		p.leaveLocked(p.batchError(res.Err), n) // the leader may have the batch whole
	case res.Err != nil:
		q.err = p.batchError(res.Err)
		p.ails.fetch.failed(q.err, time.Now())
		p.parkHereLocked()
	default:
		p.trouble.streak = 0
		p.ails.fetch.ended()
	}
	n.moved = p.appendLocked(q) || n.moved
	return outcome{got: progressed, served: true}
}

// firstHarmful returns the index of the anomaly that shows first in the log, -1
// if there is none. A duplicate entry harms nobody.
func firstHarmful(anomalies []pass.Anomaly, s *pass.Scanner) int {
	first := -1
	for i, a := range anomalies {
		if !pass.Harmless(a) && (first < 0 || s.OffsetOf(a) < s.OffsetOf(anomalies[first])) {
			first = i
		}
	}
	return first
}

// failAtAnomalyLocked keeps what lies in front of the anomaly and stops there.
func (p *partition) failAtAnomalyLocked(q *piece, at int64, an Anomaly) {
	for i, k := range q.kept {
		if k.Batch.BaseOffset() >= at {
			q.kept = q.kept[:i]
			break
		}
	}
	q.end = min(q.end, at)
	q.err = &AnomalyError{Anomaly: an}
	p.stopLocked(q.err)
}

func (p *partition) anomaliesOf(found []pass.Anomaly) []Anomaly {
	if len(found) == 0 {
		return nil
	}
	out := make([]Anomaly, 0, len(found))
	for _, a := range found {
		detail := "no entry"
		if a.FirstOffset >= 0 {
			detail = fmt.Sprintf("entry with first offset %d", a.FirstOffset)
		}
		out = append(out, Anomaly{
			Kind: a.Kind.String(), Topic: p.topic, Partition: p.id, Offset: a.Offset, ProducerID: a.ProducerID, Detail: detail,
		})
	}
	return out
}

func batchInfos(batches []pass.Batch) []BatchInfo {
	if len(batches) == 0 {
		return nil
	}
	infos := make([]BatchInfo, 0, len(batches))
	for _, b := range batches {
		infos = append(infos, BatchInfo{
			BaseOffset: b.BaseOffset(), LastOffset: b.LastOffset(), Records: int(b.RecordCount()), Bytes: len(b.Bytes()),
			ProducerID: b.ProducerID(), ProducerEpoch: b.ProducerEpoch(),
		})
	}
	return infos
}

// trouble paces a partition that fails.
type trouble struct {
	streak  int   // retried errors in a row
	unknown int   // UNKNOWN_TOPIC_ID in a row
	at      int64 // where reading does not go on, and
	repeats int   // how often it did not
	told    once  // what was logged
}

// parkHereLocked asks again at an offset where reading does not go on, ever more
// seldom: another replica or a repaired disk may have a damaged batch whole, and
// nobody may skip it.
func (p *partition) parkHereLocked() {
	if p.trouble.at != p.fetchOffset {
		p.trouble.at, p.trouble.repeats = p.fetchOffset, 0
	}
	p.trouble.repeats++
	p.parkLocked(backoff(p.trouble.repeats, 250*time.Millisecond, 5*time.Second))
}

// failLocked hands out an error that is not going to be retried in silence;
// the partition is asked for again all the same, ever more seldom.
func (p *partition) failLocked(err error, n *notices) {
	p.ails.fetch.failed(err, time.Now())
	p.parkHereLocked()
	p.handOutLocked(err, n)
}

// handOutLocked queues an error for the next poll.
func (p *partition) handOutLocked(err error, n *notices) {
	n.moved = p.appendLocked(&piece{
		end: -1, endEpoch: -1, err: err, // an error moves no position; where to start may not even be known
		highWatermark: p.pos.HighWatermark, lastStableOffset: p.pos.LastStableOffset, logStartOffset: p.pos.LogStartOffset,
	}) || n.moved
}

// noProgressPatience is how many answers in a row may bring nothing usable
// before a poll is told.
const noProgressPatience = 3

// noProgressLocked handles bytes without a complete batch at or above the
// fetch offset.
func (p *partition) noProgressLocked(size int, n *notices) {
	err := p.noProgress(size)
	p.ails.fetch.failed(err, time.Now())
	p.parkHereLocked()
	if p.trouble.repeats >= noProgressPatience {
		p.handOutLocked(err, n)
	} else if p.trouble.told.fresh(err, time.Now()) {
		n.err = err
	}
}

func (p *partition) noProgress(size int) *NoProgressError {
	return &NoProgressError{Topic: p.topic, Partition: p.id, Offset: p.fetchOffset, Bytes: size}
}

// unknownTopicPatience is how many UNKNOWN_TOPIC_ID in a row are retried before
// they are handed out: a new topic answers so for a moment, a deleted one for
// ever. kgo's number.
const unknownTopicPatience = 5

// errorLocked handles a partition's error code. None of them moves the position
// by itself.
func (p *partition) errorLocked(a *answer, err error, n *notices) outcome {
	if a.broker == p.follow.replica {
		return p.followerErrorLocked(a, err, n)
	}
	p.idRejected = is(err, kerr.UnknownTopicID, kerr.InconsistentTopicID, kerr.UnknownTopicOrPartition)
	o := outcome{served: true, refresh: true}
	switch {
	case errors.Is(err, kerr.OffsetOutOfRange):
		p.outOfRangeLocked()
		n.awaits = true
		return outcome{served: true}
	case p.followHintLocked(a):
		n.newLeader = true
		return outcome{served: true}
	case errors.Is(err, kerr.UnknownLeaderEpoch):
		o.refresh = false // the broker is behind, not we
	case errors.Is(err, kerr.UnknownTopicID):
		if p.trouble.unknown++; p.trouble.unknown > unknownTopicPatience {
			p.failLocked(p.wrap(err), n)
			return o
		}
	case !kerr.IsRetriable(err), errors.Is(err, kerr.CorruptMessage):
		// A broker that cannot read its own log says CORRUPT_MESSAGE. To
		// retry that in silence would be a stall without a reason.
		p.failLocked(p.wrap(err), n)
		return o
	}
	p.retryLocked(err, n)
	if p.cfg.keepRetryable && !errors.Is(err, kerr.FencedLeaderEpoch) {
		p.handOutLocked(err, n)
	}
	return o
}

// retryLocked asks again after a pause. The first pause is short: most often a
// leader has moved, and a new leader ends it anyway.
func (p *partition) retryLocked(err error, n *notices) {
	p.trouble.streak++
	p.ails.fetch.failed(err, time.Now())
	p.parkLocked(backoff(p.trouble.streak, 50*time.Millisecond, 2*time.Second))
	if p.trouble.told.fresh(err, time.Now()) {
		n.err = err
	}
}

// followHintLocked adopts the leader that the answer names (KIP-951), if it is
// newer than the one known.
func (p *partition) followHintLocked(a *answer) bool {
	hint := a.part.CurrentLeader
	if a.version < 12 || hint.LeaderID < 0 || hint.LeaderEpoch <= p.leaderEpoch || hint.LeaderID == p.leader {
		return false
	}
	return p.setLeaderLocked(hint.LeaderID, hint.LeaderEpoch)
}

func (p *partition) wrap(err error) error {
	return fmt.Errorf("topic %s partition %d: fetch at offset %d: %w", p.topic, p.id, p.fetchOffset, err)
}

func (p *partition) batchError(err error) error {
	return batchError(p.topic, p.id, p.leaderEpoch, err)
}
