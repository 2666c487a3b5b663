package segment

import (
	"fmt"

	"example.com/readcommitted/abortset"
)

// markerEvidence returns what b, a later batch of t's producer, shows about t's marker. It
// is empty if b can belong to t.
//
// A transaction's data has one epoch, and its marker has that epoch or the next. The cleaner
// empties or removes a marker only after all of its data. But a replica that is away
// meanwhile keeps the data, and never gets the marker.
//
// Source: CleanedTransactionMetadata, ProducerAppendInfo.
func (c *Classifier) markerEvidence(t *Transaction, b *Batch) (evidence string, certain bool) {
	rise := int(b.ProducerEpoch()) - int(t.lastEpoch)
	switch {
	case b.Kind == abortset.EmptyControl:
		return "an emptied marker", true
	case c.lastGap < t.LastOffset: // no marker was removed
	case b.Kind == abortset.Transactional && rise > 0:
		return "a gap and data", true
	case b.Kind == abortset.Commit && rise > 1:
		return "a gap and a commit marker", true
	case b.Kind == abortset.Abort && rise > 1: // Kafka 4.0.0 raises the epoch twice when it fences
		return "a gap and an abort marker", false
	}
	return "", false
}

// checkMarker keeps b from continuing or ending a transaction whose marker is missing.
func (c *Classifier) checkMarker(b *Batch) error {
	t := c.open[b.ProducerID()]
	if t == nil || t.Records == 0 {
		return nil
	}
	if t.MarkerProblem == nil {
		t.MarkerProblem = c.markerProblem(t, b)
	}
	if t.MarkerProblem == nil || b.Count == 0 || b.Kind == abortset.Plain || b.Kind == abortset.OtherControl {
		return nil
	}
	c.replace(t, b)
	return c.emit(t)
}

func (c *Classifier) markerProblem(t *Transaction, b *Batch) *Problem {
	evidence, certain := c.markerEvidence(t, b)
	if evidence == "" {
		return nil
	}
	state := "may be missing"
	if certain {
		state = "is missing"
	}
	p := &Problem{
		File: b.File, Position: b.Position, Doubt: MissingMarker, Kind: KindMissingMarker,
		Reason: fmt.Sprintf("a marker %s: producer %d wrote offsets %d to %d in epoch %d, followed by %s of epoch %d at offset %d",
			state, t.ProducerID, t.firstSeen, t.LastOffset, t.lastEpoch, evidence, b.ProducerEpoch(), b.FirstOffset),
		Effect: "this replica waits for the producer's next marker and applies that, so consumers may receive aborted records or skip committed ones",
		Repair: "compare the replicas with rcc check audit --replicas, and see docs/kafka-faults.md#a-lost-marker",
	}
	if certain && c.verifying {
		p.Corrupt = true
		p.Doubt = 0
	}
	return p
}

// replace begins the transaction of b in t's place. The broker takes the two for one, so
// the LSO stays where t holds it.
func (c *Classifier) replace(t *Transaction, b *Batch) {
	next := c.begin(t.ProducerID, b.ProducerEpoch(), b.FirstOffset)
	next.adopted = next.FirstOffset - t.openSince()
	c.linkAfter(t, next)
	c.unlink(t)
}
