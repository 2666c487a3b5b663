package lag

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/pass"
)

// tailKey identifies a search in a partition.
type tailKey struct {
	start       int64 // -1 for the log start
	uncommitted bool  // it is above the LSO, and ends at the high watermark
	dated       bool  // it looks for any batch whose timestamp gives an age, instead of a deliverable record
}

func (k tailKey) compare(other tailKey) int {
	return cmp.Or(compareBools(k.uncommitted, other.uncommitted), compareBools(k.dated, other.dated), cmp.Compare(k.start, other.start))
}

func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	default:
		return -1
	}
}

// maxDoublings bounds the growth of a search's limit.
const maxDoublings = 20

// tail is a search for the first deliverable record after a commit, or after the offsets that it describes.
// Its results stay true while the log grows, so a later collection resumes it.
type tail struct {
	tailKey
	log *logMemory
	// No offset from the start of the search up to next is deliverable. If found is set, the batch
	// at next is.
	next      int64
	found     bool
	timestamp int64  // of the record that was found, in Unix milliseconds; negative if unknown
	doubt     *doubt // nil until a transaction at next was in doubt, and once a record is found
	// unconfirmed is set if one response has shown a deliverable record at next, but not its marker.
	unconfirmed bool
	// The offsets before next:
	markers, aborted int64
	deleted          int64 // by retention, before the search had passed them

	// Collections. servedIn is 0 until the search has had a response.
	usedIn, servedIn int
	waitingSince     int // when it became due without getting a response; 0 if it is not waiting
	doublings        int // of its limit: one for each collection in which it has reached that
	// The groups that are at the start, in collection usedIn and in the one that used it before.
	groups, earlierGroups []string

	// The rest belongs to collection usedIn.
	standsStill bool  // a group is in both lists
	lso         int64 // the end offset
	end         int64 // where the search stops; at most lso, and 0 if it does not run
	bytes       int64
	err         error
}

// resume prepares the search for a collection.
func (t *tail) resume(p *leader.Partition, collection int) {
	if t.usedIn == collection {
		return
	}
	if t.end > 0 && t.next == t.end && t.end < t.lso {
		t.doublings = min(t.doublings+1, maxDoublings)
	}
	t.usedIn = collection
	t.earlierGroups = t.groups
	t.groups = nil
	t.standsStill = false
	t.lso = p.LSO
	if t.uncommitted {
		t.lso = p.HW
	}
	t.end = 0
	t.bytes = 0
	t.err = nil
	if t.next < p.LogStart {
		t.deleted += p.LogStart - t.next
		t.next = p.LogStart
		t.doubt = nil
		t.found = false
		t.unconfirmed = false
	}
}

// restart forgets the results that a truncation could change. Those below the log start stay.
func (t *tail) restart(logStart int64) {
	t.next = max(t.start, min(t.next, logStart))
	t.found = false
	t.doubt = nil
	t.unconfirmed = false
	t.markers = 0
	t.aborted = 0
}

// schedule makes the search due, for about limit offsets. A long one must not take so many
// collections that the age of its offsets raises an alert.
func (t *tail) schedule(limit int64) {
	t.end = t.next + min(t.lso-t.next, min(limit, math.MaxInt64>>maxDoublings)<<t.doublings)
	t.waitingSince = cmp.Or(t.waitingSince, t.usedIn)
}

// served records that the search has had its turn.
func (t *tail) served() {
	t.servedIn = t.usedIn
	t.waitingSince = 0
}

// addGroup records a group whose commit, or the end of whose description, is at the start of the search.
func (t *tail) addGroup(name string) {
	t.groups = append(t.groups, name)
	t.standsStill = t.standsStill || slices.Contains(t.earlierGroups, name)
}

// decided reports whether the search has found a record, or that there is none.
func (t *tail) decided() bool { return t.found || t.next >= t.lso }

// account adds the batches of a response that start below t.end.
func (t *tail) account(result pass.Result) error {
	if slices.ContainsFunc(result.Anomalies, func(a pass.Anomaly) bool { return a.Kind == abortset.Contradicted }) {
		return errors.New("the broker's list of aborted transactions contradicts the log")
	}
	t.end = min(t.lso, t.end+max(0, firstOffsetOf(result)-t.next)) // compacted offsets cost nothing
	next := min(result.Next, t.end)
	for _, k := range result.Kept {
		switch {
		case k.First() >= t.end, k.Last < t.next:
		case t.dated:
			t.timestamp = k.Batch.MaxTimestamp()
			t.found = ageOf(t.timestamp, time.Now()) != nil
		case k.Control:
			t.markers++
		default:
			t.timestamp, t.found = firstRecord(k)
		}
		if t.found {
			next = max(t.next, k.First())
			break
		}
	}
	for _, b := range result.Aborted {
		if b.BaseOffset() < next && b.LastOffset() >= t.next {
			t.aborted += min(int64(b.RecordCount()), min(b.LastOffset()+1, next)-max(b.BaseOffset(), t.next))
		}
	}
	t.next = next
	if t.found {
		t.doubt = nil
		return nil
	}
	return result.Err
}

// firstOffsetOf returns the offset at which the batches of a scan begin.
func firstOffsetOf(result pass.Result) int64 {
	first := result.Next
	if len(result.Kept) > 0 {
		first = min(first, result.Kept[0].First())
	}
	if len(result.Aborted) > 0 {
		first = min(first, result.Aborted[0].BaseOffset())
	}
	return first
}

// updateRow applies the search to a row that has readable offsets.
func (t *tail) updateRow(r *Row, now time.Time) {
	verdict, reason := lagging, ""
	switch {
	case errors.Is(t.err, kerr.TopicAuthorizationFailed):
		r.fail(errors.New("TOPIC_AUTHORIZATION_FAILED: grant READ on the topic, or pass --classify off"))
	case t.err != nil:
		r.fail(fmt.Errorf("reading offset %d: %w", t.next, t.err))
	case t.found:
		r.Seconds = ageOf(t.timestamp, now)
	case t.decided():
		verdict = r.statusAtLSO()
		*r.Readable = 0
		r.Seconds = new(0.0)
		if r.Described != nil {
			*r.Described = 0
		}
		r.Markers = t.markers
		r.Aborted = t.aborted
	case t.end == 0:
		verdict = unclassified
	default:
		verdict = unclassified
		reason = t.whyUndecided()
	}
	if r.Status == unclassified { // the other statuses say more
		r.Status = verdict
		r.Reason = reason
	}
}

// trimRow applies the search after a row's described offsets. If that has failed, the row stays known,
// because its age is right and its lag is still an upper bound.
func (t *tail) trimRow(r *Row) {
	var result string
	switch {
	case t.err != nil:
		result = cli.OneLine(fmt.Sprintf("reading offset %d: %v", t.next, t.err))
	case t.found:
		return
	case t.decided():
		*r.Readable -= t.lso - t.start
		result = "nothing deliverable after the described part"
	case t.end == 0:
		return
	default:
		result = "after the described part, " + t.whyUndecided()
	}
	if r.Reason != "" {
		r.Reason += ", "
	}
	r.Reason += result
}

// whyUndecided names the limit at which the search has stopped.
func (t *tail) whyUndecided() string {
	if t.next == t.end {
		return fmt.Sprintf("nothing deliverable below offset %d; raise --classify", t.next)
	}
	return fmt.Sprintf("nothing deliverable below offset %d; stopped after %s", t.next, cli.FormatBytes(t.bytes))
}
