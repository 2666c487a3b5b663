package consume

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/rcconsumer"
)

// The consumer holds a partition at a batch whose marker is missing. If that ended the read, the other partitions would
// stop too, and then each member that takes the partition over. So the read goes on, and a bounded one fails at its end.
//
// A held partition is not paused, and its position is checked in each sweep, because under --require-markers the
// marker may still come, and no poll error announces that hold.

// hold is the state of a partition that is held inside its range.
type hold struct {
	rcconsumer.Anomaly
	reported time.Time
}

func asHold(err error) (rcconsumer.Anomaly, bool) {
	if stop, ok := errors.AsType[*rcconsumer.AnomalyError](err); ok {
		return stop.Anomaly, stop.Anomaly.Kind == rcconsumer.AnomalyKindUndecidable
	}
	return rcconsumer.Anomaly{}, false
}

// heldFrom reports whether a partition is held at or after an offset. Its position may then stay in a gap below that.
func heldFrom(pos rcconsumer.Position, offset int64) bool {
	at, held := asHold(pos.Hold)
	return held && at.Offset >= offset
}

// updateHold follows a partition's position.
func (r *reader) updateHold(p *partitionState, pos rcconsumer.Position) {
	at, held := asHold(pos.Hold)
	switch {
	case !held, !p.active(), p.unassigned, p.awaitsEnd && !p.seeksUntil: // the read needs no record at the position, or the marker has come
		p.hold = nil
		return
	case r.remaining == 0: // a new hold has kept nothing from the read
		return
	case p.hold == nil || p.hold.Offset != at.Offset:
		p.hold = &hold{Anomaly: at}
	}
	if r.onHold != nil && time.Since(p.hold.reported) >= repeatAfter {
		p.hold.reported = time.Now()
		r.onHold(p.hold)
	}
}

// addHeldToFailures follows a read that has finished.
func (r *reader) addHeldToFailures() {
	for _, p := range r.partitions {
		if p.hold != nil {
			r.failures.Add(&cli.UndecidedError{Err: fmt.Errorf("%s was not read to its end, because it is held at offset %d", p.name(), p.hold.Offset)})
		}
	}
}

var optionsAsFlags = strings.NewReplacer("TrustAbortedList", "--trust-aborted-list", "RequireMarkers", "--require-markers")

func (h *hold) String() string {
	return fmt.Sprintf("%s/%d is held at offset %d, where a transaction of producer %d has no marker: %s",
		h.Topic, h.Partition, h.Offset, h.ProducerID, optionsAsFlags.Replace(h.Detail))
}
