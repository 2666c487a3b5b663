// Package topicid decides when a partition's topic has been recreated. It does no
// I/O, reads no clock and takes no lock.
package topicid

import "time"

// ID is a topic ID.
type ID = [16]byte

// None represents an unknown topic ID.
var None ID

// maxMismatches is the number of consecutive Metadata responses after which another ID
// is accepted although no leader has rejected the old one.
const maxMismatches = 5

// Tracker holds the ID of the topic that a partition's offsets belong to, and the
// evidence for and against it. The zero value knows no ID. It is not safe for
// concurrent use.
type Tracker struct {
	id          ID
	confirmedAt time.Time // when a broker last showed that id is current
	mismatches  int       // consecutive Metadata responses with another ID
	rejected    bool      // the latest Fetch response rejected id
	byName      bool      // the latest successful Fetch carried no ID
	fetched     bool      // a Fetch has succeeded
}

// Verdict is the meaning of an ID in a response.
type Verdict uint8

// The verdicts.
const (
	Same      Verdict = iota // or the response has no ID
	First                    // the tracker has adopted the ID
	Unsure                   // the response may be stale, and must be ignored
	Recreated                // the caller must call Replace or give up the partition
)

// Observe compares the ID in a response with the tracked one. IDs have no order, so a
// different one means either a recreated topic or a broker with stale metadata. It is
// accepted once the leader has rejected the old one, or after maxMismatches responses.
func (t *Tracker) Observe(id ID, now time.Time) Verdict {
	switch {
	case id == t.id, id == None:
		t.mismatches = 0
		t.confirmedAt = now
		return Same
	case t.id == None:
		t.id = id
		t.confirmedAt = now
		return First
	}
	t.mismatches++
	if !t.rejected && t.mismatches < maxMismatches {
		return Unsure
	}
	return Recreated
}

// Verify is like Observe, but only confirms the ID or makes it suspect. It returns false
// if the IDs differ.
func (t *Tracker) Verify(id ID, now time.Time) bool {
	if Differ(id, t.id) {
		t.mismatches = max(t.mismatches, 1)
		return false
	}
	if id == t.id {
		t.confirmedAt = now
	}
	return true
}

// Replace switches to the ID of the recreated topic.
func (t *Tracker) Replace(id ID, now time.Time) {
	t.id = id
	t.confirmedAt = now
	t.mismatches = 0
	t.rejected = false
}

// FetchSucceeded records a Fetch response without an error. One by name proves nothing
// about the ID.
func (t *Tracker) FetchSucceeded(byName bool, now time.Time) {
	t.fetched = true
	t.rejected = false
	t.byName = byName
	if !byName {
		t.mismatches = 0
		t.confirmedAt = now
	}
}

// FetchFailed records the leader's error. rejected is set if it does not know the topic.
func (t *Tracker) FetchFailed(byName, rejected bool) {
	t.byName = byName
	t.rejected = rejected
}

// ID returns the topic ID, or None.
func (t *Tracker) ID() ID { return t.id }

// Fetched reports whether a Fetch has ever succeeded.
func (t *Tracker) Fetched() bool { return t.fetched }

// Suspect reports whether there is a sign that the topic was deleted.
func (t *Tracker) Suspect() bool { return t.rejected || t.mismatches > 0 }

// BlocksFetch reports whether fetching must wait for a mismatch to be resolved. A Fetch
// by name would read a recreated topic at the old offset.
func (t *Tracker) BlocksFetch() bool { return t.byName && t.mismatches > 0 }

// Unguarded reports whether Fetch responses would not reveal a recreation that Metadata
// can.
func (t *Tracker) Unguarded() bool { return t.byName && t.id != None }

// ConfirmedAt returns when a broker last showed that the ID is current.
func (t *Tracker) ConfirmedAt() time.Time { return t.confirmedAt }

// Unconfirmed reports whether the ID is known but no broker has confirmed it since the
// given time.
func (t *Tracker) Unconfirmed(since time.Time) bool {
	return t.id != None && !t.confirmedAt.After(since)
}

// Differ reports whether two IDs are known and belong to different topics.
func Differ(a, b ID) bool { return a != None && b != None && a != b }
