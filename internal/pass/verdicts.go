package pass

import (
	"slices"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/scanned"
)

// auditInto checks the markers among the batches against the verdicts of earlier ones.
func auditInto(sb *scanned.Batches, audit *Audit, r *Result) {
	for i := range sb.Headers {
		if h := &sb.Headers[i]; h.Kind == abortset.Transactional && (!sb.NeedsMarker(i) || sb.Infos[i].Stated) {
			h.Kind = abortset.Plain // no marker has checked its verdict, and none should
		}
	}
	known := len(r.Anomalies)
	r.Anomalies = audit.ObserveAll(r.Anomalies, sb.Headers, sb.Verdicts)
	for i := known; i < len(r.Anomalies); i++ {
		// The batches may be of several responses, so their indexes would not be unique.
		r.locate(i, sb.Headers[r.Anomalies[i].Batch].BaseOffset)
	}
}

// appendTo adds the batches to a result that may have earlier ones, and advances r.Next past them.
func appendTo(sb *scanned.Batches, o *Options, r *Result) {
	r.Kept = slices.Grow(r.Kept, mostKept(sb, o))
	at := sb.Start
	for i, v := range sb.Verdicts {
		b, h := &sb.Infos[i], &sb.Headers[i]
		encoded := sb.Records[at : at+int(b.Size)]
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
			r.Counts.AbortedRecords += int64(b.Records)
			r.Counts.AbortedBytes += int64(b.Size)
			if o.Aborted {
				r.Aborted = append(r.Aborted, batchdecode.Restore(encoded))
			}
		}

		// Aborted, empty and control batches advance the offset too, or a response with only those would repeat
		// forever.
		r.Next = h.LastOffset + 1
		r.NextEpoch = b.Epoch
		at += int(b.Size)
	}
}

// mostKept returns an upper bound on the number of batches to keep.
func mostKept(sb *scanned.Batches, o *Options) (n int) {
	if o.KeepControl {
		return len(sb.Verdicts)
	}
	for _, v := range sb.Verdicts {
		if v == abortset.Deliver {
			n++
		}
	}
	return n
}

// keep adds the batch at r.Next to r.Kept, which has the capacity, unless compaction has emptied it.
//
// It assigns fields individually because copying a struct would trigger the garbage collector's bulk write barrier.
func (r *Result) keep(o *Options, b *scanned.Info, last int64, encoded []byte, control bool) {
	if b.Records == 0 {
		return
	}
	r.Kept = r.Kept[:len(r.Kept)+1]
	k := &r.Kept[len(r.Kept)-1]
	k.Batch = batchdecode.Restore(encoded)
	k.From = r.Next
	k.EpochBefore = r.NextEpoch
	k.Epoch = b.Epoch
	k.Last = last
	k.Records = b.Records
	k.Compressed = b.Compressed
	k.Control = control
	k.skipCRC = o.SkipCRC

	// A message in format v0 or v1 has a count of -1, and is decoded by itself because its size is unknown.
	// Only v2 batches are a reason to decode ahead.
	if b.Compressed && b.Records > 0 {
		r.CompressedBytes += int(b.Size)
	}
}
