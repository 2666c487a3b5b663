package localkafka

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"
)

// Broker ports lie below the ephemeral ranges of Linux (from 32768) and macOS
// (from 49152). While a broker is down, an outgoing connection could take an
// ephemeral port, and a client that dials the broker could even connect to
// itself.
const (
	firstPort = 20000 // inclusive
	lastPort  = 32000 // exclusive
)

var errNoPorts = errors.New("localkafka: no free loopback ports")

// reservation holds a file lock per port for the lifetime of a cluster. The
// locks stop other localkafka processes from taking a port while its broker is
// down.
type reservation struct {
	ports []int

	mu      sync.Mutex
	unlocks []func()
}

func reservePorts(n int) (*reservation, error) {
	cache, err := cacheDir()
	if err != nil {
		return nil, err
	}
	dir := filepath.Join(cache, "ports")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, fmt.Errorf("localkafka: %w", err)
	}
	r := &reservation{}
	span := lastPort - firstPort
	start := rand.IntN(span)
	for i := 0; i < span && len(r.ports) < n; i++ {
		port := firstPort + (start+i)%span
		unlock, ok := tryLockFile(filepath.Join(dir, strconv.Itoa(port)))
		if !ok {
			continue
		}
		if !isFree(port) {
			unlock()
			continue
		}
		r.ports = append(r.ports, port)
		r.unlocks = append(r.unlocks, unlock)
	}
	if len(r.ports) < n {
		r.release()
		return nil, errNoPorts
	}
	return r, nil
}

// ReservePort returns a free loopback port. Until release is called, no other reservation
// gets it, and neither does a socket that lets the kernel choose its port.
func ReservePort() (port int, release func(), err error) {
	r, err := reservePorts(1)
	if err != nil {
		return 0, nil, err
	}
	return r.ports[0], r.release, nil
}

// extend reserves one more port.
func (r *reservation) extend() (int, error) {
	port, release, err := ReservePort()
	if err != nil {
		return 0, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unlocks = append(r.unlocks, release)
	return port, nil
}

// release unlocks the ports. It does nothing on a nil reservation.
func (r *reservation) release() {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, unlock := range r.unlocks {
		unlock()
	}
	r.unlocks = nil
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
