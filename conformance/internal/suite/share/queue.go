package share

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/cluster"
	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// queue is a partition, and a share group that reads it. It checks each ShareFetch response
// against the log, and stops the scenario at the first violation.
type queue struct {
	*harness.ExpectedLog
	t     *harness.T
	group *harness.ShareGroup
	queueOptions
	segmentBytes int // if it is compacted

	// want is the log at the latest call of sync, from start on. Nothing is written during a fetch.
	want  harness.ExpectedRecords
	start int64
	// received holds the records that a member has acquired, and that need not be delivered again.
	received map[int64]bool
	// fetchError is the latest error code of the partition.
	fetchError int16
	// lockWait is the longest lock duration in a response, or 0 without awaitsLocks.
	lockWait time.Duration
}

type queueOptions struct {
	uncommitted  bool
	compacted    bool
	awaitsLocks  bool     // records may arrive only when their locks have expired
	topicConfigs []string // unless it is compacted
}

func newQueue(t *harness.T, o queueOptions) *queue {
	configs := map[cluster.GroupConfig]string{cluster.ShareIsolation: "read_committed", cluster.ShareOffsetReset: "earliest"}
	if o.uncommitted {
		configs[cluster.ShareIsolation] = "read_uncommitted"
	}
	if o.awaitsLocks {
		configs[cluster.ShareLockDuration] = "15000" // the default of group.share.min.record.lock.duration.ms
	}
	q := &queue{t: t, queueOptions: o, group: t.NewShareGroup(configs), received: map[int64]bool{}, ExpectedLog: &harness.ExpectedLog{T: t}}
	if o.compacted {
		q.Partition, q.segmentBytes = t.NewCompactedPartition("delete.retention.ms=86400000")
	} else {
		q.Partition = t.NewPartition(o.topicConfigs...)
	}
	return q
}

// sync reads the log. It must follow any write before the next fetch.
func (q *queue) sync() {
	isolation := model.ReadCommitted
	if q.uncommitted {
		isolation = model.ReadUncommitted
	}
	if !q.compacted {
		q.VerifyLog()
	}
	q.want = q.t.ExpectedRecords(q.Partition, isolation).From(q.start)
}

// fail reports a safety violation and stops the scenario.
func (q *queue) fail(offset int64, expected, observed string) {
	q.t.ExpectSafe(harness.Must, false, q.Partition, offset, expected, observed)
	q.t.Stop(harness.Fail, "")
}

// check verifies a response. It returns an entry for each acquired offset, which is false for a
// marker or a compacted offset. The response's bytes may also have batches that it does not acquire.
func (q *queue) check(result *harness.ShareFetchResult) map[int64]bool {
	if result.ErrorCode != 0 { // a client ignores the records
		q.fetchError = result.ErrorCode
		return nil
	}
	if q.awaitsLocks {
		q.lockWait = max(q.lockWait, result.Lock)
	}
	acquired := map[int64]bool{}
	batches, _, _ := model.Parse(result.Records) // a malformed batch shows as a missing one
	for _, r := range result.AcquiredRecords {
		if q.mismatch(r, batches) != nil {
			q.sync() // compaction or a duplicate marker may have changed the log
		}
		if m := q.mismatch(r, batches); m != nil {
			q.fail(m.Offset, "only visible records are acquired, and the response contains them",
				fmt.Sprintf("%d..%d is acquired: %s", r.FirstOffset, r.LastOffset, m.Description))
		}
		for offset := r.FirstOffset; offset <= r.LastOffset; offset++ {
			if _, twice := acquired[offset]; twice {
				q.fail(offset, "the acquired ranges do not overlap", fmt.Sprintf("offset %d is acquired twice", offset))
			}
			acquired[offset] = false
		}
		returned, _ := recordsIn(r, batches)
		for _, record := range returned {
			acquired[record.Offset] = true
			q.received[record.Offset] = true
		}
	}
	return acquired
}

type acquiredRange = kmsg.ShareFetchResponseTopicPartitionAcquiredRecord

// mismatch compares an acquired range, and the batches of its response, with the log.
func (q *queue) mismatch(r acquiredRange, batches []model.Batch) *harness.Mismatch {
	hidden := func(offset int64) *harness.Mismatch {
		return &harness.Mismatch{Offset: offset, Description: fmt.Sprintf("offset %d is %s", offset, q.want.DescribeOffset(offset))}
	}
	switch {
	case r.FirstOffset < 0 || r.FirstOffset > r.LastOffset:
		return &harness.Mismatch{Offset: -1, Description: "the range is invalid"}
	case r.LastOffset >= q.want.End:
		return hidden(max(r.FirstOffset, q.want.End))
	}
	logged, logErr := recordsIn(r, q.want.Log.Batches)
	returned, err := recordsIn(r, batches)
	if err = cmp.Or(logErr, err); err != nil {
		return &harness.Mismatch{Offset: r.FirstOffset, Description: err.Error()}
	}
	for _, record := range slices.Concat(logged, returned) {
		if !q.uncommitted && len(q.Visible(record.Offset, record.Offset+1)) == 0 {
			return hidden(record.Offset)
		}
	}
	// The response may have records that compaction has removed since.
	for _, record := range logged {
		if !slices.ContainsFunc(returned, func(other harness.Delivered) bool {
			return other.Offset == record.Offset && harness.EqualNullable(other.Key, record.Key) && harness.EqualNullable(other.Value, record.Value)
		}) {
			return &harness.Mismatch{Offset: record.Offset, Description: fmt.Sprintf("the record at offset %d is missing or different", record.Offset)}
		}
	}
	return nil
}

// recordsIn returns the data records in a range.
func recordsIn(r acquiredRange, batches []model.Batch) (out []harness.Delivered, err error) {
	for i := range batches {
		b := &batches[i]
		if b.Control() || b.Last < r.FirstOffset || b.Base > r.LastOffset {
			continue
		}
		if !b.CRCValid {
			return nil, fmt.Errorf("the batch at %d has a wrong CRC", b.Base)
		}
		if len(out) > 0 && b.Base <= out[len(out)-1].Offset {
			return nil, fmt.Errorf("the batch at %d is out of order", b.Base)
		}
		records, err := b.Records()
		if err != nil {
			return nil, fmt.Errorf("batch at %d: %w", b.Base, err)
		}
		for _, record := range records {
			if r.FirstOffset <= record.Offset && record.Offset <= r.LastOffset {
				out = append(out, harness.Delivered{Offset: record.Offset, Key: record.Key, Value: record.Value})
			}
		}
	}
	return out, nil
}

// missing returns the offsets of the visible records that have yet to be delivered.
func (q *queue) missing() (offsets []int64) {
	for _, record := range q.want.Records {
		if !q.received[record.Offset] {
			offsets = append(offsets, record.Offset)
		}
	}
	return offsets
}

// failStalled reports that the missing records have not arrived, and stops the scenario.
func (q *queue) failStalled(waited time.Duration) {
	missing := q.missing()
	expected := fmt.Sprintf("offsets %s are acquired within %v", model.FormatOffsets(missing), waited)
	observed := "none of them is acquired, and there is no error"
	if q.fetchError != 0 {
		observed = "none of them is acquired; a ShareFetch returned " + wire.ErrorName(q.fetchError)
	}
	var progress harness.ShareProgress
	q.t.Try(func() { progress = q.group.Progress(q.Partition) })
	if progress.StartOffset > missing[0] {
		q.fail(missing[0], expected, fmt.Sprintf("%s; they are lost below the group's start offset %d", observed, progress.StartOffset))
	}
	q.t.ReportAs(harness.Live, q.Partition, missing[0], expected, observed)
	q.t.Stop(harness.Fail, "")
}
