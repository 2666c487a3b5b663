package lag

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/pass"
)

const (
	minFetchBytes = 4 << 10 // the first batches usually decide
	maxTailBytes  = 32 << 20
)

// logState identifies the readable part of a partition's log.
type logState struct {
	topic              string
	topicID            [16]byte
	index, leaderEpoch int32
	lso                int64
}

// searchCache holds finished searches, by their first offset.
type searchCache map[logState]map[int64]*tail

// classifyAll searches the readable offsets of each row for a deliverable record, unless
// previous has the result. It returns the results that the rows have used.
func classifyAll(ctx context.Context, leaders *leader.Client, topics leader.Topics, rows []*Row, maxOffsets int64, previous searchCache) searchCache {
	used := searchCache{}
	searches := map[*leader.Partition]*search{}
	var cursors []*leader.Cursor
	tails := make([]*tail, len(rows))
	for i, r := range rows {
		if orZero(r.Readable) == 0 {
			continue
		}
		p := topics[r.Topic].Partition(*r.Partition)
		state := logState{p.Topic, p.TopicID, p.Index, p.LeaderEpoch, p.LSO}
		from := p.LSO - *r.Readable
		if used[state] == nil {
			used[state] = map[int64]*tail{}
		}
		t := used[state][from]
		if cached := previous[state][from]; t == nil && cached != nil && cached.err == nil {
			t = cached
		}
		if t == nil {
			if searches[p] == nil {
				searches[p] = newSearch(p)
				cursors = append(cursors, &searches[p].Cursor)
			}
			t = &tail{next: from, end: from + min(*r.Readable, maxOffsets)}
			searches[p].add(t)
		}
		tails[i] = t
		used[state][from] = t
	}
	leaders.Read(ctx, broker.ReadCommitted, cursors)
	for _, s := range searches {
		s.finish()
	}
	now := time.Now()
	for i, t := range tails {
		if t != nil {
			t.updateRow(rows[i], now)
		}
	}
	return used
}

// search reads one partition for all its groups. A request can name a partition only
// once, so it reads from the lowest offset that a group still needs, and each response
// serves every group whose offset it covers.
type search struct {
	leader.Cursor
	tails []*tail // unfinished
}

// newSearch copies p, whose offsets stay valid if the read fails.
func newSearch(p *leader.Partition) *search {
	s := &search{Cursor: leader.Cursor{Partition: new(*p), Next: p.LSO, End: p.LSO, Size: minFetchBytes}}
	s.Consume = s.consume
	return s
}

func (s *search) add(t *tail) {
	s.tails = append(s.tails, t)
	s.Next = min(s.Next, t.next)
}

func (s *search) consume(fetched *leader.Fetched) error {
	var scanner pass.Scanner
	slices.SortFunc(s.tails, func(a, b *tail) int { return cmp.Compare(a.next, b.next) })
	var unfinished []*tail
	covered, long := s.Next+1, false
	for i, t := range s.tails {
		if t.next >= covered {
			unfinished = append(unfinished, s.tails[i:]...)
			break
		}
		result := scanner.Scan(pass.Options{Offset: t.next, KeepControl: true, Aborted: true}, fetched.RecordBatches, fetched.AbortedTransactions)
		covered = max(covered, result.Next)
		t.bytes += int64(len(fetched.RecordBatches))
		t.err = t.account(result)
		if t.err == nil && !t.found && t.next < t.end && t.bytes < maxTailBytes {
			unfinished = append(unfinished, t)
			long = long || i == 0
		}
	}
	if long {
		s.Grow()
	}
	s.tails = nil
	s.Next = s.End
	for _, t := range unfinished {
		s.add(t)
	}
	return nil
}

// finish ends the tails that the read left undecided.
func (s *search) finish() {
	for _, t := range s.tails {
		if s.CompactedTail {
			t.next = s.End
		}
		t.err = s.Err
	}
}

// tail is a search for a deliverable record in the offsets [next, end).
type tail struct {
	next, end               int64
	markers, aborted, bytes int64
	found                   bool
	timestamp               int64 // of the record that was found, in Unix milliseconds; negative if unknown
	err                     error
}

func (t *tail) updateRow(r *Row, now time.Time) {
	verdict, reason := lagging, ""
	switch {
	case errors.Is(t.err, kerr.TopicAuthorizationFailed):
		r.fail(errors.New("TOPIC_AUTHORIZATION_FAILED: grant READ on the topic, or pass --classify off"))
	case t.err != nil:
		r.fail(fmt.Errorf("reading offset %d: %w", t.next, t.err))
	case t.found:
		r.Seconds = ageOf(t.timestamp, now)
	case t.next < *r.LSO:
		verdict = unclassified
		reason = fmt.Sprintf("nothing deliverable below offset %d; stopped after %s", t.next, cli.FormatBytes(t.bytes))
		if t.next == t.end {
			reason = fmt.Sprintf("nothing deliverable below offset %d; raise --classify", t.next)
		}
	default:
		verdict = r.statusAtLSO()
		*r.Readable = 0
		r.Seconds = new(0.0)
		r.Markers = t.markers
		r.Aborted = t.aborted
	}
	if r.Status == unclassified { // the other statuses say more
		r.Status = verdict
		r.Reason = reason
	}
}

// account adds the batches of a response that start below t.end.
func (t *tail) account(result pass.Result) error {
	if slices.ContainsFunc(result.Anomalies, func(a pass.Anomaly) bool { return !pass.IsHarmless(a) }) {
		return errors.New("the broker's list of aborted transactions contradicts the log")
	}
	for _, k := range result.Kept {
		switch {
		case k.First() >= t.end, k.Last < t.next:
		case k.Control:
			t.markers++
		default:
			t.timestamp, t.found = firstRecord(k)
			if t.found {
				return nil
			}
		}
	}
	for _, b := range result.Aborted {
		if b.BaseOffset() < t.end && b.LastOffset() >= t.next {
			t.aborted += min(int64(b.RecordCount()), b.LastOffset()+1-t.next)
		}
	}
	t.next = min(result.Next, t.end)
	return result.Err
}
