package rckafkago

import "time"

// Suspend makes the reader's clock take the next d for a suspension. Virtual time cannot stop goroutines, so the
// caller must also keep the brokers from responding.
func (r *Reader) Suspend(d time.Duration) {
	c := r.monitor.clock
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		c.mu.Lock()
		c.readAt = time.Now().Add(-2 * maxClockGap)
		c.mu.Unlock()
	}
}
