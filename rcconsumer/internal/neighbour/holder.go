package neighbour

import (
	"fmt"
	"slices"
	"time"
)

const (
	// An extra login follows any other login of the process to that broker by one of these. A
	// small managed broker may allow only four SASL logins a second, for all its clients.
	loginInterval     = 250 * time.Millisecond
	saslLoginInterval = time.Second
	// quickLoginInterval replaces loginInterval after a login that took less than quickLogin, so the
	// broker is near and not busy. On a distant link it would open connections before a run can tell
	// that they gain nothing.
	quickLoginInterval = 100 * time.Millisecond
	quickLogin         = 10 * time.Millisecond

	// loginsPerConnection bounds the logins of a holder in any minute, for each connection that
	// it may have.
	loginsPerConnection = 2

	// probeInterval is how often a holder closes one connection. If a client of another process
	// waits for it, the holder's next login is slow, and it gives way. Nothing else reveals
	// that client.
	probeInterval = 20 * time.Second
)

// Holder accounts for the extra connections of one consumer to one broker. It is safe for
// concurrent use.
type Holder struct {
	p    *Process
	sasl bool

	// These are guarded by p.mu.
	broker      *broker // nil unless the holder has joined
	connections int     // including one that is opening
	since       time.Time
	probedAt    time.Time   // not before since, which is when connections last left 0
	logins      []time.Time // of the last minute
}

// NewHolder returns a holder for a consumer that uses SASL or not.
func (p *Process) NewHolder(sasl bool) *Holder { return &Holder{p: p, sasl: sasl} }

// interval returns the time between two logins. The caller holds p.mu.
func (h *Holder) interval() time.Duration {
	switch latest := h.broker.recent[1]; {
	case h.p.LoginInterval > 0:
		return h.p.LoginInterval
	case h.sasl:
		return saslLoginInterval
	case 0 < latest && latest < quickLogin:
		return quickLoginInterval
	default:
		return loginInterval
	}
}

// Join claims a share of the connections to an address. The other methods require it.
func (h *Holder) Join(address string, now time.Time) {
	h.p.mu.Lock()
	defer h.p.mu.Unlock()
	h.broker = h.p.broker(address, now)
	h.broker.holders++
	h.p.holders.Add(1)
}

// Leave undoes Join. The holder has no connections.
func (h *Holder) Leave() {
	h.p.mu.Lock()
	defer h.p.mu.Unlock()
	h.broker.holders--
	h.p.holders.Add(-1)
	h.broker = nil
}

// Share returns the most connections that the holder may keep.
func (h *Holder) Share() int {
	h.p.mu.Lock()
	defer h.p.mu.Unlock()
	share := maxConnections / int(h.p.holders.Load())
	if h.broker.limit > 0 {
		share = min(share, h.broker.limit/h.broker.holders)
	}
	return max(MinConnections, share)
}

// Admit adds a connection, for a holder that may have limit of them. If it is refused, wait is
// the time until the next login is due, or 0 if something else prevents it.
func (h *Holder) Admit(limit int, now time.Time) (admitted bool, wait time.Duration) {
	h.p.mu.Lock()
	defer h.p.mu.Unlock()
	b := h.broker
	b.advance(now)
	h.logins = slices.DeleteFunc(h.logins, func(t time.Time) bool { return now.Sub(t) > time.Minute })
	needed := slots(h.connections+1) - slots(h.connections)
	full := h.p.slots+needed > maxConnections || (b.limit > 0 && b.slots+needed > b.limit)
	if full || len(b.pending) > 0 || len(h.logins) >= loginsPerConnection*limit {
		return false, 0
	}
	if wait := b.nextLogin(h.interval()).Sub(now); wait > 0 {
		return false, wait
	}
	if h.connections == 0 {
		h.since = now
		h.probedAt = now
	}
	b.lastLogin = now
	h.logins = append(h.logins, now)
	h.add(1)
	return true, 0
}

// Release undoes one Admit.
func (h *Holder) Release() {
	h.p.mu.Lock()
	defer h.p.mu.Unlock()
	h.add(-1)
}

func (h *Holder) add(n int) {
	added := slots(h.connections+n) - slots(h.connections)
	h.connections += n
	h.broker.connections += n
	h.broker.slots += added
	h.p.slots += added
}

// slots returns the part of a limit that a holder's connections take. The first reserves the
// second, or many holders would each end up with a useless one.
func slots(connections int) int {
	if connections == 0 {
		return 0
	}
	return max(MinConnections, connections)
}

// Refuse records a connection that the broker has dropped right after its login.
func (h *Holder) Refuse(err error, now time.Time) {
	h.p.mu.Lock()
	defer h.p.mu.Unlock()
	h.broker.fail(err, true, now)
}

// TakeProbe reports whether the holder must close a connection now, to open it again.
func (h *Holder) TakeProbe(now time.Time) bool {
	h.p.mu.Lock()
	defer h.p.mu.Unlock()
	if h.connections < MinConnections || now.Sub(h.probedAt) < probeInterval {
		return false
	}
	h.probedAt = now
	return true
}

// GiveWay returns an error if the holder must close all its connections, because a login has
// failed or been slow since it opened the first.
//
// others holds the addresses of the consumer's seeds and brokers. A proxy or a limit of the host
// may cover them all, so the first failure of a series there counts too. The later ones do not:
// a broker that stays down must not stop the read-ahead from the others.
func (h *Holder) GiveWay(others []string, now time.Time) error {
	h.p.mu.Lock()
	defer h.p.mu.Unlock()
	if h.connections == 0 {
		return nil
	}
	h.broker.advance(now)
	if !h.broker.failedAt.Before(h.since) {
		return h.broker.failure
	}
	for _, address := range others {
		b := h.p.brokers[address]
		if b == nil {
			continue
		}
		b.advance(now)
		if !b.failingSince.Before(h.since) {
			h.broker.notBefore = later(h.broker.notBefore, now.Add(quietPeriod))
			return fmt.Errorf("%s: %w", address, b.failure)
		}
	}
	return nil
}
