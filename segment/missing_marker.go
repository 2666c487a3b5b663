package segment

import (
	"fmt"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/internal/markerwait"
)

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

// markerProblem returns nil if b, a later batch of t's producer, can belong to t.
func (c *Classifier) markerProblem(t *Transaction, b *Batch) *Problem {
	evidence := markerwait.MarkerEvidenceOf(&abortset.Batch{Kind: b.Kind, ProducerEpoch: b.ProducerEpoch()}, t.lastEpoch, c.lastGap > t.LastOffset)
	if evidence == markerwait.NoEvidence {
		return nil
	}
	state := "may be missing"
	if evidence.Certain() {
		state = "is missing"
	}
	p := &Problem{
		File: b.File, Position: b.Position, Doubt: MissingMarker, Kind: KindMissingMarker,
		Reason: fmt.Sprintf("a marker %s: producer %d wrote offsets %d to %d in epoch %d, followed by %s of epoch %d at offset %d",
			state, t.ProducerID, t.firstSeen, t.LastOffset, t.lastEpoch, evidence, b.ProducerEpoch(), b.FirstOffset),
		Effect: "the broker waits for the producer's next marker and applies that, so consumers may receive aborted records or skip committed ones",
		Repair: "compare the replicas with rcc check audit --replicas, and see docs/kafka-faults.md#a-lost-marker",
	}
	if evidence == markerwait.OtherEpoch {
		p.AllReplicas = true
		p.Repair = "every replica has the same log, so find the transaction's outcome; see docs/kafka-faults.md#a-marker-that-is-never-written"
	}
	if evidence.Certain() && c.verifying {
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
