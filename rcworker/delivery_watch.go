package rcworker

import (
	"time"

	"example.com/readcommitted/internal/produced"
)

// deliveryWatch notices for Health whether the awaited records of a ledger leave the buffer. It is guarded by Worker.mu.
type deliveryWatch struct {
	ledger     *produced.Ledger
	fewest     int       // the lowest number of awaited records since seal
	progressAt time.Time // when fewest last fell
	slowAt     time.Time // the latest progress that has ended a long wait; see isSlow
}

// seal awaits the records that are buffered now. None may be awaited.
func (d *deliveryWatch) seal() {
	d.ledger.Seal()
	d.fewest = d.ledger.Awaited()
	d.progressAt = time.Now()
}

// noteProgress notices that awaited records have left the buffer.
func (d *deliveryWatch) noteProgress() {
	if awaited := d.ledger.Awaited(); awaited < d.fewest {
		d.fewest = awaited
		now := time.Now()
		if now.Sub(d.progressAt) > problemDelay/2 {
			d.slowAt = now
		}
		d.progressAt = now
	}
}

// follow is the tick of a watch for which no marks wait.
func (d *deliveryWatch) follow() {
	d.noteProgress()
	if d.fewest == 0 {
		d.seal()
	}
}

// waitingSince returns the time of the latest progress, or the zero time if no record is awaited.
func (d *deliveryWatch) waitingSince() time.Time {
	if d.ledger.Awaited() == 0 {
		return time.Time{}
	}
	return d.progressAt
}

// isSlow reports whether records have lately arrived after a long wait. One request has a batch of each partition, so on a
// narrow link no record arrives for seconds, although the outputs make progress.
func (d *deliveryWatch) isSlow() bool { return time.Since(d.slowAt) < quotaWait }
