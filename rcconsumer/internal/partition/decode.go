package partition

import (
	"math"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/topicname"
	"example.com/readcommitted/rcconsumer/internal/cursor"
	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
)

// ChunkBytes is the approximate size of a chunk that is decoded ahead or reused.
const ChunkBytes = 256 << 10

// prepareHeadLocked ensures that the buffer starts with an open chunk or an
// error, and returns false if it has neither. The caller holds p.mu and has set
// p.polling. The lock is released during decoding and hooks.
func (p *State) prepareHeadLocked(limit fetchbuf.Limit) bool {
	for {
		p.advanceLocked()
		cf := p.queue.Head()
		switch {
		case cf == nil:
			return false
		case !cf.HasRecords():
			return cf.Err != nil
		case cf.HasOpenChunk() && len(cf.Chunks[0].Records) > 0:
			return true
		case cf.HasOpenChunk(): // all records were below the fetch offset
			p.takeRecordsLocked(&limit)
		case len(cf.Chunks) > 0:
			p.openChunkLocked(cf)
		case cf.DecodeErr != nil:
			// This follows the cases for chunks, so that the records before the bad batch are returned first.
			p.decodeFailedLocked(cf)
		case cf.Decoding:
			// DecodeAhead has the next batches. Decoding them here too would add their records twice.
			p.decoded.Wait()
		default:
			if chunk, err := p.decodeChunkLocked(cf, limit, p.env.MaxDecompressed); chunk != nil {
				cf.AddChunk(chunk, p.env.Budget)
				cf.DecodeErr = err
			}
		}
	}
}

// decodeChunkLocked decodes the next batches of cf with p.mu released. It returns
// nil if the batches or the preceding chunks were dropped meanwhile.
func (p *State) decodeChunkLocked(cf *fetchbuf.CompletedFetch, limit fetchbuf.Limit, maxBatchBytes int) (*fetchbuf.Chunk, error) {
	d := pass.NewDecoder(p.recordTopicLocked(), p.id)
	defer d.Release()
	d.Custom = p.env.Decompressor
	d.Pools = p.env.Pools
	d.MaxBatchBytes = maxBatchBytes
	if p.env.Chunks != nil {
		limit.Bytes = min(limit.Bytes, ChunkBytes) // arenas of equal size are interchangeable
	}

	batches := cf.Undecoded()
	drops := cf.Drops
	chunk := p.env.Chunks.Get(cf.Lease.Buffer, batches, limit)
	if p.env.Hooks.wantsRead {
		d.Read = func(m kgo.FetchBatchMetrics) { chunk.Metrics = append(chunk.Metrics, m) }
	}

	cf.Decoding = true
	p.unlock()
	p.env.Owner.TrimDecoded()
	err := chunk.Decode(d, batches, limit)
	if first := &batches[0]; first.Compressed && len(chunk.Counts) == 1 { // several batches in a chunk are small
		p.env.Budget.RecordExpansion(int64(len(first.Batch.Bytes())), chunk.Charged)
	}
	p.lock()
	cf.Decoding = false
	p.decoded.Broadcast()
	p.work.DecodedRecords += int64(len(chunk.Records))

	// A seek, revocation or eviction came while the lock was released. The chunk no longer follows the position.
	if cf.Drops != drops {
		p.unlock()
		defer p.lock()
		pass.Recycle(chunk.Records)
		return nil, nil
	}
	return chunk, err
}

// openChunkLocked lets polls take the records of the first chunk. It reports its batches to the hooks, with p.mu released.
func (p *State) openChunkLocked(cf *fetchbuf.CompletedFetch) {
	chunk := cf.Chunks[0]
	chunk.Open = true
	cf.Lease.MarkPolled()
	if topic := p.recordTopicLocked(); len(chunk.Records) > 0 && !topicname.Same(chunk.Records[0].Topic, topic) {
		for _, r := range chunk.Records { // decoded before the position passed a truncation
			r.Topic = topic
		}
	}

	if p.env.Hooks.wantsRead {
		p.unlock()
		p.env.Hooks.batchesRead(cf.Broker, p.Key(), chunk.Metrics[:min(len(chunk.Metrics), len(chunk.Counts))])
		p.lock()
	}
}

// decodeFailedLocked replaces the buffered data with the error of the first
// batch, and rewinds the fetch offset to that batch.
func (p *State) decodeFailedLocked(cf *fetchbuf.CompletedFetch) {
	err := cf.DecodeErr
	// Left in the buffer, the bad batch would fail again in an endless loop. Later batches are dropped too, or
	// the position would pass it.
	p.refetchLocked(0)

	wrapped := p.batchError(err)
	switch {
	case p.queue.LastReset() >= 0, p.cursor.State() == cursor.Stopped:
		return // the log was truncated since, and may no longer have the batch
	case pass.IsTooLarge(err):
		p.stopWithErrorLocked(wrapped) // a retry cannot succeed
	default:
		p.recordDecodeFailureLocked(p.cursor.Offset(), wrapped)
		p.backOffAtOffsetLocked()
	}

	p.appendLocked(&fetchbuf.CompletedFetch{
		End: -1, EndEpoch: -1, Err: wrapped,
		HighWatermark: cf.HighWatermark, LastStableOffset: cf.LastStableOffset, LogStartOffset: cf.LogStartOffset,
	})
}

// minAheadBytes is the size of compressed data from which decoding ahead is worth
// a handoff between goroutines.
const minAheadBytes = 16 << 10

// mayDecodeAhead reports whether a background goroutine may decode a response.
// Pools and custom decompressors run only in polls, because their memory use has
// no limit.
func (c *Config) mayDecodeAhead(res *pass.Result) bool {
	return res.CompressedBytes >= minAheadBytes && c.Decompressor == nil && len(c.Pools) == 0
}

// DecodeAhead decodes one chunk for a later poll. It runs no application code and reports no error.
func (p *State) DecodeAhead() {
	p.lock()
	defer p.unlock()
	cf := p.nextToDecodeLocked()
	if cf == nil {
		return
	}

	if next := &cf.Undecoded()[0]; next.Compressed && !p.env.Budget.FitsDecoder(int64(len(next.Batch.Bytes()))) {
		cf.DecodeAhead = false
		return
	}

	share := p.env.Budget.DecoderShare()
	limit := fetchbuf.Limit{Records: math.MaxInt, Bytes: min(ChunkBytes, share/2+1)}
	chunk, err := p.decodeChunkLocked(cf, limit, min(p.env.MaxDecompressed, int(share)+1))
	switch {
	case chunk == nil:
	case err != nil, chunk.Charged > share:
		cf.DecodeAhead = false // a poll decodes the large batch or reports the error
	default:
		chunk.Ahead = true
		cf.AddChunk(chunk, p.env.Budget)
	}
	p.events.Decode = p.nextToDecodeLocked() != nil
}

// nextToDecodeLocked returns the first fetch that a worker may decode, or nil. It
// looks at two, because more exist only if the responses are small.
func (p *State) nextToDecodeLocked() *fetchbuf.CompletedFetch {
	for _, cf := range p.queue.All()[:min(2, len(p.queue.All()))] {
		if cf.DecodeAhead && !cf.Decoding && cf.DecodeErr == nil && len(cf.Undecoded()) > 0 && !p.Paused() {
			return cf
		}
	}
	return nil
}
