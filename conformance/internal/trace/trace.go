// Package trace records the requests of a scenario and formats them as evidence.
package trace

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// MaxEvidenceLines is the maximum number of exchanges shown with a finding.
const MaxEvidenceLines = 12

const (
	// retainedEntries is the number of entries that a Trace keeps after an
	// eviction.
	traced = 200
	// dedupWindow is the number of recent entries searched for a duplicate.
	polledTogether = 8
)

// Step is an exchange, or one partition of a Fetch response.
type Step struct {
	Exchange *wire.Exchange
	Fetch    *model.FetchObservation
}

// Entry is a formatted step. Identical steps, which polling loops produce, share
// one entry.
type Entry struct {
	number      int // increases with each added step
	first, last time.Time
	times       int
	words       string
	about       []model.Partition // empty if the request is not partition-specific
	decides     kmsg.Key          // API key of a state-changing request, otherwise readOnly
}

// readOnly is the writeKey of a request that changes no state.
const polls kmsg.Key = -1

// writeAPIs are the APIs that change state visible to consumers.
var deciding = []kmsg.Key{
	kmsg.InitProducerID, kmsg.AddPartitionsToTxn, kmsg.AddOffsetsToTxn, kmsg.Produce, kmsg.TxnOffsetCommit, kmsg.OffsetCommit,
	kmsg.EndTxn, kmsg.WriteTxnMarkers, kmsg.DeleteRecords, kmsg.CreateTopics, kmsg.DeleteTopics, kmsg.JoinGroup,
}

// pinnedAPIs are the APIs whose latest request is always included in the
// evidence.
var lastOfEach = []kmsg.Key{kmsg.InitProducerID, kmsg.AddPartitionsToTxn, kmsg.Produce, kmsg.EndTxn, kmsg.WriteTxnMarkers, kmsg.DeleteRecords}

// Entry formats the step as a trace entry.
func (s Step) Entry() Entry {
	if s.Fetch != nil {
		return Entry{first: s.Fetch.Received, last: s.Fetch.Received, times: 1, words: viewWords(s.Fetch), about: []model.Partition{s.Fetch.Partition}, decides: polls}
	}
	e, when := s.Exchange, s.Exchange.Sent
	if when.IsZero() { // the connection failed
		when = time.Now()
	}
	out := Entry{first: when, last: when, times: 1, words: describe(e), about: partitionsIn(e.Request), decides: polls}
	if key := kmsg.Key(e.Request.Key()); slices.Contains(deciding, key) {
		out.decides = key
	}
	return out
}

func (s *Entry) String() string {
	if s.times == 1 {
		return at(s.last) + " " + s.words
	}
	return fmt.Sprintf("%s %s (%d times since %s)", at(s.last), s.words, s.times, at(s.first))
}

func at(t time.Time) string { return t.Format("15:04:05.000") }

// relevantTo reports whether the entry may concern p. The zero partition matches
// every entry.
func (s *Entry) tells(p model.Partition) bool {
	return len(s.about) == 0 || p == (model.Partition{}) || slices.Contains(s.about, p)
}

// Trace holds a scenario's recent steps and its latest state-changing requests.
type Trace struct {
	steps  []Entry
	number int
	older  map[lasting]Entry // latest pinned entries evicted from steps
}

// pinKey identifies a pinned entry by API and, optionally, partition.
type lasting struct {
	key       kmsg.Key
	partition model.Partition
}

// Add appends an entry, merging it with a recent duplicate if there is one.
func (t *Trace) Add(s Entry) {
	t.number++
	s.number = t.number
	if i := t.same(&s); i >= 0 {
		before := t.steps[i]
		s.first, s.times = before.first, before.times+1
		t.steps = slices.Delete(t.steps, i, i+1)
	}
	t.steps = append(t.steps, s)
	if len(t.steps) >= 2*traced {
		t.forget(len(t.steps) - traced)
	}
}

// findDuplicate returns the index of a recent entry with the same text as s, or
// -1. The search stops at a state-changing request.
func (t *Trace) same(s *Entry) int {
	for i := len(t.steps) - 1; i >= max(0, len(t.steps)-polledTogether); i-- {
		if before := &t.steps[i]; before.words == s.words {
			return i
		} else if before.decides != polls {
			break
		}
	}
	return -1
}

// evict drops the n oldest entries but saves the latest pinned ones.
func (t *Trace) forget(n int) {
	if t.older == nil {
		t.older = map[lasting]Entry{}
	}
	for _, s := range t.steps[:n] {
		if !slices.Contains(lastOfEach, s.decides) {
			continue
		}
		t.older[lasting{key: s.decides}] = s
		for _, p := range s.about {
			t.older[lasting{s.decides, p}] = s
		}
	}
	t.steps = slices.Clone(t.steps[n:])
}

// lastWrites returns, for each of pinnedAPIs, the latest entry relevant to p up
// to the given time.
func (t *Trace) decided(p model.Partition, until time.Time) []Entry {
	var out []Entry
	for _, key := range lastOfEach {
		found, ok := t.older[lasting{key, p}]
		if !ok {
			found, ok = t.older[lasting{key: key}]
			ok = ok && found.tells(p)
		}
		ok = ok && !found.first.After(until)
		for i := range t.steps {
			if s := &t.steps[i]; s.decides == key && s.tells(p) && !s.first.After(until) {
				found, ok = *s, true
			}
		}
		if ok {
			out = append(out, found)
		}
	}
	return inTurn(out)
}

// sortedBySeq returns the entries ordered by their last occurrence.
func inTurn(steps []Entry) []Entry {
	return slices.SortedFunc(slices.Values(steps), func(a, b Entry) int { return cmp.Compare(a.number, b.number) })
}

// Last formats up to n recent steps relevant to p, oldest first. It includes the
// latest state-changing requests regardless of age, because later steps are
// mostly polling.
func (t *Trace) Last(n int, p model.Partition) []string {
	out := t.decided(p, time.Now())
	has := func(s *Entry) bool {
		return slices.ContainsFunc(out, func(o Entry) bool { return o.number == s.number })
	}
	waits := n
	if len(out) > 0 {
		waits = n / 3
	}
	for i := len(t.steps) - 1; i >= 0 && len(out) < n; i-- {
		s := &t.steps[i]
		if !s.tells(p) || has(s) || s.decides == polls && waits == 0 {
			continue
		}
		if s.decides == polls {
			waits--
		}
		out = append(out, *s)
	}
	return lines(inTurn(out))
}

func lines(steps []Entry) []string {
	out := make([]string, len(steps))
	for i := range steps {
		out[i] = steps[i].String()
	}
	return out
}

// WritesBefore formats the last state-changing request of each kind that affected a
// partition up to the given time.
func (t *Trace) WritesBefore(p model.Partition, until time.Time) []string {
	return lines(t.decided(p, until))
}

// partitionsIn returns the partitions in a request, or nil if the request is not
// partition-specific.
func partitionsIn(req kmsg.Request) (out []model.Partition) {
	add := func(topic string, index int32) { out = append(out, model.Partition{Topic: topic, Index: index}) }
	each := func(topic string, indexes []int32) {
		for _, index := range indexes {
			add(topic, index)
		}
	}
	switch req := req.(type) {
	case *kmsg.ProduceRequest:
		for _, topic := range req.Topics {
			for _, p := range topic.Partitions {
				add(topic.Topic, p.Partition)
			}
		}
	case *kmsg.AddPartitionsToTxnRequest:
		for _, topic := range req.Topics {
			each(topic.Topic, topic.Partitions)
		}
	case *kmsg.WriteTxnMarkersRequest:
		for _, m := range req.Markers {
			for _, topic := range m.Topics {
				each(topic.Topic, topic.Partitions)
			}
		}
	case *kmsg.DeleteRecordsRequest:
		for _, topic := range req.Topics {
			for _, p := range topic.Partitions {
				add(topic.Topic, p.Partition)
			}
		}
	case *kmsg.ListOffsetsRequest:
		for _, topic := range req.Topics {
			for _, p := range topic.Partitions {
				add(topic.Topic, p.Partition)
			}
		}
	case *kmsg.DescribeProducersRequest:
		for _, topic := range req.Topics {
			each(topic.Topic, topic.Partitions)
		}
	}
	return out
}
