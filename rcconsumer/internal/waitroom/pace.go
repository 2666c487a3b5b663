package waitroom

import "time"

// Turns give records to only a few partitions at a time. An application that handles its partitions in parallel would
// be as slow as those few, and a slow one would leave the others without a record for minutes. So there are turns
// only while the application waits for the link. Otherwise that has time to spare for a second download.

const (
	paceWindow = time.Second
	// An application is slow if it has waited for records for less than this part of a window.
	minWaited = 1.0 / 32
)

// Pace measures the application. The zero value takes it for fast.
type Pace struct{ waited waitShare }

// Slow reports whether the application is the bottleneck. waited is the total time that it has waited for records.
func (p *Pace) Slow(now time.Time, waited time.Duration) bool {
	return p.waited.below(minWaited, now, waited, paceWindow)
}

// waitShare compares the growth of a total waiting time with that of the clock.
type waitShare struct {
	at       time.Time     // the start of the window, or zero
	total    time.Duration // at that time
	wasBelow bool          // in the previous window
}

// below reports whether the latest whole window had less than a share of waiting. It is false during the first.
func (w *waitShare) below(share float64, now time.Time, total, window time.Duration) bool {
	if elapsed := now.Sub(w.at); elapsed >= window {
		w.wasBelow = !w.at.IsZero() && (total-w.total).Seconds() < share*elapsed.Seconds()
		w.at = now
		w.total = total
	}
	return w.wasBelow
}
