package rcconsumer

import (
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
)

// maxPollBytes is the approximate limit on the memory of the records that one
// poll decodes.
const maxPollBytes = 16 << 20

// take collects the result of one poll.
func (c *Consumer) take(maxRecords int) kgo.Fetches {
	var fetch kgo.Fetch
	topics := make(map[string]int)
	for _, out := range c.takePartitions(maxRecords) {
		c.notifyPolls(out.p, out.more, false)
		if out.more && out.midBatch {
			c.pollQueue.swapMidBatch(out.p)
		}
		if len(out.fetched.Records) > 0 && c.group != nil {
			c.pollQueue.addProcessing(out.p)
		}
		if len(out.fetched.Records) == 0 && out.fetched.Err == nil {
			continue
		}
		i, ok := topics[out.p.topic]
		if !ok {
			i = len(fetch.Topics)
			topics[out.p.topic] = i
			fetch.Topics = append(fetch.Topics, kgo.FetchTopic{Topic: out.p.topic, TopicID: out.topicID})
		}
		fetch.Topics[i].Partitions = append(fetch.Topics[i].Partitions, out.fetched)
	}
	fetches := kgo.Fetches(c.pollQueue.takeInjected())
	if len(fetch.Topics) > 0 {
		fetches = append(kgo.Fetches{fetch}, fetches...)
	}
	return fetches
}

// takePartitions first finishes the batch that the previous poll began, so that
// only one batch at a time stays decoded. Then each ready partition gets one turn.
func (c *Consumer) takePartitions(maxRecords int) (polled []polledPartition) {
	limit := takeLimit{records: maxRecords, bytes: min(maxPollBytes, c.cfg.bufferBytes)}
	resumed := c.pollQueue.swapMidBatch(nil)
	if resumed != nil {
		polled = append(polled, polledPartition{p: resumed})
		c.takeFrom(&polled[0], &limit, maxRecords, true)
	}
	visited := make(map[*partition]int)
	for !limit.reached(maxRecords) {
		p := c.pollQueue.next()
		if p == nil {
			break
		}
		i, again := visited[p]
		if again { // newer data waits for the next poll
			polled[i].more = true
			continue
		}
		if p != resumed {
			i = len(polled)
			polled = append(polled, polledPartition{p: p})
		}
		visited[p] = i
		c.takeFrom(&polled[i], &limit, maxRecords, false)
	}
	return polled
}

// takeLimit is the remaining capacity of a poll.
type takeLimit struct {
	records int
	bytes   int64
}

func (l *takeLimit) reached(maxRecords int) bool {
	return maxRecords > 0 && l.records <= 0 || l.bytes <= 0
}

// polledPartition is one partition's part of a poll.
type polledPartition struct {
	p        *partition
	fetched  kgo.FetchPartition
	topicID  [16]byte
	more     bool // records or an error remain for a later poll
	midBatch bool // the poll ended inside a decoded batch
}

// takeFrom adds a partition's buffered records to out, batch by batch. With
// finishOnly it decodes no further batch.
func (c *Consumer) takeFrom(out *polledPartition, limit *takeLimit, maxRecords int, finishOnly bool) {
	p, fp := out.p, &out.fetched
	fp.Partition = p.id
	p.mu.Lock()
	if p.polling { // the concurrent poll requeues the partition when it finishes
		p.mu.Unlock()
		return
	}
	p.polling = true
	before, head := p.pos.Next, p.headLocked()
	for !limit.reached(maxRecords) && !c.pauses.IsPaused(p.topic, p.id) {
		if finishOnly && !p.midBatchLocked() || !c.decodeLocked(p) {
			break
		}
		cf := p.queue[0]
		fp.HighWatermark, fp.LastStableOffset, fp.LogStartOffset = cf.HighWatermark, cf.LastStableOffset, cf.LogStartOffset
		if !cf.Decoded.HasRecords() {
			if len(fp.Records) == 0 {
				fp.Err = p.takeErrorLocked(cf)
			}
			break // an error that follows records is returned by the next poll
		}
		fp.Records = p.takeRecordsLocked(fp.Records, limit, maxRecords)
	}
	p.polling = false
	out.topicID, out.midBatch = p.topicID, p.midBatchLocked()
	out.more = p.deliverableLocked() && !c.pauses.IsPaused(p.topic, p.id)
	moved := p.pos.Next != before && len(fp.Records) == 0 // a decoded batch had no records to return
	room := p.headLocked() != head
	p.mu.Unlock()
	c.notifyPolls(p, false, moved)
	if room {
		c.bufferFreed(p)
	}
}

// takeErrorLocked removes and returns the error of cf, and advances the buffer.
func (p *partition) takeErrorLocked(cf *fetchbuf.CompletedFetch) error {
	err := cf.Err
	cf.Err = nil
	p.advanceLocked()
	return err
}

// takeRecordsLocked moves records from the decoded batch to dst. It releases
// p.mu while it calls hooks.
func (p *partition) takeRecordsLocked(dst []*kgo.Record, limit *takeLimit, maxRecords int) []*kgo.Record {
	d := &p.queue[0].Decoded
	n := len(d.Records)
	if maxRecords > 0 {
		n = min(n, limit.records)
	}
	p.tracker.BeginProcessing(p.commitPositionLocked())
	records := d.Records[:n:n]
	d.Records = d.Records[n:]
	limit.records -= n
	if !d.HasRecords() {
		limit.bytes -= d.Bytes
		p.budget.AddDecoded(-d.Bytes)
		d.Bytes = 0
	}
	p.recordReturnedLocked(d, records)
	if !d.HasRecords() {
		*d = fetchbuf.DecodedBatch{}
	}
	if p.report.wantsRecords {
		p.mu.Unlock()
		p.report.unbuffered(records, true)
		p.mu.Lock()
	}
	p.advanceLocked()
	if dst == nil && n == cap(records) {
		return records // avoid a copy in the common case of a single batch
	}
	return append(dst, records...)
}

// decodeLocked ensures that the buffer starts with a decoded batch or an error,
// and returns false if it has neither. The caller holds p.mu. The lock is
// released during decoding, and the result is discarded if the generation
// changes meanwhile.
func (c *Consumer) decodeLocked(p *partition) bool {
	for {
		p.advanceLocked()
		if len(p.queue) == 0 {
			return false
		}
		cf := p.queue[0]
		if cf.Decoded.HasRecords() {
			return true
		}
		if len(cf.Batches) == 0 {
			return cf.Err != nil
		}
		k, gen, topic := cf.Batches[0], p.gen, p.recordTopicLocked()
		p.mu.Unlock()
		c.trimDecoded()
		records, size, err := c.decode(p, k, topic, cf.Broker)
		p.mu.Lock()
		if p.gen != gen {
			p.discardDecodedLocked(records)
			continue // a seek or an eviction may have removed the batch
		}
		if err != nil {
			p.decodeFailedLocked(cf, k, err)
			return true
		}
		cf.Batches = cf.Batches[1:]
		if len(records) == 0 { // all below the fetch offset, or compacted away
			p.advanceToLocked(k.Batch.LastOffset()+1, k.Batch.PartitionLeaderEpoch())
			continue
		}
		cf.Decoded = fetchbuf.DecodedBatch{Records: records, Source: k, Unread: !cf.Resumed, Bytes: size}
		cf.Resumed = false
		p.budget.AddDecoded(size)
		return true
	}
}

// discardDecodedLocked disposes of records that became stale during decoding. It
// releases p.mu while it does so.
func (p *partition) discardDecodedLocked(records []*kgo.Record) {
	p.mu.Unlock()
	defer p.mu.Lock()
	if p.report.wantsRecords {
		p.report.unbuffered(records, false)
		return
	}
	p.report.discardRecords(records)
}

// decode decodes one batch and returns its records and the memory that they keep
// reachable. The caller holds no lock.
func (c *Consumer) decode(p *partition, k pass.Kept, topic string, broker int32) (records []*kgo.Record, size int64, err error) {
	d := pass.Decoder{
		Topic: topic, Partition: p.id,
		Custom: p.cfg.decompressor, MaxBatchBytes: p.cfg.maxDecompressed, Pools: p.cfg.pools,
	}
	// Records from the middle of a batch keep the whole batch reachable.
	partial := k.From > k.Batch.BaseOffset() || k.Batch.Magic() < 2
	var metrics *kgo.FetchBatchMetrics
	if partial || p.report.wantsRead {
		m := new(kgo.FetchBatchMetrics)
		metrics, d.Read = m, func(read kgo.FetchBatchMetrics) { *m = read }
	}
	if records, err = d.Append(make([]*kgo.Record, 0, k.SizeHint()), k); err != nil {
		return nil, 0, err
	}
	size = fetchbuf.RecordsSize(records)
	if partial {
		size = max(size, int64(metrics.UncompressedBytes)+fetchbuf.RecordOverhead*int64(metrics.NumRecords))
	}
	if p.report.wantsRead {
		p.report.batchRead(c.brokerMetadata(broker), p.topic, p.id, *metrics)
	}
	if p.report.wantsRecords {
		p.report.buffered(records)
	}
	return records, size, nil
}

// decodeFailedLocked replaces the buffered data with the error of an undecodable
// batch, and rewinds the fetch offset to that batch.
func (p *partition) decodeFailedLocked(cf *fetchbuf.CompletedFetch, k pass.Kept, err error) {
	p.clearBufferLocked()
	p.state = stateFetching
	p.fetchFromLocked(max(p.pos.Next, k.First()), p.pos.NextEpoch)
	wrapped := p.batchError(err)
	if pass.IsTooLarge(err) {
		p.stopWithErrorLocked(wrapped) // a retry cannot succeed
	} else {
		p.recordDecodeFailureLocked(p.fetchOffset, wrapped)
		p.backOffAtOffsetLocked()
	}
	p.appendLocked(&fetchbuf.CompletedFetch{
		End: -1, EndEpoch: -1, Err: wrapped,
		HighWatermark: cf.HighWatermark, LastStableOffset: cf.LastStableOffset, LogStartOffset: cf.LogStartOffset,
	})
}
