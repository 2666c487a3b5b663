// Package catchup finds the batches whose verdict is in doubt on a replica that has caught up. It serves readers that keep no
// batches, and so cannot wait for each marker.
package catchup

import "example.com/readcommitted/abortset"

// Doubt finds the transaction that Apache Kafka may have omitted from a response's list.
//
// Each entry of Kafka's transaction index has an LSO, and the search for a list ends at the first
// one beyond the response. A follower that appends many batches at once computes that LSO without
// the later transactions of the same producer. Once that replica serves consumers, its list can
// lack an aborted transaction if
//
//   - the response ends within the same append as an earlier abort marker of that producer, and
//   - no other producer has written transactional data since that marker.
//
// [abortset.Response] corrects the list by the markers in the response. That leaves the transaction in which
// the response ends. It is doubtful until a response has its marker or its entry, or ends beyond
// the append.
//
// Doubt does not cover an entry that has survived a truncation of its append, or a replica that has
// started from tiered storage. Those can omit any transaction.
//
// The zero value is for the start of a read, which an abort marker may precede. Use it for a single
// response, or keep it while the responses of a partition follow each other. A copy is a snapshot.
//
// Source: UnifiedLog.append, ProducerStateManager.lastStableOffset and
// TransactionIndex.collectAbortedTxns in Kafka.
type Doubt struct {
	// ReplicaFetchBytes is the brokers' replica.fetch.max.bytes, which limits an append. Use the
	// highest value since the oldest record was written. A value <= 0 selects
	// [abortset.DefaultReplicaFetchBytes].
	ReplicaFetchBytes int

	// over is set if every list is complete until the next abort marker.
	over bool
	// bytes is the size of the batches since the marker or the start. It is below the limit of an
	// append, and has a meaning only until over is set.
	bytes int
	// If hasProducer is set, producer has written the latest transactional data or abort marker.
	// No other producer's transaction can be doubtful.
	producer    int64
	hasProducer bool
	// open is set only if producer is known to have an open transaction at offset next.
	open bool
	next int64
}

// Observe records the next batch, and its size on the wire. Call it once for each batch, in offset
// order.
func (d *Doubt) Observe(b abortset.Batch, size int) {
	d.open = d.open && b.BaseOffset == d.next // compaction may have removed a marker
	d.next = b.LastOffset + 1
	own := d.hasProducer && d.producer == b.ProducerID
	switch b.Kind {
	case abortset.Abort:
		if own || !d.open { // another producer's open transaction keeps the entry's LSO correct
			d.restart(b.ProducerID, own)
			return
		}
	case abortset.Transactional:
		d.over = d.over || d.hasProducer && !own
		d.producer = b.ProducerID
		d.hasProducer = true
		d.open = true
	case abortset.Commit, abortset.EmptyControl:
		d.open = d.open && !own
	case abortset.Plain, abortset.OtherControl: // not part of a transaction
	}
	if b.BaseOffset == 0 || size >= d.Remaining() { // no marker precedes offset 0
		d.over = true
	} else {
		d.bytes += size
	}
}

// restart begins the doubt at an abort marker. A marker without data has no index entry, so a doubt
// about another producer may outlast it.
func (d *Doubt) restart(producer int64, own bool) {
	d.hasProducer = d.over || own
	d.producer = producer
	d.open = false
	d.over = false
	d.bytes = 0
}

// Remaining returns how many more bytes end the doubt, unless an abort marker is among them. It
// returns 0 if there is no doubt.
func (d *Doubt) Remaining() int {
	switch {
	case d.over:
		return 0
	case d.ReplicaFetchBytes <= 0:
		return abortset.DefaultReplicaFetchBytes - d.bytes
	default:
		return d.ReplicaFetchBytes - d.bytes
	}
}

// CertainEnd returns the number of leading batches whose verdicts are certain. Any others begin
// with data of the doubtful transaction, and must not be delivered yet.
//
// batches is a response that d has observed to its end, and verdicts is from [abortset.Response.Judge].
// truncated is the size of the incomplete batch at the end of the response, or 0.
func (d *Doubt) CertainEnd(batches []abortset.Batch, verdicts []abortset.Verdict, truncated int) int {
	end := len(batches)
	if truncated >= d.Remaining() {
		return end
	}
	for i := len(batches) - 1; i >= 0; i-- {
		switch b := &batches[i]; {
		case i+1 < len(batches) && b.LastOffset+1 != batches[i+1].BaseOffset: // compaction may have removed a marker
			return end
		case b.Kind == abortset.Plain || b.Kind == abortset.OtherControl:
		case b.Kind == abortset.Transactional && (b.ProducerID != d.producer || verdicts[i] != abortset.Deliver):
			return len(batches)
		case b.Kind == abortset.Transactional:
			end = i
		case b.ProducerID == d.producer: // its latest marker
			return end
		}
	}
	return end
}
