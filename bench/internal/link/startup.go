package link

import (
	"encoding/binary"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// startup times a Kafka client's first connection and first Fetch request.
type startup struct {
	mu                 sync.Mutex
	connected, fetched time.Time
}

// observe inspects an IP packet from the client. It relies on each request to start a segment.
func (s *startup) observe(packet []byte) {
	const ipv4, tcp, syn = 4, 6, 0x02
	if packet[0]>>4 != ipv4 || packet[9] != tcp {
		return
	}
	segment := packet[4*(packet[0]&0x0f):]
	request := segment[4*(segment[12]>>4):]
	isFetch := len(request) >= 6 && kmsg.Key(binary.BigEndian.Uint16(request[4:])) == kmsg.Fetch
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.connected.IsZero() && segment[13]&syn != 0:
		s.connected = time.Now()
	case !s.connected.IsZero() && s.fetched.IsZero() && isFetch:
		s.fetched = time.Now()
	}
}

func (s *startup) take() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	elapsed := max(0, s.fetched.Sub(s.connected))
	s.connected = time.Time{}
	s.fetched = time.Time{}
	return elapsed
}
