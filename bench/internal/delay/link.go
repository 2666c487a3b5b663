package delay

import (
	"context"
	"io"
	"sync"
	"time"
)

// link limits the rate of the responses of all connections together. The zero value has no limit.
type link struct {
	mu             sync.Mutex
	bytesPerSecond float64
	busyUntil      time.Time
}

// LimitBandwidth limits the responses of all connections together. 0 is no limit.
func (p *Proxy) LimitBandwidth(bytesPerSecond float64) {
	p.link.mu.Lock()
	defer p.link.mu.Unlock()
	p.link.bytesPerSecond = bytesPerSecond
}

// reserve returns how many of n bytes to send next, and when.
func (l *link) reserve(n int64) (int64, time.Time) {
	const (
		pieceBytes = 64 << 10
		// A timer fires late. Without this credit, each piece would lose that time.
		credit = 2 * time.Millisecond
	)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.bytesPerSecond == 0 {
		return n, time.Time{}
	}
	n = min(n, pieceBytes)
	if earliest := time.Now().Add(-credit); l.busyUntil.Before(earliest) {
		l.busyUntil = earliest
	}
	l.busyUntil = l.busyUntil.Add(time.Duration(float64(n) / l.bytesPerSecond * float64(time.Second)))
	return n, l.busyUntil
}

func (l *link) copy(ctx context.Context, client io.Writer, broker io.Reader, size int64) error {
	for size > 0 {
		n, at := l.reserve(size)
		if wait := time.Until(at); wait > 0 {
			if _, err := take(ctx, time.After(wait)); err != nil {
				return err
			}
		}
		if _, err := io.CopyN(client, broker, n); err != nil { // on Linux a splice, which copies nothing
			return err
		}
		size -= n
	}
	return nil
}
