package wire

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Exchange is a request and its response or error.
type Exchange struct {
	Broker  int32  // node ID or Bootstrap
	Address string // host:port
	Conn    uint64 // connection ID, unique within a Client

	Sent, Received time.Time // Received is zero if no read was attempted
	Request        kmsg.Request
	Response       kmsg.Response // nil if Err is set
	Bytes          []byte        // raw response body, even if malformed
	Err            error         // transport or decoding error
}

// Took returns the round-trip time.
func (e *Exchange) Took() time.Duration { return e.Received.Sub(e.Sent) }

// ThrottleMillis returns the throttle time in the response, or 0.
func (e *Exchange) ThrottleMillis() int32 {
	if throttled, ok := e.Response.(kmsg.ThrottleResponse); ok && e.Response != nil {
		millis, _ := throttled.Throttle()
		return millis
	}
	return 0
}

// Throttled reports whether the broker throttled the request. A throttled Fetch
// response is empty regardless of the log's content.
func (e *Exchange) Throttled() bool { return e.ThrottleMillis() > 0 }
