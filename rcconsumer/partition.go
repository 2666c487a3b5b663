package rcconsumer

import (
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/pass"
)

// phase is what a partition is doing.
type phase uint8

const (
	assigned phase = iota // by a group, whose committed offset is not known yet
	awaiting              // the offset to fetch from is not known yet
	fetching              // fetchOffset is valid
	resting               // an error was handed out that only SetOffsets ends
)

// noLeader is the leader of a partition whose leader is not known.
const noLeader = -1

// partitionDeps is the state that all partitions of a consumer share. A partition
// may use it with its own lock held, but must not call hooks through report then.
type partitionDeps struct {
	cfg     *config
	limits  *limits
	budget  *budget
	pauses  *pauses
	origins *origins
	report  *reporter
}

// partition is the state of one partition being read.
type partition struct {
	topic string
	id    int32
	partitionDeps

	ready bool // listed in handOut.ready; guarded by handOut.mu

	mu sync.Mutex
	// The rest is guarded by mu.

	// gen changes with everything that makes an answer on its way worthless:
	// a seek, a reset, another broker to ask, an eviction, an end of the assignment.
	gen uint64

	gone bool // no longer read; nothing changes any more

	phase phase
	start offsetSpec // the start offset, or the target of the latest seek
	want  want       // how to find the fetch offset, while awaiting

	leader        int32 // noLeader if unknown
	leaderEpoch   int32
	follow        following
	rewinds       int // Metadata answers in a row that named an older epoch
	topicID       [16]byte
	idMismatches  int   // Metadata responses in a row with another topic ID
	idRejected    bool  // the latest Fetch response rejected topicID
	fetchedByName bool  // the latest successful Fetch carried no topic ID
	everFetched   bool  // a Fetch has succeeded
	listing       int32 // leader with a ListOffsets request in flight, or noLeader
	asked         int32 // leader that is being asked where fetchEpoch ends, noLeader if none is

	fetchOffset int64  // end of the last scanned batch
	fetchEpoch  int32  // leader epoch of that batch, or of what lies in front of a start; -1 unknown
	doubted     bool   // the leader may not have what lies in front of fetchOffset
	planned     bool   // part of its fetcher's latest request,
	plannedGen  uint64 // at this generation
	parked      time.Time
	trouble     trouble // errors of this partition in a row
	ails        ails    // what Health tells of it
	quiet       int     // answers in a row without bytes that did not wait
	probe       probing // is anything left below the last stable offset?

	queue   []*piece
	queued  int       // record bytes in queue
	waits   time.Time // since when something is in queue
	polling bool      // a poll is taking from queue

	pos       Position
	heldSince time.Time // since when an open transaction has held back this last stable offset
	endsEpoch int32     // leader epoch of the ends in pos
	lineage   uint64    // changes when what a leader said before says nothing of the ends any more
	began     time.Time // when the consumer learnt of the partition, or its group said where to begin
	stats     PartitionStats
	audit     pass.Audit
	lastTime  time.Time // timestamp of the last record handed out since the last seek

	// Of a group's partition:
	progress       progress
	commitMetadata string           // of the group's commit, as last fetched or committed
	recordTopic    string           // cached result of origins.topicName
	sought         *kgo.EpochOffset // where SetOffsets moved it while assigned
	leaving        bool             // nothing more is handed out
	lost           bool             // nothing more is committed
}

func newPartition(deps partitionDeps, topic string, id int32, start offsetSpec) *partition {
	p := &partition{
		topic: topic, id: id, partitionDeps: deps, leader: noLeader, leaderEpoch: -1, endsEpoch: -1,
		follow: following{replica: noLeader}, listing: noLeader, asked: noLeader, fetchEpoch: -1, began: time.Now(),
	}
	p.pos = Position{
		Next: -1, NextEpoch: -1, LogStartOffset: -1, LastStableOffset: -1, HighWatermark: -1, Committed: -1,
		readUncommitted: deps.cfg.readUncommitted,
	}
	p.progress = newProgress(noOffset)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.beginLocked(start)
	return p
}

// beginLocked starts to read at the place spec names.
func (p *partition) beginLocked(spec offsetSpec) {
	p.start = spec
	if spec.at == atAssigned {
		p.phase = assigned
		return
	}
	if at, ok := spec.exact(); ok {
		p.seekLocked(at, spec.epoch)
		p.progress.begin(p.positionOffsetLocked())
		p.doubtLocked() // the log may have been truncated since the epoch was stored
		return
	}
	p.awaitLocked(want{spec: spec})
}

// seekLocked makes at the next offset to fetch and to hand out.
func (p *partition) seekLocked(at int64, epoch int32) {
	if p.gone {
		return
	}
	p.dropLocked()
	p.phase = fetching
	p.fetchFromLocked(at, epoch)
	p.doubted = false
	p.pos.Next, p.pos.NextEpoch = at, p.fetchEpoch
	p.pos.readTo = 0
	p.lastTime = time.Time{}
	p.trouble, p.probe, p.quiet = trouble{}, probing{}, 0
	p.ails.list.ended()
	p.ails.decode.ended()
	p.ails.stopped.ended()
	p.parked = time.Time{}
	if p.leaving {
		p.restLocked()
	}
}

// fetchFromLocked makes at the next offset to fetch. A doubt stays, if there is
// an epoch to ask about.
func (p *partition) fetchFromLocked(at int64, epoch int32) {
	p.fetchOffset, p.fetchEpoch = at, max(epoch, -1)
	p.doubted = p.doubted && p.fetchEpoch >= 0
}

// awaitLocked stops fetching until the offset has been found.
func (p *partition) awaitLocked(w want) {
	if p.gone {
		return
	}
	p.dropLocked()
	p.phase = awaiting
	p.ails.stopped.ended()
	p.want = w
	p.parked = time.Time{}
}

// restLocked waits for SetOffsets.
func (p *partition) restLocked() { p.phase = resting }

// parkLocked leaves the partition out of requests for a while.
func (p *partition) parkLocked(d time.Duration) { p.parked = time.Now().Add(d) }

func (p *partition) position() Position {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.positionLocked()
}

// positionLocked returns the position as the application sees it.
func (p *partition) positionLocked() Position {
	pos := p.pos
	if p.deliverableLocked() {
		pos.readTo = 0 // the compacted tail follows the buffered records
	}
	pos.resetPending = p.phase == awaiting || p.lastJump() >= 0 || p.idRejected ||
		pos.HighWatermark >= 0 && pos.Next > pos.HighWatermark
	return pos
}

func (p *partition) positionOffsetLocked() kgo.EpochOffset {
	return kgo.EpochOffset{Epoch: p.pos.NextEpoch, Offset: p.pos.Next}
}

func (p *partition) statistics() PartitionStats {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stats
}

// endsLocked notes what a broker said about the ends of the log. The last
// stable offset and the high watermark go back only with a newer leader epoch:
// an end that was reported once does not un-happen (KIP-207). It reports whether
// the last stable offset changed.
func (p *partition) endsLocked(epoch int32, logStart, lso, hw int64) (stable bool) {
	now := time.Now()
	p.pos.UpdatedAt = now
	newer := epoch > p.endsEpoch
	if logStart >= 0 && (newer || logStart > p.pos.LogStartOffset) {
		p.pos.LogStartOffset = logStart
	}
	if hw >= 0 && (newer || hw > p.pos.HighWatermark) {
		p.pos.HighWatermark = hw
	}
	if lso >= 0 && (newer || lso > p.pos.LastStableOffset) {
		if lso != p.pos.LastStableOffset {
			p.pos.StableSince = now
			stable = true
		}
		p.pos.LastStableOffset = lso
	}
	p.heldLocked(stable, now)
	p.endsEpoch = max(epoch, p.endsEpoch)
	return stable
}

// forgetEndsLocked gives up what is known of the ends of a log that is not what
// it was, save what its bounds were said to be.
func (p *partition) forgetEndsLocked(start, hw int64) {
	p.lineage++
	p.pos.LogStartOffset, p.pos.LastStableOffset, p.pos.HighWatermark = start, -1, hw
	p.pos.StableSince, p.heldSince = time.Time{}, time.Time{}
}

// passOptionsLocked is how the next answer is scanned.
func (p *partition) passOptionsLocked() pass.Options {
	return pass.Options{
		Offset:          p.fetchOffset,
		ReadUncommitted: p.cfg.readUncommitted,
		KeepControl:     p.cfg.keepControl,
		SkipCRC:         p.cfg.skipCRC,
		Audit:           &p.audit,
		Aborted:         p.report.wantsAborted,
	}
}

// ails is what keeps a partition from being read, as far as it is not told by its
// phase. A success of the same kind ends each of them.
type ails struct {
	fetch, list streak
	// decode: the batch at decodeAt was fetched whole and cannot be decoded.
	decode   streak
	decodeAt int64
	// stopped is why the partition rests.
	stopped streak
}

// stopLocked rests until SetOffsets because of an error.
func (p *partition) stopLocked(err error) {
	p.restLocked()
	p.ails.stopped.failed(err, time.Now())
}

// undecodableLocked notes that the batch at an offset cannot be decoded: it is
// fetched again and again, and that this works does not help.
func (p *partition) undecodableLocked(at int64, err error) {
	if p.ails.decodeAt != at {
		p.ails.decode.ended()
	}
	p.ails.decodeAt = at
	p.ails.decode.failed(err, time.Now())
}

// heldLocked notes since when an open transaction has held back the same offset:
// an idle partition's last stable offset may be older than the transaction.
func (p *partition) heldLocked(moved bool, now time.Time) {
	switch {
	case p.pos.HeldBack() == 0:
		p.heldSince = time.Time{}
	case moved || p.heldSince.IsZero():
		p.heldSince = now
	}
}

// key finds a partition of the plan in an answer: by topic ID from version 13
// on, by name before.
type key struct {
	topic     string
	topicID   [16]byte
	partition int32
}

func (p *partition) key() key { return key{topic: p.topic, partition: p.id} }

// notices are what hooks, log and pollers must hear of. They are collected
// under the partition's lock and told without it.
type notices struct {
	anomalies []Anomaly
	aborted   []BatchInfo
	err       error // retried
	ready     bool  // something to hand out
	moved     bool  // Next moved
	stable    bool  // the last stable offset changed
	newLeader bool  // another broker is to be asked
	awaits    bool  // the fetch offset must be found anew
	refresh   bool  // metadata may be out of date
	reset     *reset
}

// reset is a move to an offset that nobody asked for.
type reset struct{ from, to int64 }

func (c *Consumer) tell(p *partition, n *notices) {
	if n.refresh {
		c.meta.refresh()
	}
	for _, b := range n.aborted {
		each(c.cfg.hooks, func(h HookAbortedBatch) { h.OnAbortedBatch(p.topic, p.id, b) })
	}
	for _, a := range n.anomalies {
		c.report.anomaly(a)
	}
	if n.reset != nil {
		c.report.offsetReset(p.topic, p.id, n.reset.from, n.reset.to)
	}
	if n.err != nil {
		c.report.fetchError(p.topic, p.id, n.err)
	}
	if n.stable {
		c.stable.ring()
	}
	if n.newLeader {
		c.place(p)
	}
	if n.awaits {
		c.resets.poke()
	}
	c.offer(p, n.ready, n.moved)
}
