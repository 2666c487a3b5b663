package model

import "fmt"

// MonotonicityChecker checks the invariants that compare consecutive Fetch responses: U10,
// and U1 under load. Each connection's responses must be checked in the order
// received. The zero value is ready to use.
type MonotonicityChecker struct {
	last    map[streamKey]*FetchObservation
	firstHW map[streamKey]int64 // high watermark of each stream's first response
}

// streamKey identifies a sequence of responses whose offsets must not decrease:
// those from one leader on one connection. Offsets may decrease after a leader
// change, even if leadership returns to the same broker.
type streamKey struct {
	conn        uint64
	partition   Partition
	isolation   int8
	leaderEpoch int32
}

// Previous returns the response that Check would compare v with, or nil.
func (h *MonotonicityChecker) Previous(v *FetchObservation) *FetchObservation {
	return h.last[streamKey{v.Conn, v.Partition, v.Isolation, v.LeaderEpoch}]
}

// Check compares v with the previous response of its stream and reports whether
// there was one. It ignores responses from followers, because truncation can
// briefly lower a follower's LSO.
func (h *MonotonicityChecker) Check(v *FetchObservation) (out []Violation, compared bool) {
	if h.last == nil {
		h.last = map[streamKey]*FetchObservation{}
		h.firstHW = map[streamKey]int64{}
	}
	if v.Follower {
		return nil, false
	}
	h.dropOtherBrokers(v)
	key := streamKey{v.Conn, v.Partition, v.Isolation, v.LeaderEpoch}
	prev := h.last[key]
	if v.ErrorCode != 0 || v.HighWatermark < 0 {
		delete(h.last, key) // the broker may have lost leadership
		return nil, false
	}
	h.last[key] = v
	if prev == nil {
		h.firstHW[key] = v.HighWatermark
		return nil, false
	}
	out = checkMonotonic(prev, v, v.NewLeader && prev.HighWatermark <= h.firstHW[key])
	// The broker reads the high watermark before the LSO. The LSO may therefore
	// exceed the high watermark of the same response, but not of the next one.
	if v.Isolation == ReadCommitted && prev.LastStableOffset > v.HighWatermark {
		out = append(out, Violation{
			Invariant: RuleOrderedBounds, Severity: Failure, Offset: v.HighWatermark,
			Requirement: "the last stable offset never exceeds the high watermark of the next response",
			Consequence: "consumers see a last stable offset beyond the replicated data",
			Expected:    fmt.Sprintf("HW >= %d", prev.LastStableOffset),
			Observed:    fmt.Sprintf("HW %d after LSO %d", v.HighWatermark, prev.LastStableOffset),
		})
	}
	return out, true
}

// dropOtherBrokers discards other brokers' responses for v's partition, because
// leadership may change before those brokers respond again.
func (h *MonotonicityChecker) dropOtherBrokers(v *FetchObservation) {
	for key, other := range h.last {
		if key.partition == v.Partition && other.Broker != v.Broker {
			delete(h.last, key)
		}
	}
}

// checkMonotonic checks U10 for two consecutive responses.
//
// justElected means that the high watermark has not advanced since the leader
// was elected. The LSO may decrease in that state. When an Apache Kafka follower
// truncates (UnifiedLog.truncateTo), it rebuilds producer state without regard
// to the high watermark. Transactions that ended below the high watermark are
// then treated as unreplicated until it advances, and the broker's first append
// as leader moves the LSO back to the oldest of them.
func checkMonotonic(prev, v *FetchObservation, justElected bool) []Violation {
	var out []Violation
	check := func(name string, old, current int64) {
		if current >= old || current < 0 {
			return
		}
		out = append(out, Violation{
			Invariant: RuleMonotonicBounds, Severity: Failure, Offset: current,
			Requirement: "the log start offset, last stable offset and high watermark never decrease on one connection to one leader",
			Consequence: "positions and lag may move backwards, and consumers may reset their offsets or read duplicates",
			Expected:    fmt.Sprintf("%s >= %d", name, old),
			Observed:    fmt.Sprintf("%s %d", name, current),
		})
	}
	check("HW", prev.HighWatermark, v.HighWatermark)
	check("log start offset", prev.LogStartOffset, v.LogStartOffset)
	if v.Isolation == ReadCommitted && !justElected {
		// Apache Kafka (UnifiedLog.lastStableOffset) reads the high watermark twice.
		// If it advances between the reads, the reported LSO can skip an open
		// transaction. Such an LSO exceeds the high watermark of the same response,
		// so use the lower of the two as the baseline.
		check("LSO", min(prev.LastStableOffset, prev.HighWatermark), v.LastStableOffset)
	}
	return out
}
