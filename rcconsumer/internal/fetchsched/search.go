package fetchsched

import "time"

// A partition searches if its responses hold mostly one transaction whose outcome is in doubt. It
// returns nothing until it has read on to the marker, or for up to replica.fetch.max.bytes, so it gets
// a higher limit, as far as the link allows. An ordinary request has as many such partitions as fit the
// response and the memory for their copies. If others remain, requests of scope Search take turns with
// the ordinary ones. They end a few searches at a time: if all advanced in step, none would end before
// all had filled the memory.

const (
	// searchTurn is the time for which searches may keep the other partitions waiting, apart from round trips.
	searchTurn = 150 * time.Millisecond
	// Searches add at most minSearchBytes to a response, or as much as ordinary limits would give all
	// backlogs. The link may have slowed down since it was measured, and a quota shows only once it is exceeded.
	minSearchBytes = 2 << 20
	// maxSharedSearch is the largest step while backlogs share the responses for a slow application. A
	// search that wants more keeps no copy, because the others would wait for polls to take all its records.
	maxSharedSearch = 2 * FewBytes
	// A proxy or kgo.BrokerMaxReadBytes can fail a response for its size, and would fail each retry. So after
	// a request with a search has failed, all partitions keep their ordinary limits for ordinaryAfterFailure.
	ordinaryAfterFailure = time.Minute
)

// turn selects the scope of the next request for backlogs.
type turn uint8

const (
	// sharedTurn puts the searches into the ordinary requests. A plan that must skip one leads to searchesTurn.
	sharedTurn turn = iota
	// searchesTurn sends requests of scope Search. Records for a poll, a response without progress, or the
	// end of searchTurn lead to ordinaryTurn.
	searchesTurn
	// ordinaryTurn sends one request for AllPartitions, even if it skips searches. It leads to searchesTurn if it
	// has, and otherwise to sharedTurn.
	ordinaryTurn
)

// breadth says how many partitions search at once.
type breadth uint8

const (
	// allThatFit is as many as the response and the memory allow.
	allThatFit breadth = iota
	// onlyOne follows a response that was mostly searches, and so has left the application without records.
	// It lasts until one of them has ended.
	onlyOne
)

// searchTurns decides when and how much to search.
type searchTurns struct {
	turn    turn
	breadth breadth
	// ordinaryUntil is the end of ordinaryAfterFailure.
	ordinaryUntil time.Time

	// These describe the latest request for AllPartitions:
	beganAt    time.Time // its end, from which the turn is counted
	backlogs   int       // including skipped searches, and partitions with an unknown end
	spareBytes int64     // the unused part of its size limit

	linkBytes int64 // the size of a response that takes about a turn
	// latency is the time of the latest response to a search at the ordinary limit, or of a faster one
	// since. A slow broker would otherwise look like a slow link, and keep all searches small.
	latency time.Duration
}

// searchRoom is the bytes that a request has left for partitions that search.
type searchRoom struct {
	link     int64 // beyond the ordinary limits, unless the scope is Search
	response int64
	copies   int64
	shared   bool // see maxSharedSearch
	ordinary bool // see ordinaryAfterFailure
}

// addSearch reports whether the request gets a partition that searches, and sets its Search.Bytes to fit.
func (pl *Plan) addSearch(p *Partition) bool {
	room, search := &pl.search, &p.Search
	// The first partition of a Search is selected even without room. Otherwise no search could end and free any.
	first := pl.scope == Search && pl.partitions == 0
	if room.shared && search.Bytes > maxSharedSearch {
		search.Bytes = maxSharedSearch
		search.NoCopy = true
	}
	// Below the size of a batch, a broker returns records only for the first partition, so the others would not
	// advance.
	search.Bytes = max(search.Bytes, p.BatchBytes*5/4)

	onLink := search.Bytes
	switch {
	case first:
		onLink = min(search.Bytes, max(search.Limit, room.link))
		search.Bytes = onLink
	case pl.scope != Search:
		onLink = max(0, min(search.Bytes-search.Limit, room.link))
		search.Bytes = search.Limit + onLink
	}

	var copies int64
	if search.Bytes < search.Missing && !search.NoCopy {
		copies = search.Bytes
	}
	if !first && (onLink > room.link || search.Bytes > room.response || copies > max(0, room.copies)) {
		return false
	}

	room.link -= onLink
	room.response -= search.Bytes
	room.copies -= copies
	pl.searches++
	return true
}

// NewPlan is like the function, and gives the plan its room for probes and searches.
func (s *Schedule) NewPlan(scope Scope, parked bool) Plan {
	t, pl := &s.search, NewPlan(s.snap.Now, scope, parked)
	pl.noProbe = s.probeTurnOver()
	pl.leavesStalled = s.markers.mayExceedBudget() // otherwise that request may not be admitted
	pl.search = searchRoom{
		link:     min(t.linkBytes, max(minSearchBytes, int64(t.backlogs)*s.snap.PartitionBytes)),
		response: t.spareBytes, copies: s.snap.Buffer.UndecidedRoom, shared: s.sharesResponse(),
		ordinary: s.snap.Now.Before(t.ordinaryUntil),
	}

	switch {
	case t.breadth == onlyOne:
		pl.search.response = 0
	case scope == Search:
		pl.search.response = s.reservation(scope).Value
	case t.turn == ordinaryTurn: // the searches have just had the link
		pl.search.link = 0
	}
	return pl
}

// takingTurns reports whether searches are waiting, or have just had their turn.
func (t *searchTurns) takingTurns() bool { return t.turn != sharedTurn }

// planned passes the turn to the other scope if the plan is not to be sent.
func (t *searchTurns) planned(plan *Plan) {
	switch {
	case plan.scope == AllPartitions && plan.skippedSearches > 0 && (t.turn != ordinaryTurn || plan.empty()):
		// In ordinaryTurn the plan is sent, or searches would starve the other partitions. But an empty plan gets no
		// response that could pass the turn on.
		t.giveTurn(Search)
	case plan.scope == Search && plan.empty():
		// The searches have ended, as by a seek or a pause. Keeping their turn would stall all other partitions.
		t.giveTurn(AllPartitions)
	}
}

func (t *searchTurns) giveTurn(scope Scope) {
	t.turn = ordinaryTurn
	if scope == Search {
		t.turn = searchesTurn
	}
}

func (t *searchTurns) handled(plan *Plan, req *Request, r *Result) {
	if plan.scope == Search && r.Decided {
		t.breadth = allThatFit
	}

	switch {
	case plan.scope.LiveOnly():
		if r.Displaced { // live records still wait, so the turn has only one request
			t.beganAt = time.Time{}
		}
	case r.Throttle > 0 && r.Bytes == 0 && plan.backlogs > 0: // otherwise a quota could always hit the same scope
		t.giveTurn(plan.scope)
	case plan.scope == AllPartitions:
		t.handledOrdinary(plan, req, r)
	case r.Buffered || !r.Progressed || r.EndedAt.Sub(t.beganAt) >= searchTurn:
		// A long or stuck search must not starve the other partitions. Nor may searches alone fill the buffer.
		t.giveTurn(AllPartitions)
	}
}

func (t *searchTurns) handledOrdinary(plan *Plan, req *Request, r *Result) {
	t.turn = searchesTurn
	if plan.skippedSearches == 0 {
		t.turn = sharedTurn
		t.breadth = allThatFit
	}
	if r.Searched > r.Bytes/2 {
		t.breadth = onlyOne
	}

	t.beganAt = r.EndedAt
	t.backlogs = plan.backlogs + plan.unknownEnds + plan.skippedSearches
	t.spareBytes = req.MaxBytes.Value - r.Bytes
}

// measure updates linkBytes. A small response shows only the latency, so only a slow one lowers it.
func (t *searchTurns) measure(plan *Plan, req *Request, r *Result, roundTrip time.Duration) {
	took := max(time.Microsecond, r.EndedAt.Sub(r.SentAt))
	t.latency = min(t.latency, took)
	if r.Throttle > 0 && r.Bytes == 0 { // a smaller response may fit the quota sooner
		t.linkBytes = 0
	}
	if r.Bytes == 0 || (r.Searched == 0 && plan.searches == 0) {
		return
	}

	if plan.scope == Search && r.Bytes <= max(req.PartitionBytes.Value, plan.batchBytes*5/4) {
		t.latency = took
	}
	turn := max(searchTurn+2*roundTrip, 2*t.latency)
	if bytes := int64(float64(r.Bytes) * turn.Seconds() / took.Seconds()); took > turn || bytes > t.linkBytes {
		t.linkBytes = bytes
	}
}
