package link

import "time"

// queueBytes is the capacity of the queue before a limited link: 26 ms at 10 MB/s, and
// about 1 s at 250 kB/s.
const queueBytes = 256 << 10

// queue is a drop-tail queue for one direction.
type queue struct {
	drained time.Time // when the last admitted packet has left the queue
}

// admit returns when a packet arrives at the other end, or false if the queue is full.
func (q *queue) admit(now time.Time, size int, c Conditions) (due time.Time, ok bool) {
	if c.Rate == 0 {
		return now.Add(c.RTT / 2), true
	}
	wait := max(0, q.drained.Sub(now)) + c.transmission(size)
	if wait > c.transmission(queueBytes) {
		return time.Time{}, false
	}
	q.drained = now.Add(wait)
	return q.drained.Add(c.RTT / 2), true
}

func (c Conditions) transmission(bytes int) time.Duration {
	return time.Duration(bytes) * time.Second / time.Duration(c.Rate)
}
