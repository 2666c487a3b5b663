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
	retainedEntries = 200
	// dedupWindow is the number of recent entries searched for a duplicate.
	dedupWindow = 8
)

// Step is an exchange, or one partition of a Fetch response.
type Step struct {
	Exchange *wire.Exchange
	Fetch    *model.FetchObservation
}

// Entry is a formatted step. Identical steps, which polling loops produce, share
// one entry.
type Entry struct {
	seq         int // increases with each added step
	first, last time.Time
	count       int
	text        string
	partitions  []model.Partition // empty if the request is not partition-specific
	writeKey    kmsg.Key          // API key of a state-changing request, otherwise readOnly
}

// readOnly is the writeKey of a request that changes no state.
const readOnly kmsg.Key = -1

// writeAPIs are the APIs that change state visible to consumers.
var writeAPIs = []kmsg.Key{
	kmsg.InitProducerID, kmsg.AddPartitionsToTxn, kmsg.AddOffsetsToTxn, kmsg.Produce, kmsg.TxnOffsetCommit, kmsg.OffsetCommit,
	kmsg.EndTxn, kmsg.WriteTxnMarkers, kmsg.DeleteRecords, kmsg.CreateTopics, kmsg.DeleteTopics, kmsg.JoinGroup,
	kmsg.ShareAcknowledge, kmsg.AlterShareGroupOffsets,
}

// pinnedAPIs are the APIs whose latest request is always included in the
// evidence.
var pinnedAPIs = []kmsg.Key{kmsg.InitProducerID, kmsg.AddPartitionsToTxn, kmsg.Produce, kmsg.EndTxn, kmsg.WriteTxnMarkers, kmsg.DeleteRecords, kmsg.ShareFetch}

// Entry formats the step as a trace entry.
func (s Step) Entry() Entry {
	if s.Fetch != nil {
		return Entry{first: s.Fetch.Received, last: s.Fetch.Received, count: 1, text: describeFetch(s.Fetch), partitions: []model.Partition{s.Fetch.Partition}, writeKey: readOnly}
	}
	e, when := s.Exchange, s.Exchange.Sent
	if when.IsZero() { // the connection failed
		when = time.Now()
	}
	out := Entry{first: when, last: when, count: 1, text: describe(e), partitions: partitionsIn(e.Request), writeKey: readOnly}
	if key := kmsg.Key(e.Request.Key()); slices.Contains(writeAPIs, key) || mayHaveAcquired(e.Response) {
		out.writeKey = key
	}
	return out
}

func (s *Entry) String() string {
	if s.count == 1 {
		return formatTime(s.last) + " " + s.text
	}
	return fmt.Sprintf("%s %s (%d times since %s)", formatTime(s.last), s.text, s.count, formatTime(s.first))
}

func formatTime(t time.Time) string { return t.Format("15:04:05.000") }

// relevantTo reports whether the entry may concern p. The zero partition matches
// every entry.
func (s *Entry) relevantTo(p model.Partition) bool {
	return len(s.partitions) == 0 || p == (model.Partition{}) || slices.Contains(s.partitions, p)
}

// Trace holds a scenario's recent steps and its latest state-changing requests.
type Trace struct {
	steps  []Entry
	seq    int
	pinned map[pinKey]Entry // latest pinned entries evicted from steps
}

// pinKey identifies a pinned entry by API and, optionally, partition.
type pinKey struct {
	key       kmsg.Key
	partition model.Partition
}

// Add appends an entry, merging it with a recent duplicate if there is one.
func (t *Trace) Add(s Entry) {
	t.seq++
	s.seq = t.seq
	if i := t.findDuplicate(&s); i >= 0 {
		before := t.steps[i]
		s.first = before.first
		s.count = before.count + 1
		t.steps = slices.Delete(t.steps, i, i+1)
	}
	t.steps = append(t.steps, s)
	if len(t.steps) >= 2*retainedEntries {
		t.evict(len(t.steps) - retainedEntries)
	}
}

// findDuplicate returns the index of a recent entry with the same text as s, or
// -1. The search stops at a state-changing request.
func (t *Trace) findDuplicate(s *Entry) int {
	for i := len(t.steps) - 1; i >= max(0, len(t.steps)-dedupWindow); i-- {
		if before := &t.steps[i]; before.text == s.text {
			return i
		} else if before.writeKey != readOnly {
			break
		}
	}
	return -1
}

// evict drops the n oldest entries but saves the latest pinned ones.
func (t *Trace) evict(n int) {
	if t.pinned == nil {
		t.pinned = map[pinKey]Entry{}
	}
	for _, s := range t.steps[:n] {
		if !slices.Contains(pinnedAPIs, s.writeKey) {
			continue
		}
		t.pinned[pinKey{key: s.writeKey}] = s
		for _, p := range s.partitions {
			t.pinned[pinKey{s.writeKey, p}] = s
		}
	}
	t.steps = slices.Clone(t.steps[n:])
}

// lastWrites returns, for each of pinnedAPIs, the latest entry relevant to p up
// to the given time.
func (t *Trace) lastWrites(p model.Partition, until time.Time) []Entry {
	var out []Entry
	for _, key := range pinnedAPIs {
		found, ok := t.pinned[pinKey{key, p}]
		if !ok {
			found, ok = t.pinned[pinKey{key: key}]
			ok = ok && found.relevantTo(p)
		}
		ok = ok && !found.first.After(until)
		for i := range t.steps {
			if s := &t.steps[i]; s.writeKey == key && s.relevantTo(p) && !s.first.After(until) {
				found = *s
				ok = true
			}
		}
		if ok {
			out = append(out, found)
		}
	}
	return sortedBySeq(out)
}

// sortedBySeq returns the entries ordered by their last occurrence.
func sortedBySeq(steps []Entry) []Entry {
	return slices.SortedFunc(slices.Values(steps), func(a, b Entry) int { return cmp.Compare(a.seq, b.seq) })
}

// Last formats up to n recent steps relevant to p, oldest first. It includes the
// latest state-changing requests regardless of age, because later steps are
// mostly polling.
func (t *Trace) Last(n int, p model.Partition) []string {
	out := t.lastWrites(p, time.Now())
	has := func(s *Entry) bool {
		return slices.ContainsFunc(out, func(o Entry) bool { return o.seq == s.seq })
	}
	readsLeft := n
	if len(out) > 0 {
		readsLeft = n / 3
	}
	for i := len(t.steps) - 1; i >= 0 && len(out) < n; i-- {
		s := &t.steps[i]
		surplusRead := s.writeKey == readOnly && readsLeft == 0
		if !s.relevantTo(p) || has(s) || surplusRead {
			continue
		}
		if s.writeKey == readOnly {
			readsLeft--
		}
		out = append(out, *s)
	}
	return lines(sortedBySeq(out))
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
	return lines(t.lastWrites(p, until))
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
