package fetchsched

import "time"

// Limit is the lowest of several limits, and the first rule that has that value.
type Limit[T ~int64] struct {
	Value T
	Why   Reason
}

func (l *Limit[T]) lower(value T, why Reason) {
	if value < l.Value {
		*l = Limit[T]{value, why}
	}
}

// Request holds the limits of a Fetch.
type Request struct {
	MaxWait                  Limit[time.Duration]
	MaxBytes, PartitionBytes Limit[int64] // a broker exceeds them to return one batch
	// EarnedBytes is the highest limit that a partition can earn, if an eviction has lowered PartitionBytes.
	EarnedBytes int64
	MinBytes    int64
	Timeout     time.Duration // for the whole response
	// ReadTime is how long the broker may take to read, if the request does not wait for new records; see Wait.
	ReadTime time.Duration

	// Interruptible is set if a change must cancel the request.
	Interruptible bool
	// Reserved is the size above which the response is oversized. It is at least MaxBytes.
	Reserved int64
}

const (
	// MaxLongPoll caps kgo.FetchMaxWait, which may be hours. It bounds how long a routine move to
	// another replica waits for the request in flight.
	MaxLongPoll = 5 * time.Second
	// backoffPoll bounds how long a partition waits for that request after its backoff.
	backoffPoll = 500 * time.Millisecond
	// maxLivePoll bounds how long a backlog waits for a LivePoll once the buffer has room.
	maxLivePoll = 500 * time.Millisecond
	// readAheadPoll bounds the wait of a partition that read-ahead returns, which it may do at any
	// time. Interrupting a long poll instead would close the connection.
	readAheadPoll = 100 * time.Millisecond
	// shortPoll is a wait that is not worth interrupting.
	shortPoll = 20 * time.Millisecond
	// Nor is a wait of reconnectRoundTrips: on average, its response comes before a new connection is ready.
	reconnectRoundTrips = 3
	// These are the values of Request.ReadTime, for records that exist and for those that have just been written.
	// They are short, because a broker that ignores the minimum bytes waits that long if it has no records.
	storedReadTime, recentReadTime = 500 * time.Millisecond, 10 * time.Millisecond

	// kgoMaxWait is kgo's default for FetchMaxWait, which it adds to the timeout. A shorter max wait
	// must not leave a slow link less time than it has with kgo.
	kgoMaxWait = 5 * time.Second
	// minLinkPartitions is the number of backlogs from which ReadAhead.LinkBytes applies. The limit
	// per partition keeps a response for fewer small enough.
	minLinkPartitions = 3
)

// Shape returns the request for the plan, given the bytes that the budget has granted.
func (s *Schedule) Shape(granted int64) Request {
	reserved := s.reservation(s.plan.scope)
	reserved.lower(granted, BudgetLeft)
	req := Request{
		MaxWait:        s.maxWait(),
		MaxBytes:       s.maxBytes(reserved),
		PartitionBytes: s.partitionBytes(reserved),
		Timeout:        s.timeout(),
		ReadTime:       s.readTime(),
		Reserved:       reserved.Value,
	}

	req.EarnedBytes = req.PartitionBytes.Value
	// Below the size of a batch, a whole response would have only one.
	if share := s.snap.Buffer.PartitionShare; share > 0 {
		req.PartitionBytes.lower(max(share, s.plan.batchBytes*5/4, s.plan.earned), AfterEviction)
	}
	req.MinBytes = s.minBytes(&req)

	req.Interruptible = s.mayIdle() && req.MaxWait.Value > max(shortPoll, reconnectRoundTrips*s.snap.RoundTrip)
	if req.Interruptible && (s.changed() || !s.snap.Changes.mayInterrupt(s.snap.Now)) {
		// No interrupt would end this long poll, so a seek or a new partition would wait for all of it.
		req.Shorten()
	}
	return req
}

// Wait returns the max wait and the minimum bytes to send. A broker may take the max wait as the time limit
// for a read from remote storage, so a wait of 0 could fail forever. A minimum of 0 bytes also gets a response at once.
func (r *Request) Wait() (maxWait time.Duration, minBytes int64) {
	if r.MaxWait.Value < time.Millisecond {
		return r.ReadTime, 0
	}
	return r.MaxWait.Value, r.MinBytes
}

func (s *Schedule) readTime() time.Duration {
	if plan := &s.plan; plan.backlogs+plan.unknownEnds > 0 || plan.Dedicated() || plan.failing {
		return storedReadTime
	}
	return recentReadTime
}

// LimitOf returns the limit of a partition, given its Partition.Earned. Some brokers
// reject one above that of the request.
func (r *Request) LimitOf(earned int64) int64 {
	return min(r.MaxBytes.Value, max(r.PartitionBytes.Value, min(earned, r.EarnedBytes)))
}

// Raise returns the limit of a partition that takes the shares of others, if no rule has lowered that of the option.
func (r *Request) Raise(limit, to int64) int64 {
	if r.PartitionBytes.Why != OptionPartitionBytes {
		return limit
	}
	return max(limit, min(to, r.MaxBytes.Value))
}

// Shorten turns an Interruptible request into a short poll. The fetcher calls it too, if a change
// has followed the snapshot.
func (r *Request) Shorten() {
	r.MaxWait.lower(shortPoll, Changing)
	r.Interruptible = false
}

// timeout returns the time that kgo would allow. Each TooSlow outcome after an earlier timeout
// doubles it, up to six times, because one batch may be too large. Each fast response undoes one.
func (s *Schedule) timeout() time.Duration {
	return s.recovery.Timeout(s.snap.TimeoutOverhead + max(s.snap.MaxWait, kgoMaxWait))
}

// mayIdle reports whether the broker may hold the request for its whole max wait.
func (s *Schedule) mayIdle() bool {
	return s.plan.backlogs == 0 || (s.snap.MinBytes > 1 && !s.plan.alternates() && !s.plan.overdue)
}

// reservation returns the size limits that are known before the plan.
func (s *Schedule) reservation(scope Scope) Limit[int64] {
	size := Limit[int64]{s.snap.MaxBytes, OptionMaxBytes}
	size.lower(s.snap.bufferShare(), BufferShare)
	size.lower(s.snap.prefetchShare(), PrefetchShare)
	// A timeout leaves a quarter of the largest response that the request allowed, but at least
	// 16 KiB. Each large, fast response doubles that again.
	size.lower(s.recovery.MaxBytes(), AfterTimeout)
	switch scope {
	case LivePoll:
		size.lower(maxLiveBytes, OnlyLive)
	case LiveCheck:
		size.lower(maxLiveBytes, CheckingLive)
	case MarkerRead:
		size.lower(maxMarkerReadBytes, ReadingToMarker)
	case AllPartitions:
	}
	return size
}

func (s *Schedule) maxBytes(size Limit[int64]) Limit[int64] {
	ahead, plan := &s.snap.ReadAhead, &s.plan
	if ahead.QuotaBytes > 0 && plan.backlogs > 0 {
		size.lower(ahead.QuotaBytes, QuotaUsedUp)
	}
	// An application that has chosen a size keeps it.
	if ahead.LinkBytes > 0 && plan.backlogs+plan.unknownEnds >= minLinkPartitions && s.snap.MaxBytes == DefaultMaxBytes {
		size.lower(ahead.LinkBytes, MeasuringLink)
	}
	return size
}

func (s *Schedule) partitionBytes(reserved Limit[int64]) Limit[int64] {
	size := Limit[int64]{s.snap.PartitionBytes, OptionPartitionBytes}
	size.lower(reserved.Value, reserved.Why)
	// Under PrefetchBytes one partition can fill the response, and the others would wait long for a
	// slow application. Each share may end in a truncated batch, so it has room for two.
	if plan := &s.plan; s.sharesResponse() && !plan.scope.LiveOnly() && plan.batchBytes > 0 {
		size.lower(max(reserved.Value/int64(max(1, plan.backlogs)), 2*plan.batchBytes), SharedResponse)
	}
	if plan := &s.plan; s.snap.ExtraPrefetchBytes > 0 { // the application may slow down with this response in the buffer
		size.lower(max(reserved.Value/int64(max(1, plan.backlogs)), 2*plan.batchBytes, minGrownPartitionBytes), SharedResponse)
	}
	if s.plan.peek {
		size.lower(1, Probing)
	}
	return size
}

func (s *Schedule) sharesResponse() bool { return s.snap.PrefetchBytes > 0 && s.wasSlow }

func (s *Schedule) minBytes(req *Request) int64 {
	switch {
	case s.plan.alternates(): // the others wait for this request
		return min(s.snap.MinBytes, 1)
	case s.plan.overdue: // its records have already waited for the minimum once
		return min(s.snap.MinBytes, 1)
	case s.snap.PrefetchBytes == 0 && !s.loweredBelowMinBytes(req):
		return s.snap.MinBytes
	case s.plan.backlogs > 0: // small responses split a backlog, and its last piece must not wait
		return 1
	default: // the broker would wait for more than the response can hold
		return min(s.snap.MinBytes, req.MaxBytes.Value, req.PartitionBytes.Value)
	}
}

// loweredBelowMinBytes reports whether a limit of the consumer's own may keep a response below kgo.FetchMinBytes.
// Where kgo's options alone do that, the request waits, as in kgo.
func (s *Schedule) loweredBelowMinBytes(req *Request) bool {
	least := min(s.snap.MinBytes, s.snap.MaxBytes)
	return req.MaxBytes.Value < least || req.PartitionBytes.Value < min(least, s.snap.PartitionBytes)
}

func (s *Schedule) maxWait() Limit[time.Duration] {
	plan := &s.plan
	wait := Limit[time.Duration]{s.snap.MaxWait, OptionMaxWait}
	wait.lower(MaxLongPoll, LongestPoll)

	switch {
	case plan.probe, plan.postponedProbe: // probes alternate with the other partitions
		wait.lower(0, Probing)
	case plan.lookAhead, plan.skippedLookAhead && !plan.HasBacklog():
		wait.lower(0, LookingAhead)
	case plan.responseAwaited: // a long poll would hide a recreated topic, or delay CaughtUp
		wait.lower(0, Confirming)
	case plan.skippedFull: // a poll may make room at any time
		wait.lower(0, PartitionFull)
	case s.oversized > 0 && plan.backlogs == 0: // a long poll would tie up the large reservation
		wait.lower(0, AfterOversized)
	case plan.scope == LiveCheck:
		wait.lower(0, CheckingLive)
	case plan.scope == LivePoll && s.markerReadDue(): // they alternate
		wait.lower(0, ReadingToMarker)
	case plan.scope == LivePoll: // the backlog waits for it, so it must end well before the application runs dry
		wait.lower(min(s.slowFor()/2, maxLivePoll), OnlyLive)
	}

	if s.snap.Deferred { // the next record may be close, and an early empty response would delay it
		wait.lower(shortPoll, Confirming)
	}
	if plan.skippedTurn { // it may come at any time, and an interrupt would close the connection
		wait.lower(shortPoll, AwaitingTurn)
	}
	if !plan.retryAt.IsZero() {
		wait.lower(backoffPoll, PartitionBackoff)
	}
	if plan.waits { // its next look-ahead follows this response
		wait.lower(backoffPoll, AwaitingMarker)
	}
	if !plan.lookAheadAt.IsZero() { // a broker counts whole milliseconds, and must not respond before that time
		wait.lower(max(0, plan.lookAheadAt.Sub(s.snap.Now)+time.Millisecond), AwaitingMarker)
	}
	if s.snap.ReadAhead.Running {
		wait.lower(readAheadPoll, ReadingAhead)
	}
	return wait
}
