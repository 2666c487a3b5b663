package rcconsumer

import (
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/rcconsumer/internal/committrack"
	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/monitor"
	"example.com/readcommitted/rcconsumer/internal/subscription"
)

// fetchState is what a partition is doing.
type fetchState uint8

const (
	stateInitializing fetchState = iota // by a group, whose committed offset is not known yet
	stateAwaitReset                     // the offset to fetch from is not known yet
	stateFetching                       // fetchOffset is valid
	stateStopped                        // an error was handed out that only SetOffsets ends
)

// noLeader is the leader of a partition whose leader is not known.
const noLeader = -1

// partitionDeps is the state that all partitions of a consumer share. A partition
// may use it with its own lock held, but must not call hooks through report then.
type partitionDeps struct {
	cfg     *config
	limits  *fetchLimits
	budget  *fetchbuf.Budget
	pauses  *subscription.Pauses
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

	closed bool // no longer read; nothing changes any more

	state fetchState
	start kgoopt.Offset // the start offset, or the target of the latest seek
	reset resetStrategy // how to find the fetch offset, while awaiting

	leader        int32 // noLeader if unknown
	leaderEpoch   int32
	readReplica   preferredReadReplica
	staleEpochs   int // Metadata answers in a row that named an older epoch
	topicID       [16]byte
	idMismatches  int   // Metadata responses in a row with another topic ID
	idRejected    bool  // the latest Fetch response rejected topicID
	fetchedByName bool  // the latest successful Fetch carried no topic ID
	everFetched   bool  // a Fetch has succeeded
	listingAt     int32 // leader with a ListOffsets request in flight, or noLeader
	validatingAt  int32 // leader that is being asked where fetchEpoch ends, noLeader if none is

	fetchOffset        int64  // end of the last scanned batch
	fetchEpoch         int32  // leader epoch of that batch, or of what lies in front of a start; -1 unknown
	awaitingValidation bool   // the leader may not have what lies in front of fetchOffset
	planned            bool   // part of its fetcher's latest request,
	plannedGen         uint64 // at this generation
	backoffUntil       time.Time
	retry              retryState        // errors of this partition in a row
	failures           partitionFailures // what Health tells of it
	emptyResponses     int               // answers in a row without bytes that did not wait
	probe              tailProbe         // is anything left below the last stable offset?

	queue       []*fetchbuf.CompletedFetch
	queuedBytes int       // record bytes in queue
	queuedSince time.Time // since when something is in queue
	polling     bool      // a poll is taking from queue

	pos             Position
	heldSince       time.Time // since when an open transaction has held back this last stable offset
	endOffsetsEpoch int32     // leader epoch of the ends in pos
	logVersion      uint64    // changes when what a leader said before says nothing of the ends any more
	startedAt       time.Time // when the consumer learnt of the partition, or its group said where to begin
	stats           PartitionStats
	audit           pass.Audit
	lastTimestamp   time.Time // timestamp of the last record handed out since the last seek

	// Of a group's partition:
	tracker        committrack.Tracker
	commitMetadata string           // of the group's commit, as last fetched or committed
	recordTopic    string           // cached result of origins.topicName
	pendingSeek    *kgo.EpochOffset // where SetOffsets moved it while assigned
	revoked        bool             // nothing more is handed out
	lost           bool             // nothing more is committed
}

func newPartition(deps partitionDeps, topic string, id int32, start kgoopt.Offset) *partition {
	p := &partition{
		topic: topic, id: id, partitionDeps: deps, leader: noLeader, leaderEpoch: -1, endOffsetsEpoch: -1,
		readReplica: preferredReadReplica{id: noLeader}, listingAt: noLeader, validatingAt: noLeader, fetchEpoch: -1, startedAt: time.Now(),
	}
	p.pos = Position{
		Next: -1, NextEpoch: -1, LogStartOffset: -1, LastStableOffset: -1, HighWatermark: -1, Committed: -1,
		readUncommitted: deps.cfg.readUncommitted,
	}
	p.tracker = committrack.New(committrack.NoOffset)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.startAtLocked(start)
	return p
}

// startAtLocked starts to read at the place spec names.
func (p *partition) startAtLocked(spec kgoopt.Offset) {
	p.start = spec
	if spec.At == kgoopt.AwaitGroup {
		p.state = stateInitializing
		return
	}
	if at, ok := spec.Exact(); ok {
		p.seekLocked(at, spec.Epoch)
		p.tracker.Start(p.positionOffsetLocked())
		p.requireValidationLocked() // the log may have been truncated since the epoch was stored
		return
	}
	p.awaitResetLocked(resetStrategy{spec: spec})
}

// seekLocked makes at the next offset to fetch and to hand out.
func (p *partition) seekLocked(at int64, epoch int32) {
	if p.closed {
		return
	}
	p.clearBufferLocked()
	p.state = stateFetching
	p.fetchFromLocked(at, epoch)
	p.awaitingValidation = false
	p.pos.Next, p.pos.NextEpoch = at, p.fetchEpoch
	p.pos.readTo = 0
	p.lastTimestamp = time.Time{}
	p.retry, p.probe, p.emptyResponses = retryState{}, tailProbe{}, 0
	p.failures.list.Reset()
	p.failures.decode.Reset()
	p.failures.stopped.Reset()
	p.backoffUntil = time.Time{}
	if p.revoked {
		p.stopLocked()
	}
}

// fetchFromLocked makes at the next offset to fetch. A doubt stays, if there is
// an epoch to ask about.
func (p *partition) fetchFromLocked(at int64, epoch int32) {
	p.fetchOffset, p.fetchEpoch = at, max(epoch, -1)
	p.awaitingValidation = p.awaitingValidation && p.fetchEpoch >= 0
}

// awaitResetLocked stops fetching until the offset has been found.
func (p *partition) awaitResetLocked(w resetStrategy) {
	if p.closed {
		return
	}
	p.clearBufferLocked()
	p.state = stateAwaitReset
	p.failures.stopped.Reset()
	p.reset = w
	p.backoffUntil = time.Time{}
}

// stopLocked waits for SetOffsets.
func (p *partition) stopLocked() { p.state = stateStopped }

// backOffLocked leaves the partition out of requests for a while.
func (p *partition) backOffLocked(d time.Duration) { p.backoffUntil = time.Now().Add(d) }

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
	pos.resetPending = p.state == stateAwaitReset || p.lastResetIndexLocked() >= 0 || p.idRejected ||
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

// updateEndOffsetsLocked notes what a broker said about the ends of the log. The last
// stable offset and the high watermark go back only with a newer leader epoch:
// an end that was reported once does not un-happen (KIP-207). It reports whether
// the last stable offset changed.
func (p *partition) updateEndOffsetsLocked(epoch int32, logStart, lso, hw int64) (lsoChanged bool) {
	now := time.Now()
	p.pos.UpdatedAt = now
	newer := epoch > p.endOffsetsEpoch
	if logStart >= 0 && (newer || logStart > p.pos.LogStartOffset) {
		p.pos.LogStartOffset = logStart
	}
	if hw >= 0 && (newer || hw > p.pos.HighWatermark) {
		p.pos.HighWatermark = hw
	}
	if lso >= 0 && (newer || lso > p.pos.LastStableOffset) {
		if lso != p.pos.LastStableOffset {
			p.pos.StableSince = now
			lsoChanged = true
		}
		p.pos.LastStableOffset = lso
	}
	p.updateHeldSinceLocked(lsoChanged, now)
	p.endOffsetsEpoch = max(epoch, p.endOffsetsEpoch)
	return lsoChanged
}

// resetEndOffsetsLocked gives up what is known of the ends of a log that is not what
// it was, save what its bounds were said to be.
func (p *partition) resetEndOffsetsLocked(start, hw int64) {
	p.logVersion++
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

// partitionFailures is what keeps a partition from being read, as far as it is not told by its
// phase. A success of the same kind ends each of them.
type partitionFailures struct {
	fetch, list monitor.Streak
	// decode: the batch at decodeAt was fetched whole and cannot be decoded.
	decode   monitor.Streak
	decodeAt int64
	// stopped is why the partition rests.
	stopped monitor.Streak
}

// stopWithErrorLocked rests until SetOffsets because of an error.
func (p *partition) stopWithErrorLocked(err error) {
	p.stopLocked()
	p.failures.stopped.Fail(err, time.Now())
}

// recordDecodeFailureLocked notes that the batch at an offset cannot be decoded: it is
// fetched again and again, and that this works does not help.
func (p *partition) recordDecodeFailureLocked(at int64, err error) {
	if p.failures.decodeAt != at {
		p.failures.decode.Reset()
	}
	p.failures.decodeAt = at
	p.failures.decode.Fail(err, time.Now())
}

// updateHeldSinceLocked notes since when an open transaction has held back the same offset:
// an idle partition's last stable offset may be older than the transaction.
func (p *partition) updateHeldSinceLocked(moved bool, now time.Time) {
	switch {
	case p.pos.HeldBack() == 0:
		p.heldSince = time.Time{}
	case moved || p.heldSince.IsZero():
		p.heldSince = now
	}
}

// partitionKey finds a partition of the plan in an answer: by topic ID from version 13
// on, by name before.
type partitionKey struct {
	topic     string
	topicID   [16]byte
	partition int32
}

func (p *partition) key() partitionKey { return partitionKey{topic: p.topic, partition: p.id} }

// pendingEvents are what hooks, log and pollers must hear of. They are collected
// under the partition's lock and told without it.
type pendingEvents struct {
	anomalies       []Anomaly
	aborted         []BatchInfo
	err             error // retried
	ready           bool  // something to hand out
	moved           bool  // Next moved
	lsoChanged      bool  // the last stable offset changed
	reroute         bool  // another broker is to be asked
	wakeResetter    bool  // the fetch offset must be found anew
	refreshMetadata bool  // metadata may be out of date
	reset           *resetEvent
}

// resetEvent is a move to an offset that nobody asked for.
type resetEvent struct{ from, to int64 }

func (c *Consumer) dispatch(p *partition, ev *pendingEvents) {
	if ev.refreshMetadata {
		c.meta.refresh()
	}
	for _, b := range ev.aborted {
		eachHook(c.cfg.hooks, func(h HookAbortedBatch) { h.OnAbortedBatch(p.topic, p.id, b) })
	}
	for _, a := range ev.anomalies {
		c.report.anomaly(a)
	}
	if ev.reset != nil {
		c.report.offsetReset(p.topic, p.id, ev.reset.from, ev.reset.to)
	}
	if ev.err != nil {
		c.report.fetchError(p.topic, p.id, ev.err)
	}
	if ev.lsoChanged {
		c.lsoChanged.Broadcast()
	}
	if ev.reroute {
		c.route(p)
	}
	if ev.wakeResetter {
		c.resetter.wakeup()
	}
	c.notifyPolls(p, ev.ready, ev.moved)
}
