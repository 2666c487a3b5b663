package audit

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"example.com/readcommitted/internal/fetchsize"
)

// entryPrefix is the size of the offset and length that begin a batch or a message.
const entryPrefix = 12

// readAhead saves round trips on a link where they limit the speed. It does not change
// what is checked: a large read_uncommitted response is cut into the chunks that the
// broker would have returned, and a chunk's read_committed requests are sent together.
type readAhead struct {
	size    fetchsize.Controller
	grown   bool  // the latest request for a chunk asked for several
	backlog int64 // the estimated bytes between the latest chunk and the window's end

	receivedAt time.Time     // of the latest response with a chunk
	waited     time.Duration // for other responses since

	rest       fetched // the part of that response after the latest chunk
	prefetched map[fetchSpec]*fetched
}

// discard drops the data that was read ahead, because the log may have changed.
func (a *readAhead) discard() {
	a.rest = fetched{}
	a.prefetched = nil
}

// estimateBacklog assumes that the offsets up to until are as dense as those of a chunk.
func (a *readAhead) estimateBacklog(chunk *response, until int64) {
	bytes := 0
	for i := range chunk.Batches {
		bytes += len(chunk.Batches[i].Raw)
	}
	a.backlog = fetchsize.EstimateBacklog(bytes, chunk.FetchOffset, chunk.end, until)
}

// takeOrFetch returns the response to a request, and the bytes that it had to receive.
func (s *source) takeOrFetch(ctx context.Context, spec fetchSpec) (p *fetched, received int, err error) {
	if spec.limits.sequential {
		return s.nextChunk(ctx, spec)
	}
	if p := s.ahead.prefetched[spec]; p != nil {
		delete(s.ahead.prefetched, spec) // a repeated request must reach the broker
		return p, 0, nil
	}
	began := time.Now()
	p, err = s.fetchOnce(ctx, spec)
	s.ahead.waited += time.Since(began)
	if err != nil {
		return nil, 0, err
	}
	return p, len(p.RecordBatches), nil
}

// nextChunk is takeOrFetch for the chunk that follows the latest one.
func (s *source) nextChunk(ctx context.Context, spec fetchSpec) (p *fetched, received int, err error) {
	a := &s.ahead
	base := spec.limits.within(s.allowed)
	chunkBytes := int64(min(base.maxBytes, base.partitionMaxBytes))
	if a.holdsChunk(spec.offset, int(chunkBytes)) {
		return a.cut(int(chunkBytes)), 0, nil
	}
	a.discard()
	grown := a.size.Grow(fetchsize.Limits{Response: int64(base.maxBytes), Partition: chunkBytes}, 1)
	chunks := min(grown.Partition, a.backlog, int64(s.allowed.partitionMaxBytes)) / chunkBytes
	a.grown = chunks > 1
	if a.grown {
		spec.limits = limits{maxBytes: int32(grown.Response), partitionMaxBytes: int32(chunks * chunkBytes)}
	}
	sentAt := time.Now()
	if p, err = s.fetchOnce(ctx, spec); err != nil {
		a.size.Failed()
		return nil, 0, err
	}
	a.record(p, sentAt)
	if !a.grown {
		return p, len(p.RecordBatches), nil
	}
	a.rest = *p
	return a.cut(int(chunkBytes)), len(p.RecordBatches), nil
}

// record passes a response that has just arrived to the controller.
func (a *readAhead) record(p *fetched, sentAt time.Time) {
	now := time.Now()
	bytes := int64(len(p.RecordBatches))
	r := fetchsize.Response{Bytes: bytes, Took: now.Sub(sentAt), Busy: sentAt.Sub(a.receivedAt) - a.waited, Empty: bytes == 0, Throttled: p.throttled}
	if a.backlog > bytes {
		r.Backlog = bytes
	}
	a.receivedAt = now
	a.waited = 0
	a.size.Received(r)
}

// holdsChunk reports whether rest has all that a request for size bytes would return.
func (a *readAhead) holdsChunk(offset int64, size int) bool {
	raw := a.rest.RecordBatches
	return len(raw) >= size && entrySize(raw) > 0 && int64(binary.BigEndian.Uint64(raw)) >= offset
}

// cut takes a chunk from rest as a broker would: size bytes, but at least one batch. A
// batch that is cut short also begins the next chunk.
func (a *readAhead) cut(size int) *fetched {
	chunk, raw := a.rest, a.rest.RecordBatches
	whole := entrySize(raw)
	if whole == 0 { // empty or malformed, which the checks report
		a.rest = fetched{}
		return &chunk
	}
	chunk.RecordBatches = raw[:max(whole, min(size, len(raw)))]
	for n := whole; n > 0; whole += n {
		n = entrySize(chunk.RecordBatches[whole:])
	}
	a.rest.RecordBatches = raw[whole:]
	a.rest.continues = true
	return &chunk
}

// entrySize returns the size of the first batch or message, or 0 if it is not whole.
func entrySize(raw []byte) int {
	if len(raw) < entryPrefix {
		return 0
	}
	if length := int64(binary.BigEndian.Uint32(raw[8:])); length <= int64(len(raw)-entryPrefix) {
		return entryPrefix + int(length)
	}
	return 0
}

// prefetch sends requests together, and keeps the responses for takeOrFetch. The first
// failure ends it; those that have no response are later sent in turn, with retries.
func (s *source) prefetch(ctx context.Context, specs []fetchSpec) {
	sending, cancel := context.WithTimeout(ctx, s.options.Timeout)
	defer cancel()
	began := time.Now()
	responses := make([]*fetched, len(specs))
	var running sync.WaitGroup
	for i, spec := range specs {
		if slices.Index(specs, spec) < i {
			continue
		}
		running.Go(func() {
			if p, err := s.fetchOnce(sending, spec); err != nil {
				cancel()
			} else {
				responses[i] = p
			}
		})
	}
	running.Wait()
	s.ahead.waited += time.Since(began)
	s.ahead.grown = sending.Err() == nil
	s.ahead.prefetched = make(map[fetchSpec]*fetched, len(specs))
	for i, p := range responses {
		if p != nil {
			s.ahead.prefetched[specs[i]] = p
			s.account(ctx, len(p.RecordBatches))
		}
	}
}
