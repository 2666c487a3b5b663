// Package readahead is the policy for reading a backlog over extra connections to a broker.
// It does no I/O and reads no clock.
//
// A broker's send buffer limits each connection to a fixed number of bytes per round trip,
// and a broker serves a connection's requests one at a time. So only more connections make
// a distant or slow broker faster.
//
//   - [Gate] decides when a run of read-ahead starts, and how much it may waste.
//   - [Pace] sets a run's connections and request size, and ends it if it gains nothing.
//   - [Plan] divides one partition's backlog into ranges.
//   - [Pool] shares the memory of all runs in a process.
package readahead

// RangeBytes is the default size of a range. Records pin their whole response, so it stays
// close to the size of an ordinary one.
const RangeBytes = 2 << 20

// The window has a range for each connection, within these bounds. An application may stop
// polling at any time, and has then downloaded a window in vain.
const minWindowRanges, maxWindowRanges = 8, 16

// Limits bound the read-ahead from one broker. All thresholds in bytes scale with Range.
type Limits struct {
	Connections int
	Range       int64 // the usual size of a request, in bytes
	Request     int64 // the largest
	Window      int64 // bytes in flight, cached, or waiting for polls
}

// NewLimits returns the limits for requests of at most request bytes, and a window of at
// most window bytes.
func NewLimits(connections int, request, window int64) Limits {
	size := min(RangeBytes, request)
	ranges := min(max(int64(connections), minWindowRanges), maxWindowRanges)
	l := Limits{Connections: connections, Range: size, Request: request, Window: ranges * size}
	return l.Within(window)
}

// Within returns the limits with a window of at most the given bytes.
func (l Limits) Within(window int64) Limits {
	l.Window = min(l.Window, window)
	l.Connections = int(min(int64(l.Connections), l.Window/l.MinBacklog()))
	return l
}

// Enabled reports whether the limits allow any read-ahead.
func (l Limits) Enabled() bool { return l.Connections > 0 }

// MinRange returns the size of the smallest range, and of the smallest response that is
// worth measuring.
func (l Limits) MinRange() int64 { return max(1, l.Range/8) }

// MinBacklog returns the smallest backlog of a partition that is read ahead. It is also the
// window that each connection needs.
func (l Limits) MinBacklog() int64 { return max(1, l.Range/2) }

// Partitions returns how many partitions are read ahead at once. With more, each would get
// fewer bytes per round trip than on the ordinary connection.
func (l Limits) Partitions() int {
	return int(min(int64(2*l.Connections), max(1, l.Window/l.MinBacklog())))
}

// Queued returns the bytes that may wait for polls before another range leaves the cache.
func (l Limits) Queued() int64 { return min(3*l.Range, max(1, l.Window/2)) }

// minRun returns the smallest backlog that is worth opening connections.
func (l Limits) minRun() int64 { return 4 * l.Range }
