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

// MaxEvidenceLines is how many exchanges stand below a finding.
const MaxEvidenceLines = 12

const (
	// traced bounds the steps that a trial remembers for its evidence.
	traced = 200
	// polledTogether bounds the different steps of one wait.
	polledTogether = 8
)

// Step is an exchange, or one partition of an answer to a Fetch.
type Step struct {
	Exchange *wire.Exchange
	Fetch    *model.FetchObservation
}

// Entry is a step in words, with those after it that were the same: scripts that
// wait ask the same again and again.
type Entry struct {
	number      int // rises
	first, last time.Time
	times       int
	words       string
	about       []model.Partition // none: no partition in particular
	decides     kmsg.Key          // the request, if it changes what readers get; -1 if not
}

// polls is the key of what changes nothing.
const polls kmsg.Key = -1

// deciding are the requests that decide what readers get.
var deciding = []kmsg.Key{
	kmsg.InitProducerID, kmsg.AddPartitionsToTxn, kmsg.AddOffsetsToTxn, kmsg.Produce, kmsg.TxnOffsetCommit, kmsg.OffsetCommit,
	kmsg.EndTxn, kmsg.WriteTxnMarkers, kmsg.DeleteRecords, kmsg.CreateTopics, kmsg.DeleteTopics, kmsg.JoinGroup,
}

// lastOfEach are those of which the last one stands in every evidence.
var lastOfEach = []kmsg.Key{kmsg.InitProducerID, kmsg.AddPartitionsToTxn, kmsg.Produce, kmsg.EndTxn, kmsg.WriteTxnMarkers, kmsg.DeleteRecords}

func (s Step) Entry() Entry {
	if s.Fetch != nil {
		return Entry{first: s.Fetch.Received, last: s.Fetch.Received, times: 1, words: viewWords(s.Fetch), about: []model.Partition{s.Fetch.Partition}, decides: polls}
	}
	e, when := s.Exchange, s.Exchange.Sent
	if when.IsZero() { // there was no connection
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

// tells reports whether a step says something of a partition, or may do so.
func (s *Entry) tells(p model.Partition) bool {
	return len(s.about) == 0 || p == (model.Partition{}) || slices.Contains(s.about, p)
}

// Trace remembers a trial's last steps, and the last ones that decided anything.
type Trace struct {
	steps  []Entry
	number int
	older  map[lasting]Entry // what is not in steps any more
}

// lasting is a kind of deciding step, of a partition if it names any.
type lasting struct {
	key       kmsg.Key
	partition model.Partition
}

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

// same is the step that a new one repeats: one of the last few, with nothing
// between that decides anything; -1 for none.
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

// forget drops the oldest steps.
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

// decided is the last step of each kind in lastOfEach that tells of a partition, of
// those up to a moment.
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

// inTurn are steps in the order in which they were last seen.
func inTurn(steps []Entry) []Entry {
	return slices.SortedFunc(slices.Values(steps), func(a, b Entry) int { return cmp.Compare(a.number, b.number) })
}

// Last are up to n of the newest steps that tell of a partition, as lines, the
// newest last. Those that decided are among them, however long ago that was: most
// of what was seen since is one who waits.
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

// partitionsIn are those that a request names, none for a request that is about
// none, or about whole topics.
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
