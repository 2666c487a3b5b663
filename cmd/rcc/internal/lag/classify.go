package lag

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/pass"
)

const (
	minFetchBytes  = 4 << 10 // the first batches usually decide
	maxTailBytes   = 32 << 20
	maxDecodeBytes = 1 << 20
)

// classifyAll searches the readable offsets of each row for a deliverable record.
func classifyAll(ctx context.Context, leaders *leader.Client, topics leader.Topics, rows []*row, maxOffsets int64) {
	searches := map[*leader.Partition]*search{}
	var cursors []*leader.Cursor
	for _, r := range rows {
		if orZero(r.Readable) == 0 {
			continue
		}
		p := topics[r.Topic].Partition(*r.Partition)
		if searches[p] == nil {
			searches[p] = newSearch(p)
			cursors = append(cursors, &searches[p].Cursor)
		}
		from := p.LSO - *r.Readable
		searches[p].add(&tail{row: r, next: from, end: from + min(*r.Readable, maxOffsets)})
	}
	leaders.Read(ctx, leader.ReadCommitted, cursors)
	for _, s := range searches {
		s.finish()
	}
}

// search reads one partition for all its groups. A request can name a partition only
// once, so it reads from the lowest offset that a group still needs, and each response
// serves every group whose offset it covers.
type search struct {
	leader.Cursor
	tails []*tail // unfinished
}

func newSearch(p *leader.Partition) *search {
	s := &search{Cursor: leader.Cursor{Partition: p, Next: p.LSO, End: p.LSO, Size: minFetchBytes}}
	s.Consume = s.consume
	return s
}

func (s *search) add(t *tail) {
	s.tails, s.Next = append(s.tails, t), min(s.Next, t.next)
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
		if err := t.account(result); err != nil || t.found || t.next >= t.end || t.bytes >= maxTailBytes {
			t.updateRow(err)
		} else {
			unfinished, long = append(unfinished, t), long || i == 0
		}
	}
	if long {
		s.Grow()
	}
	s.tails, s.Next = nil, s.End
	for _, t := range unfinished {
		s.add(t)
	}
	return nil
}

// finish updates the rows that the read left undecided.
func (s *search) finish() {
	for _, t := range s.tails {
		if s.CompactedTail {
			t.next = s.End
		}
		t.updateRow(s.Err)
	}
}

// tail is one group's search for a deliverable record in the offsets [next, end).
type tail struct {
	row                     *row
	next, end               int64
	markers, aborted, bytes int64
	found                   bool
}

func (t *tail) updateRow(err error) {
	r := t.row
	verdict, reason := lagging, ""
	switch {
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		r.fail(errors.New("TOPIC_AUTHORIZATION_FAILED: grant READ on the topic, or pass --classify off"))
	case err != nil:
		r.fail(fmt.Errorf("reading offset %d: %w", t.next, err))
	case t.found:
	case t.next < *r.LSO:
		verdict, reason = unclassified, fmt.Sprintf("nothing deliverable below offset %d; stopped after %s", t.next, cli.FormatBytes(t.bytes))
		if t.next == t.end {
			reason = fmt.Sprintf("nothing deliverable below offset %d; raise --classify", t.next)
		}
	default:
		verdict = r.statusAtLSO()
		*r.Readable, r.Markers, r.Aborted = 0, t.markers, t.aborted
	}
	if r.Status == unclassified { // the other statuses say more
		r.Status, r.Reason = verdict, reason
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
		case mayDeliver(k):
			t.found = true
			return nil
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

// mayDeliver reports false if compaction has removed all records of the batch from
// k.From on.
func mayDeliver(k pass.Kept) bool {
	if base := k.Batch.BaseOffset(); k.From <= base || int64(k.Records) == k.Last-base+1 {
		return true
	}
	decoder := pass.Decoder{MaxBatchBytes: maxDecodeBytes}
	records, err := decoder.Append(nil, k)
	return err != nil || len(records) > 0
}
