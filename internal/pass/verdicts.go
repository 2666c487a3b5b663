package pass

import (
	"slices"
	"sort"
	"time"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/recycle"
)

// scannedBatches holds consecutive batches of a scan. The last three slices have one element per batch.
// While the batches wait in a MarkerWait, their verdicts are only the list's, and must not be applied.
type scannedBatches struct {
	records  []byte
	start    int // the position of the first batch in records
	memory   int // of the clone that these batches are a part of, or 0
	batches  []scanned
	headers  []abortset.Batch
	verdicts []abortset.Verdict

	// Only for a copy:
	buffer       *recycle.Buffer // has records, if they are reusable
	unlisted     bool            // it is from a look-ahead, so its verdicts mean nothing
	waitingSince time.Time
}

// end returns the offset after the last batch.
func (sb *scannedBatches) end() int64 { return sb.headers[len(sb.headers)-1].LastOffset + 1 }

func (sb *scannedBatches) size() int { return sizeOf(sb.batches) }

// sizeFrom returns the size of the batches that reach an offset.
func (sb *scannedBatches) sizeFrom(offset int64) int64 {
	return int64(sizeOf(sb.batches[indexOf(sb.headers, offset):]))
}

// indexOf returns the index of the first batch that reaches an offset.
func indexOf(headers []abortset.Batch, offset int64) int {
	return sort.Search(len(headers), func(i int) bool { return headers[i].LastOffset >= offset })
}

func sizeOf(batches []scanned) int {
	if len(batches) == 0 {
		return 0
	}
	last := &batches[len(batches)-1]
	return int(last.position + last.size - batches[0].position)
}

// needsMarker reports whether batch i has records of a transaction. Compaction can keep an emptied batch longer than
// its marker. Kafka accepts a transactional batch without a producer ID, and writes no marker for it.
func (sb *scannedBatches) needsMarker(i int) bool {
	h := &sb.headers[i]
	return h.Kind == abortset.Transactional && h.ProducerID >= 0 && sb.batches[i].records != 0
}

// split returns the first n batches, and the others.
func (sb *scannedBatches) split(n int) (first, rest scannedBatches) {
	first = sb.slice(0, n, sb.start)
	return first, sb.slice(n, len(sb.headers), sb.start+first.size())
}

// slice returns the batches between two indexes. start is the position of the first in records.
func (sb *scannedBatches) slice(from, to, start int) scannedBatches {
	return scannedBatches{
		records: sb.records, start: start, memory: sb.memory, buffer: sb.buffer, unlisted: sb.unlisted, waitingSince: sb.waitingSince,
		batches: sb.batches[from:to], headers: sb.headers[from:to], verdicts: sb.verdicts[from:to],
	}
}

// clone returns a copy that refers neither to the response nor to the scanner, whose memory may be reused.
// If response is not nil, the copy has a buffer of the same pool.
func (sb *scannedBatches) clone(response *recycle.Buffer) scannedBatches {
	records, buffer := response.Copy(sb.records[sb.start : sb.start+sb.size()])
	return scannedBatches{
		records: records, buffer: buffer, memory: sb.copyMemory(),
		batches: slices.Clone(sb.batches), headers: slices.Clone(sb.headers), verdicts: slices.Clone(sb.verdicts),
	}
}

// auditInto checks the markers among the batches against the verdicts of earlier ones.
func (sb *scannedBatches) auditInto(audit *Audit, r *Result) {
	for i := range sb.headers {
		if h := &sb.headers[i]; h.Kind == abortset.Transactional && (!sb.needsMarker(i) || sb.batches[i].stated) {
			h.Kind = abortset.Plain // no marker has checked its verdict, and none should
		}
	}
	known := len(r.Anomalies)
	r.Anomalies = audit.ObserveAll(r.Anomalies, sb.headers, sb.verdicts)
	for i := known; i < len(r.Anomalies); i++ {
		// The batches may be of several responses, so their indexes would not be unique.
		r.locate(i, sb.headers[r.Anomalies[i].Batch].BaseOffset)
	}
}

// appendTo adds the batches to a result that may have earlier ones, and advances r.Next past them.
func (sb *scannedBatches) appendTo(o *Options, r *Result) {
	kept, aborted := len(r.Kept), len(r.Aborted)
	r.Kept = slices.Grow(r.Kept, sb.mostKept(o))
	at := sb.start
	for i, v := range sb.verdicts {
		b, h := &sb.batches[i], &sb.headers[i]
		encoded := sb.records[at : at+int(b.size)]
		switch v {
		case abortset.Deliver:
			r.keep(o, b, h.LastOffset, encoded, false)
		case abortset.Control:
			r.Counts.ControlBatches++
			r.Markers.add(h.Kind)
			if o.KeepControl {
				r.keep(o, b, h.LastOffset, encoded, true)
			}
		case abortset.Drop:
			r.Counts.AbortedBatches++
			r.Counts.AbortedRecords += int64(b.records)
			r.Counts.AbortedBytes += int64(b.size)
			if o.Aborted {
				r.Aborted = append(r.Aborted, batchdecode.Restore(encoded))
			}
		}

		// Aborted, empty and control batches advance the offset too, or a response with only those would repeat
		// forever.
		r.Next = h.LastOffset + 1
		r.NextEpoch = b.epoch
		at += int(b.size)
	}

	switch {
	case len(r.Kept) > kept:
		o.Memory.Keep(sb.buffer)
	case len(r.Aborted) > aborted:
		// No limit counts aborted batches, so a buffered response must not keep them. The garbage collector frees this copy.
		sb.buffer.Retain()
	}
}

// mostKept returns an upper bound on the number of batches to keep.
func (sb *scannedBatches) mostKept(o *Options) (n int) {
	if o.KeepControl {
		return len(sb.verdicts)
	}
	for _, v := range sb.verdicts {
		if v == abortset.Deliver {
			n++
		}
	}
	return n
}

// keep adds the batch at r.Next to r.Kept, which has the capacity, unless compaction has emptied it.
//
// It assigns fields individually because copying a struct would trigger the garbage collector's bulk write barrier.
func (r *Result) keep(o *Options, b *scanned, last int64, encoded []byte, control bool) {
	if b.records == 0 {
		return
	}
	r.Kept = r.Kept[:len(r.Kept)+1]
	k := &r.Kept[len(r.Kept)-1]
	k.Batch = batchdecode.Restore(encoded)
	k.From = r.Next
	k.EpochBefore = r.NextEpoch
	k.Epoch = b.epoch
	k.Last = last
	k.Records = b.records
	k.Compressed = b.compressed
	k.Control = control
	k.skipCRC = o.SkipCRC

	// A message in format v0 or v1 has a count of -1, and is decoded by itself because its size is unknown.
	// Only v2 batches are a reason to decode ahead.
	if b.compressed && b.records > 0 {
		r.CompressedBytes += int(b.size)
	}
}
