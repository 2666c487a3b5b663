package pass

import "example.com/readcommitted/abortset"

// decidedBatches holds the batches of a scan that end at or above the fetch offset, with
// their verdicts. The last three slices have one element per batch.
type decidedBatches struct {
	input    input
	start    int // the position of the first batch in input
	batches  []scanned
	headers  []abortset.Batch
	verdicts []abortset.Verdict
}

// shouldKeep reports whether the batch may hold records to deliver.
func shouldKeep(o *Options, b *scanned, v abortset.Verdict) bool {
	keptMarker := v == abortset.Control && o.KeepControl
	return b.records != 0 && (v == abortset.Deliver || keptMarker)
}

// count sets the statistics of r and returns the number of batches to keep.
func (d *decidedBatches) count(o *Options, r *Result) (kept int) {
	for i, v := range d.verdicts {
		b := &d.batches[i]
		switch v {
		case abortset.Drop:
			r.Counts.AbortedBatches++
			r.Counts.AbortedRecords += int64(b.records)
			r.Counts.AbortedBytes += int64(b.size)
		case abortset.Control:
			r.Counts.ControlBatches++
			r.Markers.add(d.headers[i].Kind)
		case abortset.Deliver:
		}
		if shouldKeep(o, b, v) {
			kept++
			if b.compressed && b.records > 0 {
				r.CompressedBytes += int(b.size)
			}
		}
	}
	return kept
}

// index fills r.Kept, which has the length that count returned, and r.Aborted. It
// advances r.Next past the batches.
//
// It assigns fields individually because copying a struct would trigger the
// garbage collector's bulk write barrier.
func (d *decidedBatches) index(o *Options, r *Result) {
	kept, at := 0, d.start
	for i, v := range d.verdicts {
		b, last := &d.batches[i], d.headers[i].LastOffset
		switch {
		case shouldKeep(o, b, v):
			k := &r.Kept[kept]
			k.From = r.Next
			k.EpochBefore = r.NextEpoch
			k.Epoch = b.epoch
			k.Last = last
			k.Records = b.records
			k.Compressed = b.compressed
			k.Control = v == abortset.Control
			k.skipCRC = o.SkipCRC
			k.Batch = d.input.batchAt(at)
			kept++
		case v == abortset.Drop && o.Aborted:
			r.Aborted = append(r.Aborted, d.input.batchAt(at))
		}
		r.Next = last + 1
		r.NextEpoch = b.epoch
		at += int(b.size)
	}
}
