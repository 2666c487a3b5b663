package lag

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/pass"
)

const (
	leaderTimeout  = 30 * time.Second // for all partitions of a leader
	minFetchBytes  = 4 << 10          // the first batches usually decide
	maxFetchBytes  = 1 << 20
	maxTailBytes   = 32 << 20
	maxDecodeBytes = 1 << 20

	emptyRetries = 3
	emptyBackoff = 250 * time.Millisecond
)

// classifyAll searches the readable offsets of each row for a deliverable record.
func classifyAll(ctx context.Context, client *kgo.Client, ts leader.Topics, rows []*row, maxOffsets int64) {
	byLeader := map[int32][]*tail{}
	for _, r := range rows {
		if orZero(r.Readable) > 0 {
			p := ts[r.Topic].Partitions[*r.Partition]
			from := p.LSO - *r.Readable
			byLeader[p.Leader] = append(byLeader[p.Leader], &tail{row: r, Partition: p, next: from, end: from + min(*r.Readable, maxOffsets)})
		}
	}
	inParallel(slices.Collect(maps.Values(byLeader)), func(tails []*tail) {
		ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
		defer cancel()
		inParallel(tails, func(t *tail) { t.updateRow(t.read(ctx, client)) })
	})
}

// tail is a search for a deliverable record in the offsets [next, end).
type tail struct {
	*leader.Partition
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
	case t.next < t.LSO:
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

// read advances only over batches that it has seen. An empty response proves
// nothing: brokers send one when tiered storage is slow or throttled.
func (t *tail) read(ctx context.Context, client *kgo.Client) error {
	size, empty := int32(minFetchBytes), 0
	for !t.found && t.next < t.end && t.bytes < maxTailBytes {
		from := t.next
		fetched, err := t.Fetch(ctx, client, leader.ReadCommitted, t.next, size)
		if err != nil {
			return err
		}
		if err := t.scan(fetched); err != nil {
			return err
		}
		size = min(8*size, maxFetchBytes)
		if t.found || t.next > from {
			continue
		}
		if empty++; empty > emptyRetries {
			return errors.New("the broker returns no data below the LSO; tiered storage may be slow or throttled")
		}
		if !cli.Sleep(ctx, emptyBackoff) {
			return ctx.Err()
		}
	}
	return nil
}

// scan accounts for the batches of a response that start below t.end.
func (t *tail) scan(fetched *kmsg.FetchResponseTopicPartition) error {
	var scanner pass.Scanner
	result := scanner.Scan(pass.Options{Offset: t.next, KeepControl: true, Aborted: true}, fetched.RecordBatches, fetched.AbortedTransactions)
	if slices.ContainsFunc(result.Anomalies, func(a pass.Anomaly) bool { return !pass.IsHarmless(a) }) {
		return errors.New("the broker's list of aborted transactions contradicts the log")
	}
	for _, k := range result.Kept {
		switch {
		case k.First() >= t.end:
		case k.Control:
			t.markers++
		case mayDeliver(k):
			t.found = true
			return nil
		}
	}
	for _, b := range result.Aborted {
		if b.BaseOffset() < t.end {
			t.aborted += min(int64(b.RecordCount()), b.LastOffset()+1-t.next)
		}
	}
	t.next = min(result.Next, t.end)
	t.bytes += int64(len(fetched.RecordBatches))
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
