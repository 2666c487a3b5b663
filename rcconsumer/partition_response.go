package rcconsumer

import (
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/rcconsumer/internal/cursor"
	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/readahead"
)

// minFetchVersion is the first Fetch version that supports isolation levels.
const minFetchVersion = 4

// maxVersionWithoutIDs is the last Fetch version that names topics.
const maxVersionWithoutIDs = 12

// responseInfo describes a whole Fetch response.
type responseInfo struct {
	Version    int16
	fetcher    partitionFetcher // nil for a range of read-ahead
	broker     int32            // the broker that sent it
	lease      *fetchbuf.Lease
	received   time.Time
	totalBytes int // record bytes

	// Of the request:
	maxBytes int64
	probe    bool

	// Of the consumer:
	othersTurns  time.Duration // for how long requests to other brokers keep this one from the next
	aheadLimits  readahead.Limits
	knownBrokers map[int32]bool // in the latest metadata
	scanner      *pass.Scanner
}

// byName reports whether the request identified topics by name.
func (r *responseInfo) byName() bool { return r.Version <= maxVersionWithoutIDs }

// partitionResponse is one partition of a Fetch response.
type partitionResponse struct {
	*responseInfo
	target  *fetchTarget
	part    *kmsg.FetchResponseTopicPartition
	omitted bool // the part repeats the offsets in an earlier response of the session
	first   bool // the broker has served no other partition before it
}

// fetchResult is the effect of a partition response on its fetcher.
type fetchResult struct {
	progressed bool // the fetch offset advanced, or the leader named a read replica
	served     bool // the partition moves to the end of the fetch order
	buffered   bool // the response has records for polls
	live       bool // the partition is live after the response
	displaced  bool // the partition is live, and other partitions kept its records out of the response
	// sample is empty unless the response has many records, and the broker has more.
	sample readahead.Extent
}

// ApplyFetch applies a Fetch response. Like the Java client, it first drops a stale response, then
// handles the error code, and then scans the batches.
func (p *partition) ApplyFetch(pr *partitionResponse) fetchResult {
	p.lock()
	defer p.unlock()
	result := p.handleResponseLocked(pr)
	if result.served && pr.target.fromFollower {
		p.readReplica.Served()
	}
	result.live = p.liveLocked()
	p.events.decode = p.nextToDecodeLocked() != nil
	p.parkIfIdleLocked(pr)
	return result
}

// MissFetch records that a response says nothing about the partition, as a throttled one may.
func (p *partition) MissFetch(target *fetchTarget, r *responseInfo, throttled bool) {
	p.lock()
	defer p.unlock()
	if r.probe {
		p.cursor.CancelProbe() // repeated probes would starve the other partitions
	}
	if !throttled && p.cursor.Gen() == target.gen {
		p.failures.fetch.Fail(errPartitionOmitted, r.received)
	}
}

func (p *partition) handleResponseLocked(pr *partitionResponse) fetchResult {
	p.keepOutdatedLocked() // unless the end offsets are applied below
	if p.cursor.Gen() != pr.target.gen {
		return fetchResult{}
	}
	if pr.Version < minFetchVersion {
		p.failLocked(p.env.Errors.FetchVersion(pr.Version, minFetchVersion))
		return fetchResult{}
	}
	if err := kerr.ErrorForCode(pr.part.ErrorCode); err != nil {
		return p.handleErrorLocked(pr, err)
	}
	if p.handleDivergingEpochLocked(pr) {
		return fetchResult{served: true}
	}
	wasCaughtUp := p.positionLocked().CaughtUp()
	p.events.firstFetch = p.env.InGroup && !p.topicID.Fetched()
	p.topicID.FetchSucceeded(pr.byName(), pr.received)
	p.retry.unknownTopicIDs = 0
	p.applyEndOffsetsLocked(pr, wasCaughtUp)
	redirected := p.adoptPreferredReplicaLocked(pr)
	p.recordEndsLocked(pr)
	if len(pr.part.RecordBatches) > 0 {
		few := len(pr.part.RecordBatches) <= fetchsched.FewBytes || pr.end(p.env.ReadUncommitted)-pr.target.offset <= fetchsched.FewOffsets
		p.events.live = pr.target.live && few && !p.queue.Deliverable()
		result := p.scanLocked(pr)
		if result.progressed {
			result.sample = p.measureLocked(pr)
		}
		return result
	}
	p.retry.attempts = 0
	p.failures.fetch.Reset()
	if redirected {
		return fetchResult{progressed: true, served: true}
	}
	served := p.handleEmptyLocked(pr)
	displaced := pr.totalBytes > 0 && p.cursor.ExpectsData(p.pos.end()) && p.liveLocked()
	return fetchResult{served: served, displaced: displaced}
}

// handleEmptyLocked handles a partition response with no records and no error. It
// returns false if other partitions may have filled the response.
func (p *partition) handleEmptyLocked(pr *partitionResponse) (served bool) {
	e := cursor.Empty{
		End: pr.end(p.env.ReadUncommitted), Redirected: pr.part.PreferredReadReplica >= 0, Probe: pr.probe,
		Displaced: !pr.first && pr.totalBytes > 0, Full: int64(pr.totalBytes) >= pr.maxBytes/2,
	}
	effect := p.cursor.OnEmpty(e, pr.received)
	p.events.wakeResetter = p.events.wakeResetter || effect == cursor.CheckTail
	p.events.moved = p.events.moved || effect == cursor.Compacted
	if pr.target.fromFollower {
		p.compareFollowerLocked(e.End, pr.received)
	}
	return effect != cursor.Unserved
}

// end returns the end offset for the isolation level.
func (pr *partitionResponse) end(readUncommitted bool) int64 {
	if readUncommitted {
		return pr.part.HighWatermark
	}
	return pr.part.LastStableOffset
}

// scanLocked filters the batches of a response and buffers the visible ones.
func (p *partition) scanLocked(pr *partitionResponse) fetchResult {
	res := pr.scanner.Scan(p.passOptionsLocked(), pr.part.RecordBatches, pr.part.AbortedTransactions)
	p.stats.addScan(res.Counts, len(pr.part.RecordBatches))
	if len(res.Aborted)+len(res.Anomalies) > 0 {
		p.events.scan = &scanReport{anomalies: p.anomaliesOf(res.Anomalies), aborted: batchInfos(res.Aborted)}
	}
	p.stats.Anomalies += int64(len(res.Anomalies))
	p.env.Totals.addScan(p.topic, &res)
	if res.Err == nil && res.Next == p.cursor.Offset() && pr.target.fromFollower {
		p.fallBackToLeaderLocked(p.noProgressError(len(pr.part.RecordBatches)))
		return fetchResult{served: true}
	}
	if res.Err == nil && res.Next == p.cursor.Offset() {
		p.handleNoProgressLocked(len(pr.part.RecordBatches))
		return fetchResult{served: true}
	}
	cf := &fetchbuf.CompletedFetch{
		Batches: res.Kept, End: res.Next, EndEpoch: res.NextEpoch, Lease: pr.lease, Bytes: len(pr.part.RecordBatches),
		Broker: pr.broker, DecodeAhead: p.env.mayDecodeAhead(&res),
		HighWatermark: pr.part.HighWatermark, LastStableOffset: pr.part.LastStableOffset, LogStartOffset: pr.part.LogStartOffset,
	}
	buffered := cf.HasRecords()
	pr.lease.Retain()
	pr.lease.ChargeIndex(pr.part.RecordBatches, res.Kept)
	progressed := res.Next > p.cursor.Offset()
	if i := firstHarmful(res.Anomalies, pr.scanner); i >= 0 && p.env.FailOnAnomaly {
		p.stopAtAnomalyLocked(pr.scanner.OffsetOf(res.Anomalies[i]), p.events.scan.anomalies[i])
	}
	p.cursor.Advance(res.Next, res.NextEpoch)
	p.readReplica.Current(pr.received)
	switch {
	case p.cursor.State() == cursor.Stopped:
		limit, _ := p.cursor.Limit()
		cf.FailAt(limit, p.failures.stopped.Load().Err)
	case res.Err != nil && pr.fetcher == nil: // after read-ahead, the fetcher finds the batch again
	case res.Err != nil && pr.target.fromFollower:
		p.fallBackToLeaderLocked(p.batchError(res.Err)) // the leader may have an intact copy
	case res.Err != nil:
		cf.Err = p.batchError(res.Err)
		p.failures.fetch.Fail(cf.Err, time.Now())
		p.backOffAtOffsetLocked()
	default:
		p.retry.attempts = 0
		p.failures.fetch.Reset()
	}
	p.appendLocked(cf)
	return fetchResult{progressed: progressed, served: true, buffered: buffered}
}

// passOptionsLocked returns the options for scanning the next response.
func (p *partition) passOptionsLocked() pass.Options {
	return pass.Options{
		Offset:          p.cursor.Offset(),
		ReadUncommitted: p.env.ReadUncommitted,
		KeepControl:     p.env.KeepControl,
		SkipCRC:         p.env.SkipCRC,
		Audit:           p.cursor.Audit(),
		Aborted:         p.env.ReportAborted,
	}
}

// firstHarmful returns the index of the anomaly with the lowest offset, or -1.
// It ignores duplicates, which are harmless.
func firstHarmful(anomalies []pass.Anomaly, s *pass.Scanner) int {
	first := -1
	for i, a := range anomalies {
		if !pass.IsHarmless(a) && (first < 0 || s.OffsetOf(a) < s.OffsetOf(anomalies[first])) {
			first = i
		}
	}
	return first
}

// stopAtAnomalyLocked makes the partition stop before an anomaly, unless it is to stop
// sooner.
func (p *partition) stopAtAnomalyLocked(at int64, an partitionAnomaly) {
	if limit, limited := p.cursor.Limit(); !limited || at < limit {
		p.cursor.StopAt(max(at, p.cursor.Offset()))
		p.failures.stopped.Fail(p.env.Errors.Anomaly(an), time.Now())
	}
}

func (p *partition) anomaliesOf(found []pass.Anomaly) []partitionAnomaly {
	if len(found) == 0 {
		return nil
	}
	out := make([]partitionAnomaly, 0, len(found))
	for _, a := range found {
		detail := "transaction not listed"
		if a.FirstOffset >= 0 {
			detail = fmt.Sprintf("transaction listed with first offset %d", a.FirstOffset)
		}
		out = append(out, partitionAnomaly{
			Kind: a.Kind.String(), Topic: p.topic, Partition: p.id, Offset: a.Offset, ProducerID: a.ProducerID, Detail: detail,
		})
	}
	return out
}

func batchInfos(batches []pass.Batch) []abortedBatch {
	if len(batches) == 0 {
		return nil
	}
	infos := make([]abortedBatch, 0, len(batches))
	for _, b := range batches {
		infos = append(infos, abortedBatch{
			BaseOffset: b.BaseOffset(), LastOffset: b.LastOffset(), Records: int(b.RecordCount()), Bytes: len(b.Bytes()),
			ProducerID: b.ProducerID(), ProducerEpoch: b.ProducerEpoch(),
		})
	}
	return infos
}
