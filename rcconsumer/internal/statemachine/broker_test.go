package statemachine

import (
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// This file adds to kfake's Fetch what it lacks: preferred read replicas, a
// lagging follower, a compacted tail and corrupt data. These change which
// partitions an incremental response lists, so the link also keeps the fetch
// sessions, and sends kfake sessionless requests.

const (
	smPaddingTopic = "padding" // always empty; the link serves its fetches
	smNearBroker   = 1         // in the members' rack
)

// smReplica is how the brokers' copies of a partition differ from kfake's log.
type smReplica struct {
	start     int64
	compacted []smRange
	corrupt   []smRange   // batches
	follower  *smFollower // nil while the follower is in sync
	// listed holds the aborted transactions that a response has listed, up to their marker or that response's end.
	listed map[smRange]bool
}

// smRange is the offsets from first up to end, exclusive.
type smRange struct{ first, end int64 }

// smFollower is the end offsets at which a follower stopped replicating.
type smFollower struct{ lso, highWatermark int64 }

// skipCompacted returns the first offset at or after offset that compaction kept.
func (r *smReplica) skipCompacted(offset int64) int64 {
	for _, c := range r.compacted {
		if c.first <= offset && offset < c.end {
			return r.skipCompacted(c.end)
		}
	}
	return offset
}

// corruptAt returns the index of the corrupt batch with a base offset, or -1.
func (r *smReplica) corruptAt(base int64) int {
	return slices.IndexFunc(r.corrupt, func(batch smRange) bool { return batch.first == base })
}

// smFetchKey has the topic's name or its ID, depending on the Fetch version.
type smFetchKey struct {
	topic     string
	topicID   [16]byte
	partition int32
}

// smFetched is a partition of a fetch session or of a sessionless request.
type smFetched struct {
	key     smFetchKey
	request kmsg.FetchRequestTopicPartition
	// The offsets in the previous response, or -1:
	highWatermark, logStart int64
}

// smSession is a broker's state of a fetch session (KIP-227).
type smSession struct {
	epoch      int32 // of the next request
	partitions []*smFetched
}

func (s *smSession) apply(req *kmsg.FetchRequest) {
	index := make(map[smFetchKey]*smFetched)
	if len(req.Topics) > 0 {
		for _, p := range s.partitions {
			index[p.key] = p
		}
	}
	for _, t := range req.Topics {
		for _, rp := range t.Partitions {
			key := smFetchKey{t.Topic, t.TopicID, rp.Partition}
			if p := index[key]; p != nil {
				p.request = rp
			} else {
				s.partitions = append(s.partitions, &smFetched{key: key, request: rp, highWatermark: -1, logStart: -1})
			}
		}
	}
	for _, t := range req.ForgottenTopics {
		s.partitions = slices.DeleteFunc(s.partitions, func(p *smFetched) bool {
			return p.key.topic == t.Topic && p.key.topicID == t.TopicID && slices.Contains(t.Partitions, p.key.partition)
		})
	}
	s.epoch++
}

// smFetch is a Fetch in progress.
type smFetch struct {
	broker        int32
	leaders       [smPartitions]int32
	session       *smSession
	req, upstream *kmsg.FetchRequest
	resp          *kmsg.FetchResponse
}

func (l *smLink) isPadding(k smFetchKey) bool {
	return k.topic == smPaddingTopic || k.topic == "" && k.topicID == l.paddingID
}

// redirectsLocked reports whether the broker names a preferred read replica.
func (l *smLink) redirectsLocked(f *smFetch, k smFetchKey) bool {
	return f.req.Rack != "" && f.broker != smNearBroker && (l.isPadding(k) || l.replicas[k.partition].follower == nil)
}

// beginFetch updates the session and builds the request for kfake.
func (l *smLink) beginFetch(broker int32, req *kmsg.FetchRequest) *smFetch {
	f := &smFetch{broker: broker, req: req, session: new(smSession), resp: req.ResponseKind().(*kmsg.FetchResponse)}
	for p := range f.leaders {
		f.leaders[p] = l.env.LeaderFor(rctest.Topic, int32(p))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.findSessionLocked(f); err != nil {
		f.resp.ErrorCode = err.Code
		return f
	}
	f.session.apply(req)

	// When kfake cuts a response at MaxBytes, it omits the last partition's aborted
	// transactions, so the limit is divided among the partitions.
	f.upstream = new(*req)
	f.upstream.SessionID = 0
	f.upstream.SessionEpoch = -1
	f.upstream.MaxBytes = math.MaxInt32
	f.upstream.Topics = nil
	f.upstream.ForgottenTopics = nil
	sharers := len(slices.DeleteFunc(slices.Clone(f.session.partitions), func(p *smFetched) bool { return l.isPadding(p.key) }))
	for _, p := range f.session.partitions {
		if l.redirectsLocked(f, p.key) {
			f.upstream.MaxWaitMillis = 0
		}
		if l.isPadding(p.key) {
			continue
		}
		rp := p.request
		rp.PartitionMaxBytes = max(1, min(rp.PartitionMaxBytes, req.MaxBytes/int32(sharers)))
		if l.faults.slowLink {
			rp.PartitionMaxBytes = max(1, rp.PartitionMaxBytes/smSlowScale)
		}
		if r := &l.replicas[rp.Partition]; rp.FetchOffset >= r.start {
			rp.FetchOffset = r.skipCompacted(rp.FetchOffset)
		}
		f.upstream.Topics = append(f.upstream.Topics, kmsg.FetchRequestTopic{
			Topic: p.key.topic, TopicID: p.key.topicID, Partitions: []kmsg.FetchRequestTopicPartition{rp},
		})
	}
	return f
}

func (l *smLink) findSessionLocked(f *smFetch) *kerr.Error {
	id, epoch := f.req.SessionID, f.req.SessionEpoch
	if epoch <= 0 && id != 0 {
		l.sessions[id] = nil
	}
	switch {
	case epoch < 0:
		return nil
	case epoch == 0:
		id = int32(len(l.sessions) + 1)
		l.sessions[id] = f.session
	case l.sessions[id] == nil:
		return kerr.FetchSessionIDNotFound
	case l.sessions[id].epoch != epoch:
		return kerr.InvalidFetchSessionEpoch
	}
	f.session = l.sessions[id]
	f.resp.SessionID = id
	return nil
}

// smLooksAhead reports whether a request fetches records at read_uncommitted.
func smLooksAhead(req *kmsg.FetchRequest) bool { return req.IsolationLevel == 0 && len(req.Topics) > 0 }

// smUrgent reports whether a partition completes a Fetch before the max wait.
func smUrgent(rp kmsg.FetchResponseTopicPartition) bool {
	return len(rp.RecordBatches) > 0 || rp.ErrorCode != 0 || rp.PreferredReadReplica >= 0
}

// finishFetch builds the response from kfake's. It does nothing and returns false if a
// broker would keep waiting.
func (l *smLink) finishFetch(f *smFetch, upstream *kmsg.FetchResponse, expired bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	responses := make([]kmsg.FetchResponseTopicPartition, len(f.session.partitions))
	for i, p := range f.session.partitions {
		responses[i] = l.partitionResponseLocked(f, p, upstream)
	}
	if !expired && len(responses) > 0 && !slices.ContainsFunc(responses, smUrgent) {
		return false
	}
	f.resp.Brokers = upstream.Brokers
	var waiting, served []*smFetched
	for i, p := range f.session.partitions {
		rp := responses[i]
		if smUrgent(rp) || rp.HighWatermark != p.highWatermark || rp.LogStartOffset != p.logStart {
			smAddPartition(f.resp, p.key, rp)
		}
		p.highWatermark = rp.HighWatermark
		p.logStart = rp.LogStartOffset
		if rp.ErrorCode != 0 {
			p.highWatermark = -1
		}
		if len(rp.RecordBatches) > 0 {
			served = append(served, p)
		} else {
			waiting = append(waiting, p)
		}
	}
	f.session.partitions = append(waiting, served...)
	return true
}

func smAddPartition(resp *kmsg.FetchResponse, k smFetchKey, rp kmsg.FetchResponseTopicPartition) {
	i := slices.IndexFunc(resp.Topics, func(t kmsg.FetchResponseTopic) bool { return t.Topic == k.topic && t.TopicID == k.topicID })
	if i < 0 {
		i = len(resp.Topics)
		resp.Topics = append(resp.Topics, kmsg.FetchResponseTopic{Topic: k.topic, TopicID: k.topicID})
	}
	resp.Topics[i].Partitions = append(resp.Topics[i].Partitions, rp)
}

func (l *smLink) partitionResponseLocked(f *smFetch, p *smFetched, upstream *kmsg.FetchResponse) kmsg.FetchResponseTopicPartition {
	rp := kmsg.NewFetchResponseTopicPartition()
	rp.Partition = p.key.partition
	rp.LastStableOffset = 0
	rp.LogStartOffset = 0
	for _, t := range upstream.Topics {
		for _, found := range t.Partitions {
			if p.key == (smFetchKey{t.Topic, t.TopicID, found.Partition}) {
				rp = found
			}
		}
	}
	switch {
	case rp.ErrorCode != 0:
	case smLooksAhead(f.req) && time.Now().Before(l.faults.noLookAheadUntil):
		rp = *rctest.ErrorPartition(kerr.InvalidRequest)
		rp.Partition = p.key.partition
	case l.redirectsLocked(f, p.key):
		rp.PreferredReadReplica = smNearBroker
		rp.RecordBatches = nil
		rp.AbortedTransactions = nil
	case !l.isPadding(p.key):
		r := &l.replicas[rp.Partition]
		if lagging := r.follower; lagging != nil && f.broker != f.leaders[rp.Partition] {
			rp.LastStableOffset = lagging.lso
			rp.HighWatermark = lagging.highWatermark
			rp.LogStartOffset = min(rp.LogStartOffset, lagging.lso)
			if p.request.FetchOffset > lagging.highWatermark {
				rp.ErrorCode = kerr.OffsetOutOfRange.Code
			}
		}
		bound := rp.LastStableOffset
		if smLooksAhead(f.req) {
			bound = rp.HighWatermark
		}
		if r.editBatches(&rp, bound, l.faults.staleIndex) {
			l.faults.staleIndex = false
			l.omittedAbort = true
		}
	}
	return rp
}

// editBatches leaves the batches that the replica has below bound. It
// reports whether the stale index has lost an aborted transaction.
func (r *smReplica) editBatches(rp *kmsg.FetchResponseTopicPartition, bound int64, staleIndex bool) (omitted bool) {
	const controlBit = 1 << 5
	var (
		kept  []byte
		end   int64                  // of kept
		ended = make(map[int64]bool) // the first offsets of the listed transactions whose marker is kept
	)
	rp.AbortedTransactions = slices.DeleteFunc(rp.AbortedTransactions, func(a kmsg.FetchResponseTopicPartitionAbortedTransaction) bool {
		return r.skipCompacted(a.FirstOffset) != a.FirstOffset
	})
	for rest := rp.RecordBatches; len(rest) > 0; {
		raw := rest[:12+binary.BigEndian.Uint32(rest[8:])]
		rest = rest[len(raw):]
		var b kmsg.RecordBatch
		if b.ReadFrom(raw) != nil || b.FirstOffset >= bound || r.skipCompacted(b.FirstOffset) != b.FirstOffset {
			continue
		}
		kept = append(kept, raw...)
		end = b.FirstOffset + int64(b.LastOffsetDelta) + 1
		if r.corruptAt(b.FirstOffset) >= 0 {
			kept[len(kept)-1]++
		}
		// A marker overrides the list only if nothing before it is unreadable.
		i := slices.IndexFunc(rp.AbortedTransactions, func(a kmsg.FetchResponseTopicPartitionAbortedTransaction) bool {
			return a.ProducerID == b.ProducerID && a.FirstOffset < b.FirstOffset
		})
		switch {
		case i < 0 || b.Attributes&controlBit == 0:
		case staleIndex && len(r.corrupt) == 0:
			rp.AbortedTransactions = slices.Delete(rp.AbortedTransactions, i, i+1)
			omitted = true
		default:
			r.recordListed(smRange{rp.AbortedTransactions[i].FirstOffset, b.FirstOffset})
			ended[rp.AbortedTransactions[i].FirstOffset] = true
		}
	}
	for _, a := range rp.AbortedTransactions {
		if !ended[a.FirstOffset] {
			r.recordListed(smRange{a.FirstOffset, end})
		}
	}
	rp.RecordBatches = kept
	return omitted
}

func (r *smReplica) recordListed(txn smRange) {
	if r.listed == nil {
		r.listed = make(map[smRange]bool)
	}
	r.listed[txn] = true
}

// hasListed reports whether a response has correctly listed an aborted transaction around an offset.
func (l *smLink) hasListed(p int32, offset int64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for txn := range l.replicas[p].listed {
		if txn.first <= offset && offset < txn.end {
			return true
		}
	}
	return false
}
